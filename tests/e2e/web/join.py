"""A node requests to join, and a user approves it after comparing the displayed codes."""

import json
import os
import re
import subprocess

from tab import Tab, acpctl, browsers, clicks, expect

nodes = json.loads(os.environ["TEST_NODES"])
n1, n3 = nodes["n1"], nodes["n3"]

acpctl("--yes", "node", "leave", run=n3["run"])
asking = subprocess.Popen(["acpctl", "node", "join", os.environ["TEST_ADDRESS"]], env=os.environ | {"ACP_RUN_DIR": n3["run"]}, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
said = ""
while not (shown := re.search(r"this node's key has the fingerprint ([0-9a-f]{64})", said)):
    line = asking.stdout.readline()
    assert line, f"it has shown no fingerprint: {said}"
    said += line

with browsers(n1["net"]) as (chromium,), Tab(chromium, run=n1["run"]) as page:
    page.get_by_role("link", name="Access").first.click()
    expect(page.get_by_role("heading", name="n3 requests to join")).to_be_visible()
    page.get_by_role("link", name="Alarms").first.click()
    expect(page.get_by_text("create a join token")).to_be_visible()
    answer = page.get_by_label("Paste the fingerprint that n3 shows")
    answer.fill("0" * 64)
    expect(page.get_by_role("button", name="Approve n3")).to_be_disabled()
    page.get_by_role("link", name="Overview").first.click()
    with clicks(page, 2, "let a node join"):
        page.get_by_role("link", name="Access").first.click()
        answer.fill(shown.group(1))
        expect(page.get_by_text("The fingerprints match")).to_be_visible()
        page.get_by_role("button", name="Approve n3").click()
    expect(page.get_by_role("heading", name="n3 requests to join")).to_have_count(0)
    expect(page.get_by_label("Cluster", exact=True).get_by_role("link", name="n3")).to_be_visible()
assert asking.wait(timeout=60) == 0, asking.stdout.read()
