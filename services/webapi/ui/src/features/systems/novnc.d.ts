//! The part of noVNC that is used here; it has no types of its own.

declare module "@novnc/novnc" {
  export default class RFB extends EventTarget {
    /** `channel`: a WebSocket, or an object that behaves like one. */
    constructor(target: HTMLElement, channel: object);
    scaleViewport: boolean;
    focusOnClick: boolean;
    background: string;
    focus(): void;
    disconnect(): void;
    /** `code`: the key's position, which QEMU passes on to the guest; `keysym` counts for other servers. */
    sendKey(keysym: number, code: string, isDown?: boolean): void;
  }
}
