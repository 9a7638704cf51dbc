//! What a watch remembers, so that it goes on where it was after an interruption. Nothing here knows the connection.

import type { ErrorBody } from "./schema";

const AGAIN_MS = 500;
const AGAIN_MS_MAX = 10_000;

/** The course of one watch: its last cursor, and how often in a row it ended without a word. */
export class WatchCursor {
  cursor: string | undefined;
  #failures = 0;

  constructor(readonly path: string) {}

  /** What is sent to begin the watch, or to go on with it. */
  request(id: number): object {
    return this.cursor === undefined ? { id, watch: this.path } : { id, watch: this.path, cursor: this.cursor };
  }

  heard(cursor: string | undefined): void {
    if (cursor !== undefined) this.cursor = cursor;
    this.#failures = 0;
  }

  /** The watch has ended. Milliseconds until it is asked for again; from the beginning if its cursor was refused. */
  ended(problem: Partial<ErrorBody> | undefined): number {
    const status = problem?.status ?? 0;
    const passes = status === 401 || status === 408 || status === 429;
    if (status >= 400 && status < 500 && !passes) this.cursor = undefined;
    const wait = Math.min(AGAIN_MS_MAX, AGAIN_MS * 2 ** this.#failures);
    this.#failures += 1;
    return wait;
  }
}

/** Looks that nobody has answered before a connection is taken for dead. */
const UNANSWERED_MAX = 3;

/** Whether somebody is still at the other end: a connection to a machine that has lost its power looks open for a quarter of an hour. */
export class Heartbeat {
  /** When something was heard last. */
  heardAt = Date.now();
  #unanswered = 0;

  heard(): void {
    this.heardAt = Date.now();
    this.#unanswered = 0;
  }

  /** Looks once more. Counting looks instead of time, a page that slept or was busy gives nobody up for it. */
  isDead(): boolean {
    this.#unanswered += 1;
    return this.#unanswered > UNANSWERED_MAX;
  }
}

/** Objects by uid as a watch tells them: state first, then changes. */
export class Replica<T> {
  readonly items = new Map<string, T>();
  /** While the whole state is being told: what was told. What is missing in the end is gone. */
  #told: Set<string> | undefined;
  complete = false;

  /** Whether the whole state is just being told: until it is there, nothing new is worth drawing. */
  get isBeingTold(): boolean {
    return this.#told !== undefined;
  }

  /** The state comes from the beginning. What is known stays until the new state is complete. */
  begin(): void {
    this.#told = new Set();
  }

  put(uid: string, item: T): void {
    this.items.set(uid, item);
    this.#told?.add(uid);
  }

  remove(uid: string): void {
    this.items.delete(uid);
  }

  synced(): void {
    if (this.#told) for (const uid of [...this.items.keys()]) if (!this.#told.has(uid)) this.items.delete(uid);
    this.#told = undefined;
    this.complete = true;
  }
}

/** Changes are drawn at most four times a second. */
const DRAW_MS = 250;

/** Runs a function once for all changes that arrive within a short time. */
export class Throttle {
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(readonly run: () => void) {}

  later(): void {
    this.#timer ??= setTimeout(() => this.now(), DRAW_MS);
  }

  now(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.run();
  }
}
