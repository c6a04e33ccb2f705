/* Lets a node download a file from a web server. */

import { Button } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change, get } from "../api/client";
import { bytes } from "../logic/format";
import { nameInUrl, splitCompression } from "../logic/storageFiles";
import { Failure } from "../shared/Failure";
import { CheckField, ChoiceField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";
import { useSubmit } from "../shared/useSubmit";
import { followDownload } from "./transfers";
import { useTarget, type TransferDialogProps } from "./useTarget";

const COMPRESSIONS = [["", "No"], ["gz", "gzip"], ["xz", "xz"], ["zst", "Zstandard"], ["bz2", "bzip2"], ["lzo", "LZO"]] as const;

export function DownloadDialog(props: TransferDialogProps): ReactElement {
  const { node, storage } = props;
  const [url, setUrl] = useState("");
  const [compression, setCompression] = useState("");
  const [verifies, setVerifies] = useState(true);
  const [queried, setQueried] = useState<string>();
  const target = useTarget(props);
  const query = useSubmit();
  const source = { url: url.trim(), "verify-certificates": verifies };
  const isUrl = nameInUrl(source.url) !== undefined;
  const suggest = (file: string): void => {
    const plain = splitCompression(file);
    setCompression(plain.compression);
    target.suggest(plain.name);
  };
  const queryServer = async (): Promise<void> => {
    const { filename, size, mimetype } = await get("/nodes/{node}/query-url-metadata", { node, ...source });
    if (filename) suggest(filename);
    setQueried([size === undefined ? "Size unknown" : bytes(size), mimetype === "text/html" ? "a web page, not an image" : mimetype].filter(Boolean).join(", "));
  };
  return (
    <FormDialog
      title={`Download to ${storage} on ${node}`}
      description="The node fetches the file, and continues if you close the browser."
      submitLabel="Download"
      failureTitle="The download could not be started"
      canSubmit={isUrl && target.isValid && !target.exists}
      fields={["url", "filename"]}
      onSubmit={async () => {
        const upid = await change("POST", "/nodes/{node}/storage/{storage}/download-url", { ...target.parameters, ...source, ...(compression ? { compression } : {}) });
        followDownload(target.parameters, upid);
        props.onStart(target.parameters.content);
        return undefined;
      }}
      onClose={props.onClose}
    >
      {(faults) => (
        <>
          <TextField
            label="URL"
            value={url}
            onChange={(text) => {
              setUrl(text);
              setQueried(undefined);
              query.clear();
              suggest(nameInUrl(text.trim()) ?? "");
            }}
            isRequired
            autoFocus
            placeholder="https://"
            fault={source.url !== "" && !isUrl ? "An address that starts with https:// or http://, without spaces." : faults["url"]}
          />
          <div className="q-heading">
            <Button variant="secondary" size="sm" isDisabled={!isUrl || query.busy} isLoading={query.busy} onClick={() => void query.run(queryServer)}>
              Query name and size
            </Button>
            <span role="status">{queried}</span>
          </div>
          <Failure failure={query.failure} title="The server could not be queried" />
          {target.fields(target.exists ? "A file of this name exists. Remove it first, or choose another name." : faults["filename"])}
          <ChoiceField<string> label="Decompress" value={compression} onChange={setCompression} choices={COMPRESSIONS} hint={compression ? "The checksum is that of the compressed file." : undefined} />
          {source.url.startsWith("https:") && <CheckField label="Verify the server's certificate" value={verifies} onChange={setVerifies} />}
        </>
      )}
    </FormDialog>
  );
}
