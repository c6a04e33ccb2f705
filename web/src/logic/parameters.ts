/* Turns the values of a form into the parameters of a request. */

export type FormValue = string | boolean | readonly string[];

/** Split values into those to send and the keys to delete: empty texts, empty lists and switches that are off. */
export function splitEmpty(values: Readonly<Record<string, FormValue>>): { set: Record<string, FormValue>; empty: string[] } {
  const isEmpty = (value: FormValue): boolean => (typeof value === "boolean" ? !value : value.length === 0);
  const entries = Object.entries(values).map(([key, value]) => [key, typeof value === "string" ? value.trim() : value] as const);
  return {
    set: Object.fromEntries(entries.filter(([, value]) => !isEmpty(value))),
    empty: entries.filter(([, value]) => isEmpty(value)).map(([key]) => key),
  };
}

/** The items of a list that is separated by commas, semicolons or white space. */
export function splitList(text: string | undefined): string[] {
  return (text ?? "").split(/[,;\s]+/).filter(Boolean);
}
