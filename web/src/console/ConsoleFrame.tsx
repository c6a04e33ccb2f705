/* What all consoles share: a toolbar with paste, full screen and a window of its own, above the screen. */

import { Alert, Button } from "@patternfly/react-core";
import { useEffect, useRef, useState, type ReactElement, type ReactNode } from "react";

import type { Kind } from "../logic/guest";
import { AreaField } from "../shared/fields";
import { isConsoleWindow, openConsoleWindow } from "./address";
import "./console.css";

interface Paste {
  send: (text: string) => void;
  /** If set, the text is always shown with this hint before it is sent. */
  hint?: string;
  validate?: (text: string) => string | undefined;
}

interface Props {
  node: string;
  vmid: string | undefined;
  kind?: Kind;
  buttons: ReactNode;
  status: ReactNode;
  /** Undefined while nothing can be pasted. */
  paste: Paste | undefined;
  /** Give the keyboard back to the screen. */
  focus: () => void;
  onWindowOpened?: () => void;
  children: ReactNode;
}

export function ConsoleFrame({ node, vmid, kind, buttons, status, paste, focus, onWindowOpened, children }: Props): ReactElement {
  const frame = useRef<HTMLDivElement>(null);
  const [isFull, setFull] = useState(false);
  const [problem, setProblem] = useState<string>();
  const [draft, setDraft] = useState<string>();
  useEffect(() => {
    const follow = (): void => setFull(document.fullscreenElement === frame.current);
    document.addEventListener("fullscreenchange", follow);
    return () => document.removeEventListener("fullscreenchange", follow);
  }, []);
  const toggleFullScreen = (): void => {
    setProblem(undefined);
    (isFull ? document.exitFullscreen() : frame.current?.requestFullscreen())?.then(focus, () => setProblem("The browser does not allow full screen."));
  };
  const openWindow = (): void => {
    const isOpened = openConsoleWindow(node, vmid, kind);
    setProblem(isOpened ? undefined : "The browser has blocked the window. Allow pop-ups for this site.");
    if (isOpened) onWindowOpened?.();
  };
  const finish = (text?: string): void => {
    setDraft(undefined);
    if (text) paste?.send(text);
    focus();
  };
  const startPaste = async (): Promise<void> => {
    const text = await readClipboard();
    if (text === "" || paste?.hint !== undefined) setDraft(text);
    else finish(text);
  };
  const fault = draft === undefined ? undefined : paste?.validate?.(draft);
  return (
    <div ref={frame} className="q-console">
      <div className="q-buttons">
        {buttons}
        <Button variant="secondary" isDisabled={!paste} onClick={() => void startPaste()}>
          Paste
        </Button>
        {document.fullscreenEnabled && (
          <Button variant="secondary" onClick={toggleFullScreen}>
            {isFull ? "Exit full screen" : "Full screen"}
          </Button>
        )}
        {!isConsoleWindow() && !isFull && (
          <Button variant="secondary" onClick={openWindow}>
            Open in window
          </Button>
        )}
        <span role="status" className="q-terminal-state">
          {status}
        </span>
      </div>
      {problem && <Alert variant="warning" isInline component="p" title={problem} />}
      {/* Not a dialog: that would be hidden behind the full screen */}
      {draft !== undefined && paste && (
        <div className="q-console-paste">
          <AreaField label="Text to paste" value={draft} onChange={setDraft} rows={3} autoFocus hint={paste.hint} fault={fault} />
          <div className="q-buttons">
            <Button isDisabled={draft === "" || fault !== undefined} onClick={() => finish(draft)}>
              Send
            </Button>
            <Button variant="link" onClick={() => finish()}>
              Cancel
            </Button>
          </div>
        </div>
      )}
      {children}
    </div>
  );
}

/** Empty if the browser or the user does not allow it; the text is then pasted into a field. */
async function readClipboard(): Promise<string> {
  try {
    return await navigator.clipboard.readText();
  } catch {
    return "";
  }
}
