"""The web interface on a line that is slow, fails silently, or loses its connections."""

import http.client
import json
import os
import re
import tempfile
import time

from line import Line
from ova import choose, ova
from tab import Tab, acpctl, browsers, expect, key_field, new_key, sign_in

KEY = new_key("slow", "admin")
SOON_MS = 20_000
# Time limit for loading a page on the slowest of these lines.
LOADED_MS = 120_000
LOST = "No connection to the server"


class Far(Tab):
    """A tab at the other end of a line."""

    def __init__(self, browser, line, path="/"):
        super().__init__(browser, key=KEY)
        self.line, self.path = line, path

    def __enter__(self):
        """Signs in, however long that takes."""
        self.page.goto(self.line.origin + self.path, timeout=LOADED_MS, wait_until="commit")
        key_field(self.page, LOADED_MS)
        sign_in(self.page, self.key)
        expect(self.page.get_by_text("Live", exact=True).first).to_be_attached(timeout=LOADED_MS)
        self.page.evaluate("window.isSame = true")
        return self.page


def breaks(page, script, times):
    """The first requests for a script lose their connection."""
    left = [times]

    def answer(route):
        left[0] -= 1
        route.abort("connectionreset") if left[0] >= 0 else route.continue_()

    page.route(re.compile(f"assets/{script}-.*js"), answer)


def long_answers(chromium):
    """An answer that takes longer than a connection is waited for arrives, and the connection is not taken for dead."""
    api, headers = http.client.HTTPConnection("127.0.0.1", 9933, timeout=30), {"Authorization": f"Bearer {KEY}", "Content-Type": "application/json"}

    def ask(method, path, body=None):
        api.request(method, path, body and json.dumps(body), headers)
        return json.loads(api.getresponse().read())

    wall = ask("POST", "/v1/firewalls", {"name": "long", "spec": {}})
    for at in range(150):
        ask("PATCH", f"/v1/objects/firewall/{wall['uid']}", {"rules": {f"rule-{rule}": {"protocol": "tcp", "port": 1 + at + rule} for rule in range(40)}})
    with Far(chromium, Line(kilobits=150, delay_s=0.3), "/events") as page:
        until = time.monotonic() + LOADED_MS / 1000
        while not page.locator(".story li").count():
            assert time.monotonic() < until, "the log has not come"
            assert not page.get_by_text(LOST).count(), "a slow line is taken for a dead one"
            page.wait_for_timeout(200)
    acpctl("--yes", "firewall", "delete", "long")


def silent_cut(chromium):
    """After a cut that nobody was told of, like that of a laptop that slept, the page goes on by itself."""
    line = Line()
    with Far(chromium, line, "/systems") as page:
        line.cut()
        expect(page.get_by_text(LOST)).to_be_visible(timeout=SOON_MS)
        acpctl("system", "create", "meanwhile", "--image", "demo")
        line.reset()
        line.mend()
        expect(page.get_by_role("link", name="meanwhile")).to_be_visible(timeout=SOON_MS)
        assert page.evaluate("window.isSame"), "the page was loaded anew"
        # A pointer that rests on the list does not hide new systems.
        page.get_by_role("link", name="meanwhile").hover()
        acpctl("system", "create", "later", "--image", "demo")
        expect(page.get_by_role("link", name="later")).to_be_visible(timeout=SOON_MS)
        acpctl("--yes", "system", "delete", "--purge", "later")


def lost_answer(chromium):
    """An action whose answer is lost is executed once, and the page learns its result."""
    line = Line()
    with Far(chromium, line, "/systems/meanwhile") as page:
        dialog = page.locator(".mantine-Modal-content")
        page.get_by_role("button", name="Snapshot", exact=True).click()
        dialog.get_by_label("Name").fill("once")
        line.delay_s = 1.0
        dialog.get_by_role("button", name="Take snapshot").click()
        # The request has left, and its answer is on its way.
        page.wait_for_timeout(1_300)
        line.reset()
        line.delay_s = 0.0
        expect(dialog).to_have_count(0)
        expect(page.get_by_text("once", exact=True)).to_be_visible()
    acpctl("--yes", "system", "delete", "--purge", "meanwhile")


def interrupted_upload(chromium):
    """An upload goes on where it was interrupted, by the line or by a restart of the server."""
    line, parts = Line(kilobits=20_000), []
    with Far(chromium, line, "/storage") as page, tempfile.NamedTemporaryFile(suffix=".img") as disk:
        # Holes arrive as they are, so it needs data.
        disk.write((b"\0" * 510 + b"\x55\xaa") + os.urandom((12 << 20) - 512))
        disk.flush()
        page.on("response", lambda answer: "/parts?" in answer.url and answer.ok and parts.append(int(re.search(r"offset=(\d+)", answer.url)[1])))
        page.get_by_role("button", name="Import").click()
        page.get_by_label("Image", exact=True).select_option("From a file of this computer")
        page.get_by_label("File").set_input_files(disk.name)
        page.get_by_label("Name").fill("cut-off")
        page.get_by_role("button", name="Upload", exact=True).click()

        def arrive(more):
            wanted = len(parts) + more
            while len(parts) < wanted:
                page.wait_for_timeout(50)

        arrive(3)
        line.reset()
        arrive(3)
        acpctl("service", "restart", "webapi")
        # The sessions ended with the server.
        sign_in(page, KEY)
        expect(page.get_by_text("cut-off", exact=True).first).to_be_visible(timeout=LOADED_MS)
    assert parts.count(0) == 1 and parts == sorted(parts), f"the upload started over: {parts}"
    acpctl("--yes", "image", "delete", "cut-off")


def interrupted_import(chromium):
    """The upload of a virtual machine continues after a reload, with the same file, and after a new sign-in. The machine is imported."""
    line, parts = Line(kilobits=20_000), []
    with Far(chromium, line, "/systems") as page, ova(12) as path:
        page.on("response", lambda answer: "/parts?" in answer.url and answer.ok and parts.append(int(re.search(r"offset=(\d+)", answer.url)[1])))
        # The browser asks before it leaves an upload.
        page.on("dialog", lambda question: question.accept())
        page.get_by_role("button", name="Import", exact=True).click()
        choose(page, path)
        with page.expect_response(re.compile(f"offset={3 << 20}&"), timeout=LOADED_MS):
            page.get_by_role("button", name="Upload and import").click()
        page.reload()
        choose(page, path)
        expect(page.get_by_text("The upload continues")).to_be_visible()
        page.get_by_text("More:").click()
        page.get_by_label("Change nothing inside the guest").check()
        expect(page.locator(".cmd")).to_contain_text("erp.ova --as erp-2019 --network 'VM Network=default' --network 'Backup LAN=none' --keep-guest-unchanged")
        with page.expect_response(re.compile(f"offset={7 << 20}&"), timeout=LOADED_MS):
            page.get_by_role("button", name="Upload and import").click()
        acpctl("service", "restart", "webapi")
        sign_in(page, KEY)
        expect(page).to_have_url(re.compile("/systems/erp-2019$"), timeout=LOADED_MS)
    assert parts.count(1 << 20) == 1, f"the upload started over: {parts}"
    spec = json.loads(acpctl("-o", "json", "system", "show", "erp-2019"))["spec"]
    assert (spec["cpus"], len(spec["disks"]), [nic["mac"] for nic in spec["nics"].values()]) == (2, 2, ["00:50:56:9a:1c:07"]), spec
    acpctl("--yes", "system", "delete", "--purge", "erp-2019")


def blocked(chromium):
    """A proxy that passes no WebSockets on is named."""
    tab = Tab(chromium, key=KEY)
    tab.page.add_init_script("const Real = WebSocket; window.WebSocket = class extends Real { constructor(url) { super(url.replace('/ws?', '/assets/ws?')); } }")
    tab.page.goto("https://localhost:9943/")
    sign_in(tab.page, KEY)
    expect(tab.page.get_by_text("WebSocket connections to it are blocked")).to_be_visible()
    tab.context.close()


def lost_scripts(chromium):
    """Scripts that do not arrive are loaded again: those of the page, and those of a part that is opened later."""
    acpctl("system", "create", "shown", "--image", "demo", "--memory", "64MiB", "--start")
    with Tab(chromium, key=KEY) as page:
        breaks(page, "index", 1)
        page.goto("https://localhost:9943/")
        expect(page.get_by_role("heading", level=1)).to_be_attached()
        breaks(page, "Terminal", 2)
        page.goto("https://localhost:9943/systems/shown")
        expect(page.locator(".xterm")).to_be_visible()
    acpctl("--yes", "system", "delete", "--purge", "shown", "--force")


with browsers() as (chromium,):
    for trial in (long_answers, silent_cut, lost_answer, interrupted_upload, interrupted_import, blocked, lost_scripts):
        trial(chromium)
