/* The context menu of the tree: what can be done with the node or guest under the pointer. */

import { Menu, MenuContent, MenuItem, MenuList } from "@patternfly/react-core";
import { useEffect, useLayoutEffect, useRef, useState, type ReactElement } from "react";

import type { Live } from "../api/live";
import { mayCreateGuest, useRights } from "../api/rights";
import CreateContainerDialog from "../container/CreateDialog";
import { CreateDialog } from "../guest/CreateDialog";
import { useGuestActions } from "../guest/useGuestActions";
import type { Kind } from "../logic/guest";
import { isRemoved } from "../logic/tree";
import { Failure } from "../shared/Failure";
import type { RowAction } from "../shared/RowMenu";

export interface Place {
  /** Of the tree's item: `node/n1`, `qemu/100`. */
  id: string;
  x: number;
  y: number;
  /** When: the same place may be asked again after a dialog was cancelled. */
  opened: number;
}

/** Stays after an action was chosen, for the dialog that it asks; `onClose` when nothing of it is left. */
export function TreeMenu({ place, live, onClose }: { place: Place; live: Live; onClose: () => void }): ReactElement {
  const rights = useRights();
  const box = useRef<HTMLDivElement>(null);
  const [isOpen, setOpen] = useState(true);
  const [creates, setCreates] = useState<Kind>();
  const { actions: ofGuest, failure, dialog } = useGuestActions(
    live.resources.find(({ id, node }) => id === place.id && !isRemoved(node ?? "", live.members, live.resources)),
  );
  const named = place.id.startsWith("node/") ? place.id.slice("node/".length) : undefined;
  const node = named !== undefined && !isRemoved(named, live.members, live.resources) ? named : undefined;
  const ofNode: RowAction[] = [
    { title: "Create VM", onClick: () => setCreates("qemu") },
    { title: "Create container", onClick: () => setCreates("lxc") },
  ];
  const actions = node !== undefined && mayCreateGuest(rights, live.resources) ? ofNode : ofGuest;
  useLayoutEffect(() => {
    // Near the bottom of the window, move the menu up instead of cutting it off
    const menu = box.current;
    if (!menu) return;
    menu.style.translate = "";
    menu.style.translate = `0 ${Math.min(0, innerHeight - menu.getBoundingClientRect().bottom)}px`;
  }, [actions.length]);
  useEffect(() => {
    if (isOpen && rights.isKnown) box.current?.querySelector<HTMLElement>("button:not([disabled])")?.focus();
  }, [isOpen, rights.isKnown]);
  useEffect(() => {
    const leave = (event: Event): void => {
      if (event instanceof KeyboardEvent ? event.key === "Escape" : !box.current?.contains(event.target as Node)) onClose();
    };
    if (!isOpen) return undefined;
    addEventListener("pointerdown", leave);
    addEventListener("keydown", leave);
    return () => {
      removeEventListener("pointerdown", leave);
      removeEventListener("keydown", leave);
    };
  }, [isOpen, onClose]);
  return (
    <>
      {isOpen && actions.length > 0 && (
        <div ref={box} className="q-context-menu" style={{ insetInlineStart: place.x, insetBlockStart: place.y }}>
          <Menu
            onSelect={() => setOpen(false)}
            aria-label={`Actions: ${place.id}`}
          >
            <MenuContent>
              <MenuList>
                {actions.map(({ title, onClick, isDisabled = false }) => (
                  <MenuItem key={title} isDisabled={isDisabled} onClick={onClick}>
                    {title}
                  </MenuItem>
                ))}
              </MenuList>
            </MenuContent>
          </Menu>
        </div>
      )}
      {creates === "qemu" && node !== undefined && <CreateDialog node={node} onClose={onClose} />}
      {creates === "lxc" && node !== undefined && <CreateContainerDialog node={node} onClose={onClose} />}
      <Failure failure={failure} title="The guest could not be changed" />
      {dialog}
    </>
  );
}
