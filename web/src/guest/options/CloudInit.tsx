/* A VM's Cloud-init tab: its settings, and whether they have reached the drive. */

import { Alert, Button } from "@patternfly/react-core";
import { useEffect, useState, type ReactElement } from "react";

import { change } from "../../api/client";
import { usePolled } from "../../api/hooks";
import type { Resource } from "../../api/model";
import { isOn } from "../../logic/guest";
import type { Setting } from "../../logic/settings";
import { mayChange } from "../../logic/vm/access";
import { cloudInitSettings } from "../../logic/vm/cloudInit";
import { CLOUD_INIT_DRIVE } from "../../logic/vm/deviceForms";
import { Failure } from "../../shared/Failure";
import type { RowAction } from "../../shared/RowMenu";
import { useSubmit } from "../../shared/useSubmit";
import { ConfigDialog, SettingDialog } from "../config/ConfigDialog";
import { useVmConfig, type Vm } from "../config/useVmConfig";
import { VmSettings } from "../config/VmSettings";

export default function CloudInit({ guest }: { guest: Resource }): ReactElement {
  const vm = useVmConfig(guest);
  const [dialog, setDialog] = useState<"drive" | "password">();
  const close = (): void => setDialog(undefined);
  const settings = cloudInitSettings(vm.taken);
  const actions = ({ keys }: Setting): RowAction[] =>
    keys.includes("cipassword") && vm.taken["cipassword"] && mayChange(vm.access, "cipassword") ? [{ title: "Remove", onClick: () => setDialog("password") }] : [];
  return (
    <>
      {vm.config && CLOUD_INIT_DRIVE.isPresent?.(vm.config.current) && <DriveState vm={vm} settings={settings} isRunning={isOn(guest.status)} />}
      {vm.config && !CLOUD_INIT_DRIVE.isPresent?.(vm.taken) && (
        <div className="q-heading">
          {!vm.isLocked && mayChange(vm.access, ...CLOUD_INIT_DRIVE.sample) && <Button onClick={() => setDialog("drive")}>Add cloud-init drive</Button>}
          <span>These settings have no effect until the VM has a cloud-init drive.</span>
        </div>
      )}
      <VmSettings vm={vm} label="Cloud-init" settings={settings} actions={actions} />
      {dialog === "drive" && <SettingDialog vm={vm} form={CLOUD_INIT_DRIVE.form} submitLabel="Add" inTask onClose={close} />}
      {dialog === "password" && (
        <ConfigDialog vm={vm} title="Remove the password?" submitLabel="Remove" onSubmit={({ digest }) => vm.update({ delete: "cipassword", digest }).then(() => undefined)} onClose={close}>
          {() => <p>Cloud-init no longer sets a password. One that it has already set stays in the guest.</p>}
        </ConfigDialog>
      )}
    </>
  );
}

function DriveState({ vm, settings, isRunning }: { vm: Vm; settings: readonly Setting[]; isRunning: boolean }): ReactElement {
  const { data, failure, reload } = usePolled("/nodes/{node}/qemu/{vmid}/cloudinit", vm.id, 15, ["tasks"]);
  const regenerate = useSubmit();
  const options = JSON.stringify(vm.taken);
  useEffect(() => {
    reload();
  }, [options, reload]);
  const outdated = (data ?? []).filter((entry) => entry.pending !== undefined || entry.delete).map(({ key }) => settings.find(({ keys }) => keys.includes(key))?.label ?? key);
  const send = (): void => void regenerate.run(() => change("PUT", "/nodes/{node}/qemu/{vmid}/cloudinit", vm.id)).then(reload);
  return (
    <>
      <div className="q-heading">
        {!vm.isLocked && mayChange(vm.access, "ciuser") && (
          <Button variant="secondary" isLoading={regenerate.busy} isDisabled={regenerate.busy} onClick={send}>
            Regenerate drive
          </Button>
        )}
        <span role="status">
          {data && outdated.length === 0 && "The drive is up to date. The guest reads it when it boots."}
          {outdated.length > 0 && !isRunning && "The drive is regenerated when the VM starts."}
          {outdated.length > 0 && isRunning && <Alert variant="warning" isInline isPlain component="p" title={`Not on the drive yet: ${outdated.join(", ")}`} />}
        </span>
      </div>
      <Failure failure={failure} title="The state of the drive could not be read" />
      <Failure failure={regenerate.failure} title="The drive could not be regenerated" />
    </>
  );
}
