// Makes the server check each change that the page sends, instead of making it. So every button meets the same site.
// `window.refusals` collects what the server refuses, and `window.open_calls` has the calls without an answer.
const send = WebSocket.prototype.send;
const FIRST_ID = 1e6;
Object.assign(window, { refusals: [], open_calls: new Map(), changes: 0 });

function judge({ id, status, body }) {
  const call = open_calls.get(id);
  if (!call || !status) return;
  open_calls.delete(id);
  const reason = body?.detail ?? body?.obstacles?.map(({ message }) => message).join("; ");
  const hasNoPlan = status === 400 && /plan/.test(reason);
  if (status === 403 || (id >= FIRST_ID && reason && !hasNoPlan)) refusals.push(`${call}: ${status} ${reason}`);
}

WebSocket.prototype.send = function (text) {
  const message = typeof text === "string" ? JSON.parse(text) : {};
  if (!this.isJudged) this.addEventListener("message", ({ data }) => typeof data === "string" && [JSON.parse(data)].flat().forEach(judge));
  this.isJudged = true;
  const { id, method, path, body } = message;
  if (!method) return send.call(this, text);
  if (method === "GET" || path.includes("plan=true")) {
    open_calls.set(id, `${method} ${path}`);
    return send.call(this, text);
  }
  const plan = { id: FIRST_ID + changes++, method, path: `${path}${path.includes("?") ? "&" : "?"}plan=true`, body, headers: message.headers };
  open_calls.set(plan.id, `${method} ${path}`);
  send.call(this, JSON.stringify(plan));
  const data = JSON.stringify({ id, status: 409, body: { detail: "This change was only checked." } });
  setTimeout(() => this.onmessage({ data }));
};
