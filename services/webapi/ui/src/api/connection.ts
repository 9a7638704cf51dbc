//! The one connection to `webapi`: calls, watches and consoles over a WebSocket. It reconnects by itself; then watches continue from their last
//! cursors, and calls are sent again if that cannot execute anything twice.

import { forgetSteps } from "../lib/script";
import { PAGE, pageSecret, withPage } from "./pageSecret";
import { ApiError, type PartialErrorBody, statusOf } from "./problem";
import type { ErrorBody, Principal } from "./schema";
import { Heartbeat, WatchCursor } from "./watch";

export type ConnectionState = "connecting" | "open" | "lost" | "signed-out";
export interface ApiResponse<T = unknown> {
  status: number;
  headers: Record<string, string>;
  body: T;
}

export type Method = "GET" | "POST" | "PATCH" | "DELETE";

/** A text frame of `webapi`: a response, an event of a watch, or the start or the end of a stream. */
interface Frame {
  id: number;
  status?: number;
  headers?: Record<string, string>;
  body?: Partial<ErrorBody>;
  /** The body has come in binary frames: a file of this type, or with `in_pieces` JSON. */
  media_type?: string;
  in_pieces?: boolean;
  event?: string;
  cursor?: string;
  data?: unknown;
  open?: boolean;
  end?: ErrorBody | null;
}
interface Call {
  text: string;
  repeatable: boolean;
  done: (answer: ApiResponse) => void;
  failed: (error: Error) => void;
  timer: number;
  /** When it is given up, whatever comes. */
  until: number;
  /** Of a long body, what has arrived. */
  pieces: Uint8Array<ArrayBuffer>[];
}
interface Watch {
  position: WatchCursor;
  take: (event: string, data: unknown) => void;
  begin: () => void;
}
interface Terminal {
  open: () => void;
  bytes: (bytes: Uint8Array) => void;
  /** `reason`: empty if the guest has ended it. */
  end: (reason: string) => void;
}
export interface TerminalSize {
  rows: number;
  columns: number;
}

/** Bytes of input for a console in one frame: the server ends the connection at 64 KiB. */
const FRAME_BYTES = 16 * 1024;
/** Bytes of a request: beyond, the server ends the connection. */
const CALL_BYTES_MAX = 64 * 1024;
const LOOK_MS = 2_500;
const RETRY_MS = 500;
const RETRY_MS_MAX = 5_000;
/** The server answers within 30 s, or says that it could not. */
const ANSWER_MS = 40_000;
/** On a slow line answers wait for others: while something arrives, a call is given so much more time, up to `ANSWER_MS_MAX`. */
const MORE_MS = 10_000;
const ANSWER_MS_MAX = 5 * 60_000;
/** Connections that were refused in a row although the server answers requests, before a proxy is suspected. */
const BLOCKED_AFTER = 2;

/** The header that tells the API that a request is the same as one before. */
const ONCE = "Idempotency-Key";
/** The answer to a request that is sent again while it is still being executed. */
const STILL_RUNNING = "urn:acp:error:IdempotencyRunning";

export class Connection {
  state: ConnectionState = "connecting";
  /** When the state became what it is. */
  since = Date.now();
  identity: Principal | undefined;
  /** Why the sign-in link or the provider with which the page was opened was refused. */
  refused = "";
  /** Why there is no connection, if that is known. */
  obstacle = "";
  /** A request is about to end the session. Other calls are then refused, which must not cut off its answer. */
  expectsSessionEnd = false;

  #socket: WebSocket | undefined;
  #next = 1;
  #failures = 0;
  #blocked = 0;
  #retryTimer: number | undefined;
  #heardAt = 0;
  #calls = new Map<number, Call>();
  #watches = new Map<number, Watch>();
  #terminals = new Map<number, Terminal>();
  #listeners = new Set<() => void>();

  subscribe = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  };

  #become(state: ConnectionState, since = Date.now()): void {
    if (this.state === state) return;
    this.state = state;
    this.since = since;
    for (const listener of this.#listeners) listener();
  }

  /** Tries at once instead of waiting, for a browser that is back from sleep or has a network again. */
  hurry(): void {
    if (this.#retryTimer === undefined) return;
    clearTimeout(this.#retryTimer);
    void this.connect();
  }

  /** Asks who is signed in, then opens the connection. */
  async connect(): Promise<void> {
    this.#retryTimer = undefined;
    try {
      const answer = await fetch("/session", {
        headers: { [PAGE]: pageSecret() },
        signal: AbortSignal.timeout(10_000),
      });
      if (answer.status === 401) return this.#become("signed-out");
      if (!answer.ok) throw new Error(`session: ${answer.status}`);
      const identity = (await answer.json()) as Principal;
      if (this.identity && this.identity.user !== identity.user) return startOver();
      this.identity = identity;
      this.refused = "";
    } catch {
      return this.#retry();
    }
    // Another attempt has connected in the meantime.
    if (this.#socket) return;
    const socket = new WebSocket(
      `${location.protocol === "https:" ? "wss" : "ws"}://${location.host}${withPage("/ws")}`,
    );
    socket.binaryType = "arraybuffer";
    this.#socket = socket;
    const heartbeat = new Heartbeat();
    const look = setInterval(() => {
      if (this.#socket !== socket) clearInterval(look);
      else if (heartbeat.isDead()) this.#lose(socket, heartbeat);
      // It ends nothing, and is answered at once.
      else this.#send({ id: 0, cancel: true });
    }, LOOK_MS);
    socket.onopen = () => {
      this.#failures = this.#blocked = 0;
      this.obstacle = "";
      this.#become("open");
      for (const [id, watch] of this.#watches) this.#begin(id, watch);
      for (const call of this.#calls.values()) socket.send(call.text);
    };
    socket.onmessage = ({ data }) => {
      heartbeat.heard();
      this.#heardAt = Date.now();
      if (typeof data === "string") this.#text(data);
      else this.#binary(data as ArrayBuffer);
    };
    socket.onclose = () => {
      if (this.state !== "open" && this.#socket === socket && ++this.#blocked >= BLOCKED_AFTER)
        this.obstacle =
          "The server answers, but WebSocket connections to it are blocked. If there is a proxy, allow WebSockets in its configuration.";
      this.#lose(socket, heartbeat);
    };
  }

  #lose(socket: WebSocket, heartbeat: Heartbeat): void {
    if (this.#socket !== socket) return;
    this.#socket = undefined;
    socket.close();
    this.#interrupted();
    this.#retry(heartbeat.heardAt);
  }

  #retry(since?: number): void {
    this.#become("lost", since);
    const wait = Math.min(RETRY_MS_MAX, RETRY_MS * 2 ** this.#failures);
    this.#failures += 1;
    clearTimeout(this.#retryTimer);
    this.#retryTimer = window.setTimeout(() => void this.connect(), wait);
  }

  #interrupted(): void {
    for (const [id, call] of this.#calls) {
      call.pieces = [];
      if (call.repeatable) continue;
      this.#calls.delete(id);
      clearTimeout(call.timer);
      call.failed(
        new Error(
          "The connection was lost before the answer arrived. Check whether the action was completed before you try again.",
        ),
      );
    }
    for (const terminal of this.#terminals.values()) terminal.end("Connection lost");
    this.#terminals.clear();
  }

  /** Connects with the session of a new sign-in. */
  async reconnect(): Promise<void> {
    this.#close();
    this.#failures = 0;
    this.#become("connecting");
    await this.connect();
  }

  async signOut(): Promise<void> {
    await fetch("/session", { method: "DELETE", headers: { [PAGE]: pageSecret() } });
    startOver();
  }

  #send(message: object): void {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(JSON.stringify(message));
  }

  /** `waitMs`: for a request that asks the server for more time with `timeout_ms`. */
  call<T>(
    method: Method,
    path: string,
    body?: unknown,
    headers?: Record<string, string>,
    waitMs = 0,
  ): Promise<ApiResponse<T>> {
    const id = this.#next++;
    const text = JSON.stringify({ id, method, path, headers, body });
    return new Promise((done, failed) => {
      const repeatable = method === "GET" || !!headers?.[ONCE];
      // The server would end the connection, and everything else with it.
      if (new Blob([text]).size > CALL_BYTES_MAX)
        return failed(new Error(`The request is too large: at most ${CALL_BYTES_MAX / 1024} KiB can be sent.`));
      if (method !== "GET" && this.state !== "open")
        return failed(new Error("There is no connection to the server. Try again when it is back."));
      const late = () => {
        if (
          Date.now() < call.until &&
          Date.now() - this.#heardAt < MORE_MS / 2 &&
          (call.pieces.length || this.#isBusy(call))
        ) {
          call.timer = window.setTimeout(late, MORE_MS);
          return;
        }
        this.#calls.delete(id);
        this.#send({ id, cancel: true });
        failed(
          new Error(
            `The server did not answer in time.${repeatable ? "" : " Check whether the action was completed."}`,
          ),
        );
      };
      const call: Call = {
        text,
        repeatable,
        done: done as (answer: ApiResponse) => void,
        failed,
        timer: window.setTimeout(late, waitMs + ANSWER_MS),
        until: Date.now() + waitMs + ANSWER_MS_MAX,
        pieces: [],
      };
      this.#calls.set(id, call);
      if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(text);
    });
  }

  /** Whether a long answer to another call is arriving. */
  #isBusy(call: Call): boolean {
    return [...this.#calls.values()].some((other) => other !== call && other.pieces.length);
  }

  /**
   * Executes a change once, also if the connection is lost before the answer arrives: then the same request is sent again, and the API
   * recognises it. It keeps a limited number of answers for that; beyond, a request goes without.
   */
  async act<T>(method: Method, path: string, body?: unknown): Promise<ApiResponse<T>> {
    if (method !== "POST") return this.call<T>(method, path, body);
    return this.call<T>(method, path, body, { [ONCE]: crypto.randomUUID() }).catch((error) => {
      if (statusOf(error) !== 429) throw error;
      return this.call<T>(method, path, body);
    });
  }

  async get<T>(path: string): Promise<T> {
    return (await this.call<T>("GET", path)).body;
  }

  /** Follows a watch until the function that it returns is called. `begin`: its state comes from the beginning. An event `problem` says why nothing comes until it is asked for again. */
  watch<Events extends [string, unknown]>(
    path: string,
    take: (...event: Events | ["problem", ErrorBody]) => void,
    begin: () => void,
    cursor?: string,
  ): () => void {
    const id = this.#next++;
    const position = new WatchCursor(path);
    position.cursor = cursor;
    const watch = { position, take: take as Watch["take"], begin };
    this.#watches.set(id, watch);
    if (this.#socket?.readyState === WebSocket.OPEN) this.#begin(id, watch);
    return () => {
      if (this.#watches.delete(id)) this.#send({ id, cancel: true });
    };
  }

  #begin(id: number, watch: Watch): void {
    if (watch.position.cursor === undefined) watch.begin();
    this.#send(watch.position.request(id));
  }

  /** Attaches to a system's serial console, or to its screen, which speaks VNC; or starts a shell in a container. */
  terminal(system: string, terminal: Terminal, sort: { screen?: boolean; shell?: TerminalSize } = {}) {
    const id = this.#next++;
    this.#terminals.set(id, terminal);
    this.#send({ id, console: system, ...sort });
    return {
      /** Tells a shell the new size of its terminal. */
      resize: (shell: TerminalSize) => this.#send({ id, shell }),
      write: (bytes: Uint8Array) => {
        // A pasted text may be longer than the longest frame that the server takes.
        for (let at = 0; at < bytes.length; at += FRAME_BYTES) {
          const part = bytes.subarray(at, at + FRAME_BYTES);
          const frame = new Uint8Array(4 + part.length);
          new DataView(frame.buffer).setUint32(0, id);
          frame.set(part, 4);
          if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(frame);
        }
      },
      close: () => {
        if (this.#terminals.delete(id)) this.#send({ id, cancel: true });
      },
    };
  }

  #text(text: string): void {
    const said: Frame | Frame[] = JSON.parse(text);
    if (Array.isArray(said)) for (const message of said) this.#take(message);
    else this.#take(said);
  }

  #take(message: Frame): void {
    const { id } = message;
    const call = this.#calls.get(id);
    const watch = this.#watches.get(id);
    const terminal = this.#terminals.get(id);
    if (call) this.#respond(id, call, message);
    else if (watch && message.end === undefined) this.#event(watch, message);
    else if (watch) this.#ended(id, watch, message.end ?? null);
    else if (terminal && message.open) terminal.open();
    else if (terminal && message.end !== undefined) {
      this.#terminals.delete(id);
      terminal.end(message.end?.detail ?? message.end?.title ?? "");
    }
  }

  #respond(id: number, call: Call, message: Frame): void {
    if (message.body?.type === STILL_RUNNING) {
      setTimeout(
        () => this.#calls.has(id) && this.#socket?.readyState === WebSocket.OPEN && this.#socket.send(call.text),
        RETRY_MS,
      );
      return;
    }
    this.#calls.delete(id);
    clearTimeout(call.timer);
    const { status = message.end?.status ?? 500, headers = {}, media_type: type } = message;
    const json: Frame["body"] = message.in_pieces && !type ? JSON.parse(joined(call.pieces)) : message.body;
    if (message.status === 401 && !this.expectsSessionEnd) this.askToSignIn();
    if (status < 400) call.done({ status, headers, body: type ? new Blob(call.pieces, { type }) : json });
    else call.failed(new ApiError({ title: "The request was refused", ...(json ?? message.end), status }));
  }

  #event(watch: Watch, message: Frame): void {
    watch.position.heard(message.cursor);
    if (message.event === "resync") watch.begin();
    else watch.take(message.event ?? "", message.data);
  }

  #ended(id: number, watch: Watch, problem: ErrorBody | null): void {
    if (problem?.status === 401 && !this.expectsSessionEnd) {
      this.askToSignIn();
      return;
    }
    if (problem && problem.status !== 401) watch.take("problem", problem);
    setTimeout(
      () => {
        if (this.#watches.get(id) === watch && this.state === "open") this.#begin(id, watch);
      },
      watch.position.ended(problem ?? undefined),
    );
  }

  /** Shows the sign-in over the page, which stays as it is: the key or the session has ended, or is too old for an action. */
  askToSignIn(reason = ""): void {
    this.refused = reason;
    this.#close();
    this.#become("signed-out");
  }

  #close(): void {
    clearTimeout(this.#retryTimer);
    this.#retryTimer = undefined;
    const socket = this.#socket;
    this.#socket = undefined;
    socket?.close();
    this.#interrupted();
  }

  #binary(data: ArrayBuffer): void {
    const id = new DataView(data).getUint32(0);
    const bytes = new Uint8Array(data, 4);
    this.#calls.get(id)?.pieces.push(bytes);
    this.#terminals.get(id)?.bytes(bytes);
  }
}

/** The next user sees nothing of what was shown before, like the secret of a new key. */
function startOver(): void {
  forgetSteps();
  location.reload();
}

function joined(pieces: Uint8Array<ArrayBuffer>[]): string {
  const decoder = new TextDecoder();
  return pieces.map((piece) => decoder.decode(piece, { stream: true })).join("") + decoder.decode();
}

export async function problemOf(answer: Response): Promise<PartialErrorBody> {
  const body = await answer.json().catch(() => ({}));
  return { title: `The server answered ${answer.status}.`, ...body, status: answer.status };
}

export const connection = new Connection();
