/* A shell on a node, a container's console or a VM's serial console, in a terminal that is loaded with this tab. It
   ends when the tab is left. */

import "@xterm/xterm/css/xterm.css";

import { Alert, Button } from "@patternfly/react-core";
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { useEffect, useRef, useState, type ReactElement } from "react";

import { asFailure, type ApiFailure } from "../api/failure";
import { ConsoleFrame } from "../console/ConsoleFrame";
import { nounOf, type Kind } from "../logic/guest";
import { Failure } from "../shared/Failure";
import { ConsoleConnection } from "./consoleConnection";

type State = { kind: "opening" } | { kind: "open" } | { kind: "moved" } | { kind: "ended"; reason?: string } | { kind: "refused"; failure: ApiFailure };

/** Bytes that wait to be drawn; a program that says more than that faster than it is drawn is not read by anybody. */
const MAX_WAITING = 8 << 20;
const FONT = 'ui-monospace, "DejaVu Sans Mono", monospace';
/** Rows clip their content, and with a height of 1 the underscore lies below them. */
const LINE_HEIGHT = 1.2;

export default function Shell({ node, vmid, kind = "qemu" }: { node: string; vmid?: string; kind?: Kind }): ReactElement {
  const what = vmid === undefined ? "shell" : "console";
  const place = vmid === undefined ? `on ${node}` : `of ${nounOf(kind)} ${vmid}`;
  const box = useRef<HTMLDivElement>(null);
  const button = useRef<HTMLButtonElement>(null);
  const session = useRef<{ terminal: Terminal; connection: ConsoleConnection }>(undefined);
  const [round, setRound] = useState(0);
  const [state, setState] = useState<State>({ kind: "opening" });
  useEffect(() => {
    const parent = box.current;
    if (!parent) return;
    const terminal = new Terminal({ cursorBlink: true, fontFamily: FONT, fontSize: 14, lineHeight: LINE_HEIGHT, scrollback: 5000 });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(parent);
    terminal.attachCustomKeyEventHandler((event) => {
      const leaves = event.ctrlKey && event.shiftKey && event.key === "Home";
      // The program gets every other key, Tab included
      if (leaves && event.type === "keydown") button.current?.focus();
      return !leaves;
    });
    let waiting = 0;
    const connection = new ConsoleConnection({
      onReady: () => {
        setState({ kind: "open" });
        fit.fit();
        connection.resize(terminal.cols, terminal.rows);
        terminal.focus();
      },
      onData: (data) => {
        if (waiting > MAX_WAITING) return;
        waiting += data.length;
        terminal.write(data, () => {
          waiting -= data.length;
        });
      },
      onEnd: (reason) => setState({ kind: "ended", reason }),
    });
    session.current = { terminal, connection };
    terminal.onData((text) => connection.type(text));
    terminal.onBinary((binary) => connection.typeBytes(binary));
    terminal.onResize(({ cols, rows }) => connection.resize(cols, rows));
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(parent);
    let left = false;
    setState({ kind: "opening" });
    connection.open(node, vmid, kind).catch((error: unknown) => {
      if (!left) setState({ kind: "refused", failure: asFailure(error) });
    });
    return () => {
      left = true;
      session.current = undefined;
      observer.disconnect();
      connection.close();
      terminal.dispose();
    };
  }, [node, vmid, kind, round]);
  const over = state.kind === "ended" || state.kind === "refused";
  const releaseSerialPort = (): void => {
    // A serial port takes one client, and the window needs it. A shell keeps running.
    if (vmid === undefined) return;
    session.current?.connection.close();
    setState({ kind: "moved" });
  };
  return (
    <ConsoleFrame
      node={node}
      vmid={vmid}
      kind={kind}
      buttons={
        <Button ref={button} variant="secondary" isDisabled={state.kind === "opening"} onClick={() => setRound((count) => count + 1)}>
          {over || vmid !== undefined ? "Connect again" : "New shell"}
        </Button>
      }
      status={
        <>
          {state.kind === "opening" && `Opening a ${what} ${place} ...`}
          {state.kind === "open" && `Ctrl+Shift+Home leaves the terminal. The ${what} ends when you leave this tab.`}
          {state.kind === "moved" && "The console is open in its own window."}
        </>
      }
      paste={state.kind === "open" ? { send: (text) => session.current?.terminal.paste(text) } : undefined}
      focus={() => session.current?.terminal.focus()}
      onWindowOpened={releaseSerialPort}
    >
      <Failure failure={state.kind === "refused" ? state.failure : undefined} title={`The ${what} ${place} could not be opened`} />
      {state.kind === "ended" && (
        <Alert variant={state.reason ? "warning" : "info"} isInline component="p" title={`The ${what} has ended.`}>
          {state.reason}
        </Alert>
      )}
      <div ref={box} className="q-terminal" role="group" aria-label={vmid === undefined ? `Shell on ${node}` : `Console ${place}`} />
    </ConsoleFrame>
  );
}
