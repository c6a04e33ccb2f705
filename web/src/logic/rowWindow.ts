/* Which rows of a long list with rows of equal height are rendered. */

/** Shorter lists are rendered whole, so that the browser's own search and screen readers see every row. */
export const RENDER_ALL_UP_TO = 150;
/** Rendered beyond each edge, so that scrolling shows no gap. */
const OVERSCAN = 10;

/** The indexes to render, ascending: `inView` rows from `first` on, and the `pinned` ones wherever they are. */
export function rowWindow(count: number, first: number, inView: number, pinned: readonly number[] = []): number[] {
  const isShort = count <= RENDER_ALL_UP_TO;
  // The list may have shrunk since it was scrolled
  const start = isShort ? 0 : Math.max(0, Math.min(first, count - inView) - OVERSCAN);
  const end = isShort ? count : Math.min(count, start + inView + 2 * OVERSCAN);
  const indexes = new Set(pinned.filter((index) => index >= 0 && index < count));
  for (let index = start; index < end; index += 1) indexes.add(index);
  return [...indexes].sort((one, other) => one - other);
}
