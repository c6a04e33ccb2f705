/* Which tab of a page an address selects. Groups are not part of the address, so regrouping breaks no bookmark. */

export interface TabEntry {
  key: string;
  label: string;
  /** Tabs of one group share a place in the first row, and appear in a second row. */
  group?: string;
}

/** The tab with this key, or the one that it is a part of ("ha-rules" of "ha"), or else the first. */
export function selectTab<T extends TabEntry>(tabs: readonly T[], key: string): T | undefined {
  return tabs.find((tab) => tab.key === key) ?? tabs.find((tab) => key.startsWith(`${tab.key}-`)) ?? tabs[0];
}

/** The first row. A group leads to its selected tab, or else to its first. */
export function firstRow(tabs: readonly TabEntry[], selected: TabEntry | undefined): TabEntry[] {
  const leaders = tabs.filter((tab) => tab.group === undefined || tab === tabs.find(({ group }) => group === tab.group));
  return leaders.map(({ key, label, group }) => ({ key: group !== undefined && group === selected?.group ? selected.key : key, label: group ?? label }));
}
