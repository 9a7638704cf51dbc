"""Pages on both sides of a network partition: the minority's page reports that it is cut off, and both pages recover without a reload."""

import json
import os

from tab import Tab, browsers, expect, lab

SOON_MS = 10_000
nodes = json.loads(os.environ["TEST_NODES"])
n1, n3 = nodes["n1"], nodes["n3"]
BANNER = "No quorum."

with browsers(n1["net"], n3["net"]) as (here, there):
    with Tab(here, run=n1["run"]) as majority, Tab(there, run=n3["run"]) as minority:
        for page in (majority, minority):
            expect(page.get_by_text("3 of 3 voters")).to_be_visible()
            page.evaluate("window.isSame = true")
        lab("cut", "n1,n2|n3")
        expect(majority.get_by_text("2 of 3 voters")).to_be_visible(timeout=SOON_MS)
        expect(minority.get_by_text(BANNER)).to_be_visible(timeout=SOON_MS)
        expect(majority.get_by_text(BANNER)).to_have_count(0)
        minority.get_by_role("link", name="Systems").first.click()
        expect(minority.get_by_text(BANNER)).to_be_visible()
        minority.get_by_role("link", name="Storage").first.click()
        # The pool's configuration is in the log, a volume is not.
        expect(minority.get_by_role("button", name="New pool")).to_be_disabled()
        expect(majority.get_by_role("link", name="New VM")).to_be_visible()
        lab("heal")
        for page in (majority, minority):
            expect(page.get_by_text("3 of 3 voters")).to_be_visible()
            expect(page.get_by_text(BANNER)).to_have_count(0)
            assert page.evaluate("window.isSame"), "the page was loaded anew"
        expect(minority.get_by_role("button", name="New pool")).to_be_enabled()
