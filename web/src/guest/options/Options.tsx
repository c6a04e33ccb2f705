/* A VM's Options tab. */

import type { ReactElement } from "react";

import type { Resource } from "../../api/model";
import { optionSettings } from "../../logic/vm/options";
import { useVmConfig } from "../config/useVmConfig";
import { VmSettings } from "../config/VmSettings";

export default function Options({ guest }: { guest: Resource }): ReactElement {
  const vm = useVmConfig(guest);
  return <VmSettings vm={vm} label="Options" settings={vm.config ? optionSettings(vm.config) : []} />;
}
