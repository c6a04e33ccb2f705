/* A container's Options tab. */

import type { ReactElement } from "react";

import type { Resource } from "../api/model";
import { useVmConfig } from "../guest/config/useVmConfig";
import { VmSettings } from "../guest/config/VmSettings";
import { optionSettings } from "../logic/container/options";

export default function Options({ guest }: { guest: Resource }): ReactElement {
  const vm = useVmConfig(guest);
  return <VmSettings vm={vm} label="Options" settings={vm.config ? optionSettings(vm.config, vm.access.isRoot) : []} />;
}
