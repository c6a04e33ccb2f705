/* Of tabs that do not fit beside each other the selected one is shown, also when an address led to it. */

import { useEffect } from "react";

export function useTabInView(selected: string | undefined): void {
  useEffect(() => {
    document.querySelector('[role="tablist"]')?.scrollIntoView({ block: "nearest" });
    // A row gets narrower when its scroll buttons appear, and when the phone is turned
    const observer = new ResizeObserver((entries) => entries.forEach(({ target }) => centreSelected(target)));
    for (const row of document.querySelectorAll('[role="tablist"]')) observer.observe(row);
    return () => observer.disconnect();
  }, [selected]);
}

function centreSelected(row: Element): void {
  const tab = row.querySelector('[aria-selected="true"]')?.getBoundingClientRect();
  const { left, width } = row.getBoundingClientRect();
  if (tab) row.scrollTo({ left: row.scrollLeft + tab.left - left - (width - tab.width) / 2, behavior: "instant" });
}
