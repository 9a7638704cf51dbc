import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Connection } from "./connection";

/** A connection whose other end is the test. */
class Socket {
  static OPEN = 1;
  static all: Socket[] = [];
  readyState = 0;
  onopen = () => {};
  onmessage = (_message: { data: string | ArrayBuffer }) => {};
  onclose = () => {};
  constructor() {
    Socket.all.push(this);
  }
  sent: string[] = [];
  /** Bytes of each binary frame. */
  binary: number[] = [];
  send(data: string | Uint8Array): void {
    if (typeof data === "string") this.sent.push(data);
    else this.binary.push(data.length);
  }
  close(): void {
    this.readyState = 3;
  }
  open(): void {
    this.readyState = Socket.OPEN;
    this.onopen();
  }
  say(message: object): void {
    this.onmessage({ data: JSON.stringify(message) });
  }
}

beforeEach(() => {
  vi.useFakeTimers();
  Socket.all = [];
  vi.stubGlobal("window", globalThis);
  vi.stubGlobal("location", { protocol: "https:", host: "n1" });
  vi.stubGlobal("localStorage", { getItem: () => "5ec4e7" });
  vi.stubGlobal("WebSocket", Socket);
  vi.stubGlobal("fetch", async () => new Response(`{"name":"ci"}`));
});
afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

test("a new sign-in keeps the page, unless it is that of another user", async () => {
  const reload = vi.fn();
  vi.stubGlobal("location", { protocol: "https:", host: "n1", reload });
  const link = new Connection();
  const signIn = (user: string) => {
    vi.stubGlobal("fetch", async () => Response.json({ user }));
    return link.reconnect();
  };
  await signIn("tom");
  await signIn("tom");
  expect(Socket.all.map((socket) => socket.readyState)).toEqual([3, 0]);
  expect(reload).not.toHaveBeenCalled();
  await signIn("anna");
  expect(reload).toHaveBeenCalledOnce();
  expect(Socket.all).toHaveLength(2);
});

test("a server that has gone without a word is given up, and looked for again", async () => {
  const link = new Connection();
  await link.connect();
  const first = Socket.all[0]!;
  first.open();
  for (let look = 0; look < 10; look += 1) {
    await vi.advanceTimersByTimeAsync(3_000);
    first.say({ id: 0, end: null });
  }
  expect(link.state).toBe("open");
  const heard = Date.now();
  const refused = expect(link.call("POST", "/v1/systems/web/start")).rejects.toThrow(
    "Check whether the action was completed",
  );
  await vi.advanceTimersByTimeAsync(12_000);
  await refused;
  expect([link.state, link.since]).toEqual(["lost", heard]);
  await vi.advanceTimersByTimeAsync(1_000);
  Socket.all[1]!.open();
  expect(link.state).toBe("open");
});

test("why a watch tells nothing is told", async () => {
  const link = new Connection();
  await link.connect();
  const told: unknown[] = [];
  link.watch(
    "/v1/jobs/1/watch",
    (...event) => told.push(event),
    () => {},
  );
  Socket.all[0]!.open();
  const problem = { status: 404, title: "NotFound" };
  Socket.all[0]!.say({ id: 1, end: problem });
  expect(told).toEqual([["problem", problem]]);
});

test("a long answer comes in pieces, also if a character is cut in two", async () => {
  const link = new Connection();
  await link.connect();
  Socket.all[0]!.open();
  const answer = link.get("/v1/events");
  const body = new TextEncoder().encode(`{"name":"Gr\u00f6\u00dfe"}`);
  for (const piece of [body.slice(0, 12), body.slice(12)])
    Socket.all[0]!.onmessage({ data: new Uint8Array([0, 0, 0, 1, ...piece]).buffer });
  Socket.all[0]!.say({ id: 1, status: 200, headers: {}, in_pieces: true });
  expect(await answer).toEqual({ name: "Gr\u00f6\u00dfe" });
});

test("on a slow line a call waits for the answers before it, and not for ever", async () => {
  const link = new Connection();
  await link.connect();
  const socket = Socket.all[0]!;
  socket.open();
  void link.get("/v1/events").catch(() => {});
  let isLate = false;
  void link.get("/v1/nodes").catch(() => (isLate = true));
  const arriving = async (seconds: number) => {
    for (let second = 0; second < seconds; second += 1) {
      await vi.advanceTimersByTimeAsync(1_000);
      socket.onmessage({ data: new Uint8Array([0, 0, 0, 1, 32]).buffer });
    }
  };
  await arriving(120);
  expect([link.state, isLate]).toEqual(["open", false]);
  await arriving(200);
  expect(isLate).toBe(true);
});

test("a proxy that blocks WebSockets is told apart from a server that is gone", async () => {
  const link = new Connection();
  await link.connect();
  for (let attempt = 0; attempt < 3; attempt += 1) {
    Socket.all[attempt]!.onclose();
    await vi.advanceTimersByTimeAsync(5_000);
  }
  expect([link.state, link.obstacle]).toEqual(["lost", expect.stringContaining("WebSocket")]);
  Socket.all[3]!.open();
  expect([link.state, link.obstacle]).toEqual(["open", ""]);
});

test("a browser that is back does not wait for the next attempt", async () => {
  const link = new Connection();
  vi.stubGlobal("fetch", async () => Promise.reject(new Error("offline")));
  await link.connect();
  await vi.advanceTimersByTimeAsync(20_000);
  vi.stubGlobal("fetch", async () => new Response(`{"name":"ci"}`));
  link.hurry();
  await vi.advanceTimersByTimeAsync(0);
  expect(Socket.all.length).toBe(1);
});

test("an action is executed once, although the connection is lost before its answer", async () => {
  const link = new Connection();
  await link.connect();
  const [first] = Socket.all;
  first!.open();
  const answer = link.act("POST", "/v1/systems/web/start");
  const request = first!.sent.at(-1)!;
  expect(JSON.parse(request).headers["Idempotency-Key"]).toMatch(/^[0-9a-f-]{36}$/);
  first!.onclose();
  await vi.advanceTimersByTimeAsync(1_000);
  const second = Socket.all[1]!;
  second.open();
  expect(second.sent).toContain(request);
  second.say({ id: 1, status: 409, body: { type: "urn:acp:error:IdempotencyRunning" } });
  await vi.advanceTimersByTimeAsync(1_000);
  expect(second.sent.filter((text) => text === request).length).toBe(2);
  second.say({ id: 1, status: 202, headers: {}, body: { job: "7" } });
  expect((await answer).body).toEqual({ job: "7" });
  void link.act("DELETE", "/v1/systems/web").catch(() => {});
  expect(JSON.parse(second.sent.at(-1)!).headers).toBeUndefined();
});

test("a text that is pasted into a console goes in several frames, and a request that is too large is refused", async () => {
  const link = new Connection();
  await link.connect();
  const socket = Socket.all[0]!;
  socket.open();
  const console = link.terminal("web", { open: () => {}, bytes: () => {}, end: () => {} });
  console.write(new Uint8Array(100_000));
  expect(Math.max(...socket.binary)).toBeLessThan(64 * 1024);
  expect(socket.binary.reduce((sum, bytes) => sum + bytes - 4, 0)).toBe(100_000);
  await expect(link.act("POST", "/v1/systems", { user_data: "x".repeat(70_000) })).rejects.toThrow("at most 64 KiB");
  expect(link.state).toBe("open");
});

test("a refused call does not cut off the answer to the request that has ended the session", async () => {
  const link = new Connection();
  await link.connect();
  const socket = Socket.all[0]!;
  socket.open();
  link.expectsSessionEnd = true;
  const [join, poll] = [link.act("POST", "/v1/cluster/join"), link.get("/v1/health")];
  socket.say({ id: 2, status: 401 });
  await expect(poll).rejects.toThrow();
  expect(link.state).toBe("open");
  socket.say({ id: 1, status: 200, body: {} });
  expect((await join).status).toBe(200);
});
