/* The menu of the devices that can be added to a guest. */

import { Dropdown, DropdownItem, DropdownList, MenuToggle } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import type { Addable } from "../../logic/vm/deviceForms";

export function AddMenu({ devices, onSelect }: { devices: readonly Addable[]; onSelect: (device: Addable) => void }): ReactElement {
  const [isOpen, setOpen] = useState(false);
  return (
    <div className="q-buttons">
      <Dropdown
        isOpen={isOpen}
        onOpenChange={setOpen}
        onSelect={() => setOpen(false)}
        shouldFocusToggleOnSelect
        toggle={(ref) => (
          <MenuToggle ref={ref} variant="secondary" isExpanded={isOpen} onClick={() => setOpen(!isOpen)}>
            Add device
          </MenuToggle>
        )}
      >
        <DropdownList>
          {devices.map((device) => (
            <DropdownItem key={device.title} onClick={() => onSelect(device)}>
              {device.title}
            </DropdownItem>
          ))}
        </DropdownList>
      </Dropdown>
    </div>
  );
}
