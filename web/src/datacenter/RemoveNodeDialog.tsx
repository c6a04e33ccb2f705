/* Remove node: what goes, what stays, what stands against it; the name is typed to confirm. */

import { Alert, List, ListItem } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import { refresh, type Live } from "../api/live";
import type { ConfigNode } from "../api/model";
import { removalView } from "../logic/removal";
import { CheckField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

interface Props {
  node: string;
  live: Live;
  config: readonly ConfigNode[];
  onClose: () => void;
}

export function RemoveNodeDialog({ node, live, config, onClose }: Props): ReactElement {
  const [typed, setTyped] = useState("");
  const [cleans, setCleans] = useState(false);
  const [renews, setRenews] = useState(true);
  const secrets = usePolled("/cluster/config/nodes/{node}/traces", { node }).data?.secrets ?? [];
  // Nobody tells when votes or the QDevice change
  const quorum = usePolled("/cluster/quorum", {}, 5, ["status"], 5);
  const view = removalView(node, { ...live, config, quorum: quorum.data }, cleans);
  const isKnown = quorum.data !== undefined || quorum.failure !== undefined;
  return (
    <FormDialog
      title={`Remove node ${node}`}
      isDanger
      submitLabel="Remove"
      size="medium"
      canSubmit={isKnown && view.obstacles.length === 0 && typed === node}
      onSubmit={async () => {
        // One request, since it ends this session too
        await change("DELETE", "/cluster/config/nodes/{node}", { node, ...(cleans && { cleanup: true }), ...(!renews && { "keep-secrets": true }) });
        refresh();
        return undefined;
      }}
      onClose={onClose}
    >
      {() => (
        <>
          {view.obstacles.length > 0 && (
            <Alert isInline variant="danger" component="p" title="This stands against it">
              <List>
                {view.obstacles.map((text) => (
                  <ListItem key={text}>{text}</ListItem>
                ))}
              </List>
            </Alert>
          )}
          {view.warnings.map((text) => (
            <Alert key={text} isInline variant="warning" component="p" title={text} />
          ))}
          <div>
            <p>What is removed:</p>
            <List>
              {view.removed.map((text) => (
                <ListItem key={text}>{text}</ListItem>
              ))}
            </List>
          </div>
          <div>
            <p>What stays:</p>
            <List>
              {view.kept.map((text) => (
                <ListItem key={text}>{text}</ListItem>
              ))}
            </List>
          </div>
          {view.after && (
            <div>
              <p>Quorum afterwards:</p>
              <List>
                <ListItem>
                  {view.after.votes}. {view.after.meaning}
                </ListItem>
              </List>
            </div>
          )}
          <CheckField label="Also remove what refers to it" value={cleans} onChange={setCleans} />
          <CheckField
            label="Renew the cluster's keys, which its disk has"
            value={renews}
            onChange={setRenews}
            hint={
              renews
                ? "Everybody has to log in again. The nodes get a new CA and new certificates as soon as all are online."
                : `Whoever gets the disk of ${node} can log in as root.`
            }
          />
          {secrets.length > 0 && (
            <div>
              <p>Wipe its disk, or replace what the cluster cannot renew:</p>
              <List>
                {secrets.map((text) => (
                  <ListItem key={text}>{text}</ListItem>
                ))}
              </List>
            </div>
          )}
          {/* Never disabled: without it nobody could scroll the dialog with the keyboard */}
          <TextField label={`Type the node's name, ${node}, to confirm`} value={typed} onChange={setTyped} />
        </>
      )}
    </FormDialog>
  );
}
