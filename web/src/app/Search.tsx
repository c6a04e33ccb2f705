/* Keyboard search over guests, nodes, storages and pools. It is part of the first load, so that no key typed right
   after the shortcut is lost. */

import { Button, Modal, ModalBody, TextInput } from "@patternfly/react-core";
import SearchIcon from "@patternfly/react-icons/dist/esm/icons/search-icon";
import { useEffect, useId, useMemo, useState, type KeyboardEvent as ReactKeyboardEvent, type ReactElement } from "react";

import { useLive } from "../api/live";
import { formatRoute } from "../logic/route";
import { addressIn, search } from "../logic/search";
import { resourceItem } from "../logic/tree";
import { useFocusBack } from "../shared/useFocusBack";
import { Tags } from "../tags/Tags";
import { ResourceIcon } from "./ResourceIcon";
import { useAddresses } from "./useAddresses";
import { go } from "./useRoute";

const MAX_RESULTS = 20;

export function Search(): ReactElement {
  const [isOpen, setOpen] = useState(false);
  useEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      if (!isShortcut(event)) return;
      event.preventDefault();
      setOpen(true);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  return (
    <>
      <Button variant="control" icon={<SearchIcon />} aria-label="Search" aria-keyshortcuts="/ Control+K" className="q-head-button" onClick={() => setOpen(true)}>
        Search <kbd>/</kbd>
      </Button>
      {isOpen && <SearchDialog onClose={() => setOpen(false)} />}
    </>
  );
}

/** Keys that are typed into a dialog, a terminal (textarea) or a guest's display (canvas) belong to these. */
function isShortcut(event: KeyboardEvent): boolean {
  const isIn = (selector: string): boolean => event.target instanceof Element && event.target.closest(selector) !== null;
  if (event.defaultPrevented || event.altKey || isIn("textarea, canvas") || document.querySelector('[role="dialog"]')) return false;
  return event.ctrlKey || event.metaKey ? event.key === "k" : event.key === "/" && !isIn("input:not([type=checkbox]), select");
}

function SearchDialog({ onClose }: { onClose: () => void }): ReactElement {
  useFocusBack();
  const id = useId();
  const live = useLive();
  const [query, setQuery] = useState("");
  // By ID, not by position: the results change with the cluster
  const [activeId, setActiveId] = useState<string>();
  const prefix = addressIn(query);
  const { addresses, coverage, queryGuests } = useAddresses(live, prefix !== undefined);
  const { best, total } = useMemo(() => search(live.resources, query, MAX_RESULTS, addresses), [live.resources, query, addresses]);
  const active = Math.max(0, best.findIndex((resource) => resource.id === activeId));

  const onKey = (event: ReactKeyboardEvent): void => {
    const chosen = best[active];
    if (!chosen || event.nativeEvent.isComposing) return;
    if (event.key === "Enter") {
      go(resourceItem(chosen).route);
      onClose();
    } else if (event.key === "ArrowDown" || event.key === "ArrowUp") {
      const next = (active + (event.key === "ArrowDown" ? 1 : best.length - 1)) % best.length;
      setActiveId(best[next]?.id);
      document.getElementById(`${id}-${next}`)?.scrollIntoView({ block: "nearest" });
    } else {
      return;
    }
    event.preventDefault();
  };
  let status = total > best.length ? `The best ${best.length} of ${total} matches` : `${total} ${total === 1 ? "match" : "matches"}`;
  if (query.trim() === "") status = "For exact matches: tag:prod, pool:dev, node:n1, state:running";
  else if (live.unread.has("resources")) status = "The resources have not been read yet.";
  return (
    <Modal isOpen variant="small" position="top" aria-label="Search" onEscapePress={onClose}>
      <ModalBody className="q-search">
        <div className="q-search-input">
          <TextInput
            role="combobox"
            aria-label="Search"
            aria-expanded={best.length > 0}
            aria-controls={id}
            aria-activedescendant={best.length > 0 ? `${id}-${active}` : undefined}
            placeholder="Name, ID, IP address, tag, pool, storage or node"
            autoComplete="off"
            autoFocus
            value={query}
            onChange={(_, value) => {
              setQuery(value);
              setActiveId(undefined);
            }}
            onKeyDown={onKey}
          />
          <Button variant="link" onClick={onClose}>
            Cancel
          </Button>
        </div>
        <div role="listbox" id={id} aria-label="Matches" hidden={best.length === 0}>
          {best.map((resource, index) => {
            const item = resourceItem(resource);
            const place = item.level === 3 ? [resource.node, resource.pool && `pool ${resource.pool}`] : [];
            const address = prefix && addresses.get(item.id)?.find((own) => own.startsWith(prefix));
            return (
              <a key={item.id} id={`${id}-${index}`} role="option" aria-selected={index === active} tabIndex={-1} href={formatRoute(item.route)} onClick={onClose}>
                <ResourceIcon item={item} />
                <span className="q-tree-label">{item.label}</span>
                {resource.tags && <Tags tags={resource.tags} />}
                <span className="q-tree-word">{[address, ...place, item.word].filter(Boolean).join(" · ")}</span>
              </a>
            );
          })}
        </div>
        <p role="status" className="q-subtle">
          {status}
          {prefix && `. ${coverage}`}
        </p>
        {prefix && queryGuests && (
          <div>
            <Button variant="link" isInline onClick={queryGuests}>
              Query running guests
            </Button>
          </div>
        )}
      </ModalBody>
    </Modal>
  );
}
