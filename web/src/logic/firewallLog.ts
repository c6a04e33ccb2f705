/* The lines of the firewall's log as columns, and the filter over them. */

export interface LogEntry {
  line: string;
  time: string;
  chain: string;
  verdict: string;
  source: string;
  destination: string;
  protocol: string;
  /** The destination port, or the ICMP type. */
  port: string;
}

/** Guest, level, chain, day, time, zone, verdict. */
const HEAD = /^\d+ \d+ (\S+) [^\s:]+:(\S+) \S+ (?:([^:=]*): )?/;
const FILTERS = new Map<string, keyof LogEntry>([["src", "source"], ["dst", "destination"], ["port", "port"]]);

/** What the line does not have is empty. */
export function parseLogLine(line: string): LogEntry {
  const [, chain = "", time = "", verdict = ""] = HEAD.exec(line) ?? [];
  const fields = new Map([...line.matchAll(/ ([A-Z]+)=(\S*)/g)].map(([, name, value]) => [name, value]));
  const read = (name: string): string => fields.get(name) ?? "";
  return { line, time, chain, verdict, source: read("SRC"), destination: read("DST"), protocol: read("PROTO"), port: read("DPT") || (read("TYPE") && `type ${read("TYPE")}`) };
}

/** Every word must be a part of a column; `src:`, `dst:` and `port:` match exactly. */
export function matchesLog(entry: LogEntry, query: string): boolean {
  const { line, time, chain, verdict, source, destination, protocol, port } = entry;
  const shown = (source ? [time, chain, verdict, source, destination, protocol, port].join(" ") : line).toLowerCase();
  return query.toLowerCase().split(/\s+/).every((word) => {
    const [, name = "", wanted] = /^(\w+):(.*)$/.exec(word) ?? [];
    const column = FILTERS.get(name);
    return column ? entry[column] === wanted : shown.includes(word);
  });
}
