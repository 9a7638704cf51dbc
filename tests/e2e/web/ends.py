"""Permissions and interruptions: actions without permission are not offered, and are refused. If a server, a key or a certificate ends while a user types, the page reports it, and no input is lost."""

import base64
import hashlib
import os
import pathlib
import subprocess

from tab import Tab, acpctl, browsers, expect, key_field, new_key, sign_in

# The status of a call that the page itself does not offer.
CALL = """([method, path, body]) => new Promise((done) => {
  const socket = new WebSocket(`wss://${location.host}/ws?page=${localStorage.getItem("acp-page")}`);
  socket.onopen = () => socket.send(JSON.stringify({ id: 1, method, path, body }));
  socket.onmessage = ({ data }) => (socket.close(), done(JSON.parse(data).status));
})"""
CREATE = ["POST", "/v1/systems", {"name": "other", "spec": {}}]
START = ["POST", "/v1/systems/typed/start", None]


def scopes(chromium):
    """Each scope, with what it may do first."""
    acpctl("system", "create", "typed", "--image", "demo", "--network", "default")
    for scope, starts, creates in [("read", False, False), ("operate", True, False)]:
        with Tab(chromium, key=new_key(f"may-{scope}", scope)) as page:
            page.goto("https://localhost:9943/systems/typed")
            start = page.get_by_role("button", name="Start").first
            expect(start).to_be_enabled() if starts else expect(start).to_be_disabled()
            expect(page.get_by_label("New VM")).to_have_count(0)
            page.goto("https://localhost:9943/systems?import=yes")
            expect(page.get_by_role("link", name="typed")).to_be_visible()
            expect(page.get_by_role("button", name="Import")).to_have_count(0)
            assert page.evaluate(CALL, CREATE) == 403
            if not starts:
                assert page.evaluate(CALL, START) == 403


def typed(page):
    """What was typed is there."""
    expect(page.get_by_label("Name", exact=True)).to_have_value("half-typed")


def interrupted(page, name):
    """After whatever came between."""
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    for key, fault in [("secret", "This is not an API key"), ("acpk." + "0" * 64, "This API key is unknown")]:
        key_field(page).fill(key)
        page.get_by_role("button", name="Sign in", exact=True).click()
        expect(page.get_by_text(fault)).to_be_visible()
    typed(page)
    sign_in(page, new_key(name, "write"))
    typed(page)


def type_name(page):
    """Replaces the suggested name. The list of systems arrives after the name was selected, and changes the suggestion."""
    name, held = page.get_by_label("Name", exact=True), []
    page.route("**/session", lambda route: held.append(route), times=1)
    page.goto("https://localhost:9943/systems/new")
    expect(name).to_have_value("first")
    name.select_text()
    held[0].continue_()
    expect(name).not_to_have_value("first")
    page.keyboard.insert_text("half-typed")
    typed(page)


def ends(page):
    """The server is killed, then the key is revoked."""
    type_name(page)
    acpctl("service", "stop", "webapi")
    try:
        expect(page.get_by_text("No connection to the server")).to_be_attached()
        typed(page)
    finally:
        # The next cases use the same node, also if this one fails.
        acpctl("service", "start", "webapi")
    interrupted(page, "first")
    acpctl("key", "revoke", "first")
    interrupted(page, "second")


def certificate(page):
    """A certificate that has ended takes the place of a good one: the browser refuses it, and the page says where to look."""
    page.get_by_label("Name", exact=True).fill("half-typed")
    config = pathlib.Path(os.environ["TEST_CONFIG"]) / "webapi.toml"
    config.write_text(os.environ["TEST_EXPIRED"])
    try:
        acpctl("service", "restart", "webapi")
        expect(page.get_by_text("certificate may have expired")).to_be_attached()
        typed(page)
    finally:
        config.unlink()
        acpctl("service", "restart", "webapi")
    interrupted(page, "third")


def broken(chromium):
    """An error in one part of the page leaves the others usable, and names the part."""
    tab = Tab(chromium)
    with tab as page:
        page.evaluate("() => { Element.prototype.scrollIntoView = () => { throw new Error('broken on purpose') } }")
        page.keyboard.press("Control+k")
        expect(page.get_by_role("alert")).to_contain_text("The search has failed")
        page.get_by_role("button", name="Close").click()
        expect(page.get_by_role("alert")).to_have_count(0)
        page.get_by_role("link", name="Events").first.click()
        expect(page).to_have_title("Events · ACP")
        assert all("broken on purpose" in error for error in tab.errors), tab.errors
        tab.errors.clear()


with browsers() as (chromium,):
    broken(chromium)
    scopes(chromium)
    with Tab(chromium) as page:
        ends(page)
own = subprocess.run("openssl x509 -pubkey -noout | openssl pkey -pubin -outform der", shell=True, input=pathlib.Path(os.environ["TEST_CERTIFICATE"]).read_bytes(), capture_output=True, check=True)
pin = base64.b64encode(hashlib.sha256(own.stdout).digest()).decode()
# This browser only trusts the node's own certificate.
with browsers(options=[f"--ignore-certificate-errors-spki-list={pin}"]) as (chromium,):
    with Tab(chromium, key=new_key("trusting", "admin"), ignore_https_errors=False) as page:
        page.goto("https://localhost:9943/systems/new")
        certificate(page)
acpctl("--yes", "system", "delete", "--purge", "typed")
