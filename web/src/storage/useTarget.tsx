/* What the dialogs for upload and download share: the file's content type, name and checksum. */

import { useState, type ReactElement } from "react";

import { usePolled } from "../api/hooks";
import { CONTENT_LABELS } from "../logic/storage";
import { cleanName, nameFault, parseChecksum, suggestTarget, volumeName, type Checksum, type FileContent } from "../logic/storageFiles";
import { ChoiceField, TextField } from "../shared/fields";

export interface TransferDialogProps {
  node: string;
  storage: string;
  /** The content types that the storage accepts. */
  offered: readonly FileContent[];
  preferred: FileContent;
  /** Called when the transfer has started. */
  onStart: (content: FileContent) => void;
  onClose: () => void;
}

interface Target {
  parameters: { node: string; storage: string; content: FileContent; filename: string } & Partial<Checksum>;
  isValid: boolean;
  /** The storage has a file of this name. */
  exists: boolean;
  /** Fill in the content type and name that fit a file. */
  suggest: (file: string) => void;
  fields: (fault: string | undefined) => ReactElement;
}

export function useTarget({ node, storage, offered, preferred }: TransferDialogProps): Target {
  const [{ content, name }, setTarget] = useState({ content: preferred, name: "" });
  const [checksumText, setChecksumText] = useState("");
  const volumes = usePolled("/nodes/{node}/storage/{storage}/content", { node, storage, content }, 0, ["tasks"]);
  const filename = cleanName(name);
  const checksum = parseChecksum(checksumText);
  const checksumFault = checksumText.trim() !== "" && !checksum ? "This is not an MD5, SHA-1 or SHA-2 checksum." : undefined;
  return {
    parameters: { node, storage, content, filename, ...checksum },
    isValid: !nameFault(name, content) && !checksumFault,
    exists: volumes.data?.some(({ volid }) => volumeName(volid) === filename) ?? false,
    suggest: (file) => setTarget(suggestTarget(file, preferred, offered)),
    fields: (fault) => (
      <>
        {offered.length > 1 && (
          <ChoiceField label="Content" value={content} onChange={(chosen) => setTarget({ content: chosen, name })} choices={offered.map((key) => [key, CONTENT_LABELS[key] ?? key] as const)} />
        )}
        <TextField
          label="File name"
          value={name}
          onChange={(typed) => setTarget({ content, name: typed })}
          isRequired
          fault={(name === "" ? undefined : nameFault(name, content)) ?? fault}
          hint={filename === name ? undefined : `It is stored as ${filename}.`}
        />
        <TextField
          label="Checksum"
          value={checksumText}
          onChange={setChecksumText}
          fault={checksumFault}
          hint={checksum ? `The file is kept only if this is its ${checksum["checksum-algorithm"].toUpperCase()} checksum.` : "Optional. Paste the publisher's MD5, SHA-1 or SHA-2 checksum."}
        />
      </>
    ),
  };
}
