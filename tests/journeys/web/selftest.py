"""The browser's part of `selftest`: reads a failure, runs the test again after the repair, and saves a support bundle."""

import json
import os
import pathlib

from journey import button, download, go, look_at, on, url, window
from tab import browsers, expect

with browsers(os.environ["CLIENT"]) as [browser], window(browser) as page:
    link = json.loads(on("n1", "acpctl", "-o", "json", "web"))["url"]
    page.goto(url("n1") + link[link.index("#") :])
    go(page, "Nodes")
    test, bundle = (page.locator("section", has=page.get_by_role("heading", name=name)) for name in ("Selftest", "Support bundle"))
    expect(test.get_by_role("status")).to_contain_text("Checks have failed: network on n2")
    expect(test.get_by_role("listitem").first).to_contain_text("Failed")
    bundle.scroll_into_view_if_needed()
    look_at(page, "selftest-failed")
    on("n2", "nft", "delete", "table", "inet", "broken")
    button(test, "Run selftest").click()
    button(page.get_by_role("dialog"), "Run selftest").click()
    expect(test.get_by_role("status")).to_contain_text("Checks: 16 passed")
    pathlib.Path("browser.tar.gz").write_bytes(download(page, bundle, "Download"))
    page.set_viewport_size({"width": 390, "height": 844})
    bundle.scroll_into_view_if_needed()
    look_at(page, "selftest-phone")
