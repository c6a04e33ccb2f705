/* Starts the upload of a file from the user's computer. */

import { Alert, FormGroup } from "@patternfly/react-core";
import { useId, useState, type ReactElement } from "react";

import { get } from "../api/client";
import { bytes } from "../logic/format";
import { FormDialog } from "../shared/FormDialog";
import { startUpload } from "./transfers";
import { useTarget, type TransferDialogProps } from "./useTarget";

export function UploadDialog(props: TransferDialogProps): ReactElement {
  const { node, storage } = props;
  const id = useId();
  const [file, setFile] = useState<File>();
  const target = useTarget(props);
  const start = async (): Promise<undefined> => {
    if (!file) return;
    if (file.size === 0) throw new Error(`${file.name} is empty. If it is still being downloaded, wait for that.`);
    // A browser may send much of a file before it reads a refusal. This request also renews an expired session.
    const { active, avail } = await get("/nodes/{node}/storage/{storage}/status", { node, storage });
    if (active && file.size > avail) throw new Error(`${file.name} has ${bytes(file.size)}, but ${storage} has only ${bytes(avail)} free.`);
    startUpload(target.parameters, file);
    props.onStart(target.parameters.content);
  };
  return (
    <FormDialog
      title={`Upload to ${storage} on ${node}`}
      description="You can use other pages during the upload. Closing or reloading this browser tab cancels it."
      submitLabel={target.exists ? "Replace" : "Upload"}
      failureTitle="The upload could not be started"
      canSubmit={file !== undefined && target.isValid}
      onSubmit={start}
      onClose={props.onClose}
    >
      {() => (
        <>
          <FormGroup label="File" fieldId={id} isRequired>
            <input
              id={id}
              type="file"
              className="q-file"
              onChange={(event) => {
                const chosen = event.target.files?.[0];
                setFile(chosen);
                if (chosen) target.suggest(chosen.name);
              }}
            />
          </FormGroup>
          {target.fields(undefined)}
          {target.exists && <Alert isInline isPlain variant="warning" component="p" title="A file of this name exists. It is replaced once the upload is complete." />}
        </>
      )}
    </FormDialog>
  );
}
