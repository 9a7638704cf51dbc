"""Performance with 20,000 systems in one tab: time to load, filter and scroll, and memory usage. The real server forwards the data of a simulated
API, because this number of real systems would need many hosts."""

import http.server
import itertools
import json
import os
import pathlib
import socketserver
import statistics
import threading
import time

from tab import Tab, acpctl, browsers

SYSTEMS, NODES, CHANGES_A_SECOND = 20_000, 20, 500
SECONDS = 30 * int(os.environ.get("ACP_TIMES", "1"))
HEAP_MAX = 150_000_000
# Number of objects in a reply of the control plane, which the API sends as one chunk.
BATCH = 128
SOCKET = pathlib.Path(os.environ["ACP_RUN_DIR"]) / "http.sock"


def system(number, load=3.0):
    """As the API tells of one."""
    name, node, uid = f"web-{number}", f"n{number % NODES + 1}", f"01a2{number:08x}-0000-7000-8000-000000000000"
    runs = number % 50 != 0
    disk = {"image": "demo", "pool": "default", "size_bytes": 1 << 30, "slot": 1, "volume": f"{name}-root"}
    nic = {"address": f"10.77.{number // 250}.{number % 250 + 2}", "mac": "52:54:00:9a:15:5f", "network": "default", "slot": 1}
    spec = {"autostart": False, "cpus": 2, "disks": {"root": disk}, "memory_bytes": 1 << 28, "nics": {"default": nic}, "node": node}
    state = {"intent": "on" if runs else "off", "node": node, "observed": 6, "reason": "", "since_ms": 1797851952779, "state": "running" if runs else "stopped", "problem": ""}
    slot = {"reporter": f"hypervisor@{node}", "incarnation": 1797851949392, "sequence": 10, "age_ms": 100}
    slots = [slot | {"facet": "status", "data": state}, slot | {"facet": "stats", "data": {"cpu_percent": load, "memory_bytes": 220180480}}]
    return {"kind": "system", "name": name, "uid": uid, "version": 6, "spec": spec, "slots": slots}


def node(number):
    """As the API lists a member."""
    return {"uid": f"{number:032x}", "name": f"n{number}", "address": f"10.0.0.{number}:9932", "fingerprint": "", "controller": True, "joined_ms": 1, "online": True, "verdict": "online"}


ANSWERS = {
    "/v1/self": {"name": "many", "scope": "admin"},
    "/v1/cluster": {"cluster": {"uid": "0", "name": "many"}, "nodes": NODES, "online": NODES},
    "/v1/quorum": {"node": "n1", "leader": "n1", "degraded": "", "applied": 9, "max_voters": 1, "voters": [{"uid": "1", "name": "n1", "role": "leader"}]},
    "/v1/score": {"score": 100, "state": "healthy", "summary": "All is well.", "groups": []},
    "/v1/nodes": {"items": [node(number + 1) for number in range(NODES)]},
}


class Api(http.server.BaseHTTPRequestHandler):
    """The stand-in."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_words):
        """Nobody reads it."""

    def do_GET(self):
        """Answers a list, or tells of all systems and then of changes."""
        path = self.path.split("?")[0]
        if not path.endswith("/watch"):
            body = json.dumps(ANSWERS.get(path, {"items": []})).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)
            return
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        if path == "/v1/watch":
            for events in ALL:
                self.tell(events)
            for tick in itertools.count():
                time.sleep(0.1)
                changed = range(tick * 50, tick * 50 + CHANGES_A_SECOND // 10)
                self.tell(b"".join(put(system(number % SYSTEMS, tick % 90)) for number in changed))
        time.sleep(3600)

    def tell(self, events):
        """Writes a chunk."""
        self.wfile.write(b"%x\r\n%s\r\n" % (len(events), events))


class Server(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    """At the API's socket."""

    daemon_threads = True

    def handle_error(self, request, client_address):
        """A browser that has gone is none."""


def put(thing):
    """An event of the watch."""
    return b"event: put\ndata: " + json.dumps(thing, separators=(",", ":")).encode() + b"\n\n"


ALL = [b"".join(put(system(number)) for number in range(first, min(first + BATCH, SYSTEMS))) for first in range(0, SYSTEMS, BATCH)]
ALL.append(b"event: synced\nid: 1\ndata: {}\n\n")
LISTED = """new Promise((done) => {
  let first;
  const look = () => {
    if (document.querySelectorAll('.systems-rows .systems-row').length > 10) first ??= performance.now();
    if (document.querySelector('.systems:not([inert])')) done([first, performance.now()]);
    else setTimeout(look, 10);
  };
  look();
})"""
FILTER = """(async () => {
  const input = document.querySelector('.filter input'), took = [];
  const set = Object.getOwnPropertyDescriptor(HTMLInputElement.prototype, 'value').set;
  for (const text of ['w', 'we', 'web-1*', 'state=stopped', 'node=n7', 'memory>=1GiB', 'state=running node!=n2', '']) {
    const from = performance.now();
    set.call(input, text);
    input.dispatchEvent(new Event('input', { bubbles: true }));
    await new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
    took.push(performance.now() - from);
  }
  return took;
})()"""
SCROLL = """(async () => {
  const box = document.querySelector('.systems-rows'), took = [];
  let last = await new Promise(requestAnimationFrame);
  for (let at = 0; at < 180; at += 1) {
    box.scrollTop += 240;
    const now = await new Promise(requestAnimationFrame);
    took.push(now - last);
    last = now;
  }
  return took;
})()"""


class Unwatched:
    """A tab that Playwright does not follow, with the session of one that it does: to be told of each frame takes longer than the frame."""

    def __init__(self, page, path):
        self.page, self.answers, self.calls = page, {}, itertools.count(1)
        address = page.evaluate("location.origin")
        cookies = [{"name": one["name"], "value": one["value"], "url": address} for one in page.context.cookies()]
        shown = json.dumps(page.evaluate("localStorage.getItem('acp-page')"))
        page.goto("about:blank")
        self.browser = page.context.browser.new_browser_cdp_session()
        self.browser.on("Target.receivedMessageFromTarget", self.hear)
        context = self.browser.send("Target.createBrowserContext")
        self.browser.send("Storage.setCookies", {"cookies": cookies, **context})
        target = self.browser.send("Target.createTarget", {"url": "about:blank", "width": 1280, "height": 720, **context})
        self.session = self.browser.send("Target.attachToTarget", {**target, "flatten": False})
        self.ask("Page.enable")
        self.ask("Page.addScriptToEvaluateOnNewDocument", source=f"localStorage.setItem('acp-page', {shown})")
        self.ask("Page.navigate", url=address + path)

    def hear(self, event):
        """Keeps an answer."""
        message = json.loads(event["message"])
        self.answers[message.get("id")] = message

    def ask(self, method, **params):
        """What the tab answers to a command of the DevTools protocol."""
        call = next(self.calls)
        self.browser.send("Target.sendMessageToTarget", {**self.session, "message": json.dumps({"id": call, "method": method, "params": params})})
        while call not in self.answers:
            self.page.wait_for_timeout(10)
        return self.answers.pop(call)["result"]

    def evaluate(self, script):
        """The value of a script, which may be a promise."""
        return self.ask("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)["result"]["value"]

    def heap(self):
        """Bytes that its scripts hold."""
        self.ask("HeapProfiler.collectGarbage")
        self.ask("Performance.enable")
        return next(one["value"] for one in self.ask("Performance.getMetrics")["metrics"] if one["name"] == "JSHeapUsedSize")


def measure(tab):
    """Prints each figure beside its budget."""
    first, whole = tab.evaluate(LISTED)
    print(f"{SYSTEMS} systems, {sum(map(len, ALL)) / SYSTEMS:.0f} bytes each on the wire")
    print(f"the first are listed {first:.0f} ms after the page was asked for (300 and the page itself), all after {whole:.0f} (2,000)")
    filtered = tab.evaluate(FILTER)
    print(f"filtered in {statistics.median(filtered):.0f} ms, at most {max(filtered):.0f} (16)")
    frames = tab.evaluate(SCROLL)
    print(f"scrolled: a frame takes {statistics.median(frames):.1f} ms, the slowest of a hundred {statistics.quantiles(frames, n=100)[98]:.0f} (17)")
    # The heap grows until each system has changed once. After that, growth is a leak.
    start = tab.heap()
    tab.page.wait_for_timeout(SYSTEMS / CHANGES_A_SECOND * 1000)
    before = tab.heap()
    tab.page.wait_for_timeout(SECONDS * 1000)
    after = tab.heap()
    print(f"heap {start / 1e6:.0f} MB at first, {before / 1e6:.0f} when all have changed, {after / 1e6:.0f} after {SECONDS} s more with {CHANGES_A_SECOND} changes a second (150)")
    assert after < HEAP_MAX and after < before * 1.1


acpctl("service", "stop", "api")
SOCKET.unlink(missing_ok=True)
try:
    with Server(str(SOCKET), Api) as server:
        SOCKET.chmod(0o666)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with browsers(options=["--ignore-certificate-errors"]) as (chromium,), Tab(chromium) as page:
            measure(Unwatched(page, "/systems"))
        server.shutdown()
finally:
    SOCKET.unlink(missing_ok=True)
    acpctl("service", "start", "api")
    # The framework notices the missing socket later, and restarts the API then. That must not hit the next case.
    for _ in range(600):
        if SOCKET.exists():
            break
        time.sleep(0.1)
    acpctl("service", "start", "api")
