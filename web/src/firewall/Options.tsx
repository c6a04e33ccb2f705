/* The firewall's options at one level. */

import { Spinner } from "@patternfly/react-core";
import type { ReactElement } from "react";

import type { Polled } from "../api/hooks";
import { difference, optionSettings } from "../logic/firewall";
import { toConfig, type Config, type Setting } from "../logic/settings";
import { Failure } from "../shared/Failure";
import { SettingsTable, type SettingRow } from "../shared/forms/SettingsTable";
import { send, type Read, type Scope } from "./scope";
import { useChanges } from "./useChanges";

export function Options({ scope, options }: { scope: Scope; options: Polled<Read<"options">> }): ReactElement {
  const changes = useChanges(scope, options.reload);
  if (!options.data) return options.failure ? <Failure failure={options.failure} title="The options could not be read" /> : <Spinner className="q-waiting" size="lg" aria-label="Loading the options" />;
  const { digest, ...stored } = toConfig(options.data);
  // A number above 1 is the time at which the firewall was enabled for a minute
  const config: Config = Number(stored["enable"]) > 1 ? { ...stored, enable: "0" } : stored;
  const known = optionSettings(scope.level);
  const others = Object.keys(config).filter((key) => !known.some(({ keys }) => keys.includes(key)));
  const rowOf = ({ label, describe, form }: Setting): SettingRow => {
    const edit = (): void => {
      if (form) changes.edit({ ...form(config), title: `option: ${label}` }, config, (values, more) => send(scope.place, "PUT", "options", { ...difference(config, values), digest, ...more }));
    };
    return { label, value: describe(config), pending: undefined, onRevert: undefined, actions: scope.mayChange && form ? [{ title: "Edit", onClick: edit }] : [] };
  };
  return (
    <>
      {changes.view}
      <SettingsTable label="Firewall options" rows={[...known, ...others.map((key): Setting => ({ label: key, keys: [key], describe: () => config[key] }))].map(rowOf)} />
    </>
  );
}
