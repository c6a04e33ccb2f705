/* The tabs of a page, in groups, and the content of the one that the address selects. */

import { Spinner, Tab, Tabs, TabTitleText } from "@patternfly/react-core";
import { Suspense, type ReactElement } from "react";

import { useRights } from "../api/rights";
import { go, useRoute } from "../app/useRoute";
import { formatRoute } from "../logic/route";
import { firstRow, selectTab, type TabEntry } from "../logic/tabs";
import { Boundary } from "./Boundary";
import { useTabInView } from "./useTabInView";

export interface PageTab extends TabEntry {
  show: () => ReactElement;
}

/** `false` stands for a tab that is not offered to this user. */
export function PageTabs({ label, tabs }: { label: string; tabs: readonly (PageTab | false)[] }): ReactElement {
  const offered = tabs.filter((tab) => tab !== false);
  const { tab: wanted } = useRoute();
  const selected = selectTab(offered, wanted);
  // The wanted tab may appear once the privileges have been read
  const isUndecided = !useRights().isKnown && !wanted.startsWith(selected?.key ?? "");
  const spinner = <Spinner className="q-waiting" aria-label="Loading the tab" />;
  return (
    <>
      {offered.length > 1 && <TabRow label={label} tabs={firstRow(offered, selected)} selected={selected?.key} />}
      <div className="q-tab" id="tab-content">
        {selected?.group && <TabRow key={selected.group} isSubtab label={selected.group} tabs={offered.filter(({ group }) => group === selected.group)} selected={selected.key} />}
        <Boundary place={selected?.key} what={`The tab ${selected?.label}`}>
          <Suspense fallback={spinner}>{isUndecided ? spinner : selected?.show()}</Suspense>
        </Boundary>
      </div>
    </>
  );
}

interface RowProps {
  label: string;
  tabs: readonly TabEntry[];
  selected: string | undefined;
  isSubtab?: boolean;
}

/** Links to other tabs of the open page. */
export function TabRow({ label, tabs, selected, isSubtab = false }: RowProps): ReactElement {
  const route = useRoute();
  useTabInView(`${selected} of ${tabs.length}`);
  return (
    <Tabs isSubtab={isSubtab} activeKey={selected} onSelect={(_, key) => go({ ...route, tab: String(key) })} aria-label={label} className={isSubtab ? "q-subtabs" : "q-many-tabs"} component="nav">
      {tabs.map((tab) => (
        <Tab key={tab.label} eventKey={tab.key} tabContentId="tab-content" href={formatRoute({ ...route, tab: tab.key })} title={<TabTitleText>{tab.label}</TabTitleText>} />
      ))}
    </Tabs>
  );
}
