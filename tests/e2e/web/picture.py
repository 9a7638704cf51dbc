"""Takes the picture of the overview for the README. `cargo xtask docs --pictures` runs it on n1 of a new lab with three nodes."""

import re
import sys

from tab import Tab, acpctl, browsers, expect

GUESTS = {"n1": ["web-1", "db-1", "git"], "n2": ["web-2", "db-2", "mail"], "n3": ["proxy", "wiki"]}
BOOT_MS = 300_000

for node, names in GUESTS.items():
    for name in names:
        acpctl("run", "demo", name, "--memory", "96M", "--on", node)

with browsers() as (chromium,), Tab(chromium, viewport={"width": 1440, "height": 585}, color_scheme="dark", reduced_motion="reduce") as page:
    origin = page.evaluate("location.origin")
    # A guest that boots uses a whole processor.
    for name in sum(GUESTS.values(), []):
        page.goto(f"{origin}/systems/{name}")
        expect(page.locator(".xterm-rows")).to_contain_text(f"{name} is up", timeout=BOOT_MS)
    page.goto(origin)
    expect(page.get_by_role("link", name="wiki").first).to_be_visible()
    expect(page.get_by_label("Loading")).to_have_count(0)
    # The nodes report the load of the whole host.
    usage = page.locator(".meter", has_text="CPU usage")
    expect(usage, "the host must be idle").to_contain_text(re.compile(r"\D[12]?\d% of"), timeout=BOOT_MS)
    acpctl("health")
    page.screenshot(path=sys.argv[1])
