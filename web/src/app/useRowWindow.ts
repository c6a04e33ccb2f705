/* Follows the scroll position of a long list, so that only the rows in view are rendered. */

import { useEffect, useState, type RefObject } from "react";

import { rowWindow } from "../logic/rowWindow";

/** The indexes of the rows to render inside the scrolling element `box`. Each row is `rowRem` high. */
export function useRowWindow(box: RefObject<HTMLElement | null>, count: number, rowRem: number, pinned: readonly number[]): number[] {
  const [first, setFirst] = useState(0);
  const [inView, setInView] = useState(0);
  useEffect(() => {
    const element = box.current;
    if (!element) return undefined;
    const measure = (): void => {
      const rowPx = rowRem * parseFloat(getComputedStyle(document.documentElement).fontSize);
      setFirst(Math.floor(element.scrollTop / rowPx));
      setInView(Math.ceil(Math.min(element.clientHeight, innerHeight) / rowPx));
    };
    const observer = new ResizeObserver(measure);
    observer.observe(element);
    element.addEventListener("scroll", measure, { passive: true });
    return () => {
      observer.disconnect();
      element.removeEventListener("scroll", measure);
    };
  }, [box, rowRem]);
  return rowWindow(count, first, inView, pinned);
}
