/* Some of the choices in an order: check boxes with buttons that move a choice up and down. */

import { Button, Checkbox, FormGroup } from "@patternfly/react-core";
import DownIcon from "@patternfly/react-icons/dist/esm/icons/arrow-down-icon";
import UpIcon from "@patternfly/react-icons/dist/esm/icons/arrow-up-icon";
import { useId, type ReactElement } from "react";

import { labelOf, type Choices } from "../../logic/settings";
import "./forms.css";

interface Props {
  label: string;
  choices: Choices;
  value: readonly string[];
  onChange: (value: string[]) => void;
}

export function OrderField({ label, choices, value, onChange }: Props): ReactElement {
  const id = useId();
  const all = [...new Set([...value, ...choices.map(([name]) => name)])];
  const mover = (name: string, step: -1 | 1): ReactElement => {
    const to = value.indexOf(name) + step;
    const others = value.filter((other) => other !== name);
    return (
      <Button
        variant="plain"
        icon={step < 0 ? <UpIcon /> : <DownIcon />}
        aria-label={`Move ${name} ${step < 0 ? "up" : "down"}`}
        isAriaDisabled={to < 0 || to >= value.length}
        onClick={() => onChange([...others.slice(0, to), name, ...others.slice(to)])}
      />
    );
  };
  return (
    <FormGroup label={label} fieldId={id} role="group">
      <ol className="q-order">
        {all.map((name) => (
          <li key={name}>
            <Checkbox
              id={`${id}-${name}`}
              label={labelOf(choices, name)}
              isChecked={value.includes(name)}
              onChange={(_, isChecked) => onChange(isChecked ? [...value, name] : value.filter((other) => other !== name))}
            />
            {value.includes(name) && mover(name, -1)}
            {value.includes(name) && mover(name, 1)}
          </li>
        ))}
      </ol>
    </FormGroup>
  );
}
