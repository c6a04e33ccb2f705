/* What the page uses of noVNC, which brings no types. */

declare module "@novnc/novnc" {
  export default class RFB extends EventTarget {
    constructor(target: HTMLElement, url: string, options?: { credentials?: { username?: string; password?: string; target?: string } });
    scaleViewport: boolean;
    focus(): void;
    disconnect(): void;
    /** Without `down`, press and release. */
    sendKey(keysym: number, code: string, down?: boolean): void;
    sendCtrlAltDel(): void;
  }
}
