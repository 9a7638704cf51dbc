"""A new user sets a password and a second factor, signs in with a code, approves `acpctl login`, and is signed out when disabled."""

import base64
import hmac
import json
import os
import re
import subprocess
import tempfile
import time

from tab import Tab, acpctl, browsers, expect

PASSWORD = "correct horse battery"
STEP_S = 30
node = json.loads(os.environ["TEST_NODES"])["n1"]


def code(secret, steps_ahead=0):
    """Returns the one-time code (RFC 6238). A code works once, but that of the next time step is accepted as well."""
    digest = hmac.digest(base64.b32decode(secret), (int(time.time()) // STEP_S + steps_ahead).to_bytes(8, "big"), "sha1")
    at = digest[-1] & 15
    return f"{(int.from_bytes(digest[at:at + 4], 'big') & 0x7FFFFFFF) % 10**6:06}"


def press(within, name):
    """Clicks the button with this name."""
    within.get_by_role("button", name=name, exact=True).click()


def approve(page, origin):
    """Runs `acpctl login`, and approves it on the page."""
    with tempfile.TemporaryDirectory() as home:
        fingerprint = json.loads(acpctl("-o", "json", "web", run=node["run"]))["fingerprint"]
        command = ["nsenter", f"--net={node['net']}", "acpctl", "login", origin, "--fingerprint", fingerprint]
        login = subprocess.Popen(command, env=os.environ | {"HOME": home, "XDG_CONFIG_HOME": home}, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        try:
            shown = next(found for line in login.stdout if (found := re.search(r"\b[A-Z0-9]{4}-[A-Z0-9]{4}\b", line)))
            page.get_by_label("Device code").fill(shown.group())
            press(page, "Continue")
            press(page, "Approve")
            assert login.wait(timeout=30) == 0 and "tom" in login.stdout.read()
        finally:
            login.kill()


with browsers(node["net"]) as (chromium,), Tab(chromium, run=node["run"]) as page:
    origin, dialog = page.evaluate("location.origin"), page.get_by_role("dialog")
    page.goto(origin + "/access")
    page.get_by_role("button", name=re.compile("Create your user account|Add user")).click()
    dialog.get_by_label("Name", exact=True).fill("tom")
    press(dialog, "Add")
    page.goto(dialog.get_by_text("/#setup=").inner_text())
    dialog.get_by_label("New password", exact=True).fill(PASSWORD)
    dialog.get_by_label("Repeat new password").fill(PASSWORD)
    assert "setup" not in page.url, page.url
    press(dialog, "Set password")

    page.get_by_role("button", name="tom").click()
    page.get_by_role("menuitem", name="Your account").click()
    press(page, "Set up second factor")
    dialog.get_by_label("Password").fill(PASSWORD)
    press(dialog, "Continue")
    expect(dialog.get_by_label("QR code")).to_be_visible()
    secret = dialog.locator("code").inner_text()
    dialog.get_by_label("Code", exact=True).fill(code(secret))
    press(dialog, "Confirm code")
    expect(dialog.get_by_role("heading", name="Recovery codes")).to_be_visible()
    assert len(dialog.locator("code").inner_text().split()) == 8
    press(dialog, "Continue")

    page.get_by_role("button", name="tom").click()
    with page.expect_event("load"):
        page.get_by_role("menuitem", name="Sign out").click()
    page.goto(origin + "/device")
    dialog.get_by_label("Name").fill("tom")
    dialog.get_by_label("Password").fill(PASSWORD)
    press(dialog, "Sign in")
    expect(dialog.get_by_text("This account has a second factor")).to_be_visible()
    dialog.get_by_label("Code").fill(code(secret, 1))
    press(dialog, "Sign in")
    expect(dialog).to_have_count(0)
    approve(page, origin)

    acpctl("user", "set", "tom", "--disabled=yes", run=node["run"])
    expect(page.get_by_role("heading", name="Sign in", exact=True)).to_be_visible()
acpctl("--yes", "user", "delete", "tom", run=node["run"])
