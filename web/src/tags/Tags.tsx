/* A guest's tags in the datacenter's style. */

import { useMemo, type ReactElement } from "react";

import { get } from "../api/client";
import { sharedRead } from "../api/sharedRead";
import { shownTags, tagColor, tagStyle, type TagStyle } from "../logic/tags";
import "./tags.css";

const useOptions = sharedRead((signal) => get("/cluster/options", {}, { signal }), { periodMs: 60_000, topics: ["config"], toldMs: 300_000 });

export function Tags({ tags }: { tags: string }): ReactElement {
  const style = useTagStyle();
  return (
    <span className="q-tags">
      {shownTags(tags, style).map((tag) => (
        <span key={tag} className="q-tag" style={style.colors.get(tag)}>
          {!style.colors.has(tag) && <span className="q-tag-circle" style={{ background: tagColor(tag, style) }} />}
          {tag}
        </span>
      ))}
    </span>
  );
}

/** For the tree, in the shape that the datacenter's `tag-style` sets. */
export function TreeTags({ tags }: { tags: string }): ReactElement | null {
  const style = useTagStyle();
  if (style.shape === "none") return null;
  const shown = shownTags(tags, style);
  return (
    <span className="q-tree-tags" title={shown.join(", ")} aria-hidden="true">
      {style.shape === "full" ? (
        <Tags tags={tags} />
      ) : (
        shown.map((tag) => <span key={tag} className={`q-tag-${style.shape}`} style={{ background: tagColor(tag, style) }} />)
      )}
    </span>
  );
}

function useTagStyle(): TagStyle {
  const { data } = useOptions();
  return useMemo(() => tagStyle(data), [data]);
}
