/* The display of a VM over VNC, in a canvas that is loaded with this tab. */

import { Alert, Button } from "@patternfly/react-core";
import RFB from "@novnc/novnc";
import { useEffect, useRef, useState, type ReactElement } from "react";

import { change } from "../api/client";
import { asFailure, type ApiFailure } from "../api/failure";
import { ConsoleFrame } from "../console/ConsoleFrame";
import { socketAddress } from "../logic/console";
import { keystrokes, typingProblem, type Keystroke } from "../logic/keystrokes";
import { Failure } from "../shared/Failure";

type State = "opening" | "open" | "ended";

/** QEMU passes on one key event in 10 ms, and a character takes up to four. */
const KEYSTROKE_MS = 40;
const SHIFT_KEYSYM = 0xffe1;
const PASTE_HINT = "The text is typed key by key. The guest must use the US keyboard layout, with Caps Lock off.";

export default function Display({ node, vmid, label }: { node: string; vmid: string; label: string }): ReactElement {
  const box = useRef<HTMLDivElement>(null);
  const screen = useRef<RFB>(undefined);
  const [round, setRound] = useState(0);
  const [state, setState] = useState<State>("opening");
  const [failure, setFailure] = useState<ApiFailure>();
  const [unsent, setUnsent] = useState<readonly Keystroke[]>([]);
  useEffect(() => {
    const [key, ...rest] = unsent;
    if (!key) return;
    const timer = setTimeout(() => {
      if (screen.current) press(screen.current, key);
      setUnsent(screen.current ? rest : []);
    }, KEYSTROKE_MS);
    return () => clearTimeout(timer);
  }, [unsent]);
  useEffect(() => {
    const place = box.current;
    if (!place) return;
    let left = false;
    setState("opening");
    setFailure(undefined);
    setUnsent([]);
    const open = async (): Promise<void> => {
      const { port, ticket, password } = await change("POST", "/nodes/{node}/qemu/{vmid}/vncproxy", { node, vmid, websocket: true });
      if (left) return;
      const display = new RFB(place, socketAddress(location.origin, node, port, ticket, vmid), { credentials: { password } });
      display.scaleViewport = true;
      display.addEventListener("connect", () => {
        setState("open");
        display.focus();
      });
      display.addEventListener("disconnect", () => {
        if (left) return;
        screen.current = undefined;
        setState("ended");
      });
      screen.current = display;
    };
    open().catch((error: unknown) => {
      if (!left) setFailure(asFailure(error));
    });
    return () => {
      left = true;
      screen.current?.disconnect();
      screen.current = undefined;
    };
  }, [node, vmid, round]);
  const isTyping = unsent.length > 0;
  return (
    <ConsoleFrame
      node={node}
      vmid={vmid}
      buttons={
        <>
          <Button variant="secondary" isDisabled={state === "opening" && !failure} onClick={() => setRound((count) => count + 1)}>
            Connect again
          </Button>
          <Button variant="secondary" isDisabled={state !== "open"} onClick={() => screen.current?.sendCtrlAltDel()}>
            Send Ctrl+Alt+Del
          </Button>
          {isTyping && (
            <Button variant="secondary" isDanger onClick={() => setUnsent([])}>
              Stop typing
            </Button>
          )}
        </>
      }
      status={
        <>
          {state === "opening" && !failure && "Opening the display ..."}
          {state === "open" && (isTyping ? "Typing ..." : "Connected")}
        </>
      }
      paste={state === "open" && !isTyping ? { send: (text) => setUnsent(keystrokes(text)), hint: PASTE_HINT, validate: typingProblem } : undefined}
      focus={() => screen.current?.focus()}
    >
      <Failure failure={failure} title={`The display of ${label} could not be opened`} />
      {state === "ended" && <Alert variant="info" isInline component="p" title="The connection to the display has ended." />}
      <div ref={box} className="q-terminal q-display" role="group" aria-label={`Display of ${label}`} />
    </ConsoleFrame>
  );
}

function press(display: RFB, { keysym, code, shift }: Keystroke): void {
  if (shift) display.sendKey(SHIFT_KEYSYM, "ShiftLeft", true);
  display.sendKey(keysym, code);
  if (shift) display.sendKey(SHIFT_KEYSYM, "ShiftLeft", false);
}
