"""Typical tasks in the web interface: an alarm rule, a firewall with rules, an image from a file, tags, and a system that is dragged to another node."""

import json
import os
import pathlib
import tempfile

from tab import Tab, acpctl, browsers, expect

node = json.loads(os.environ["TEST_NODES"])["n1"]
MOVED_MS = 120_000


def shown(kind, name):
    """What is asked of an object."""
    return json.loads(acpctl("-o", "json", kind, "show", name, run=node["run"]))["spec"]


with browsers(node["net"]) as (chromium,), Tab(chromium, run=node["run"], viewport={"width": 1440, "height": 900}) as page:
    dialog, sidebar = page.locator(".mantine-Modal-content"), page.get_by_label("Cluster", exact=True)

    sidebar.get_by_role("link", name="Alarms").click()
    page.get_by_role("button", name="New rule").click()
    dialog.get_by_label("Name").fill("paused")
    dialog.get_by_label("Object kind").select_option("system")
    dialog.get_by_label("Condition").fill("state=paused")
    dialog.get_by_role("button", name="Create").click()
    # The dialog shows the same words.
    expect(dialog).to_have_count(0)
    expect(page.get_by_text("state=paused")).to_be_visible()
    assert shown("rule", "paused")["object_kind"] == "system"

    sidebar.get_by_role("link", name="Network").click()
    page.get_by_role("button", name="New firewall").click()
    dialog.get_by_label("Name").fill("page")
    dialog.get_by_role("button", name="Create").click()
    page.get_by_role("button", name="Allow ssh").click()
    expect(page.get_by_text("allows tcp 22").first).to_be_visible()
    assert shown("firewall", "page")["rules"]["ssh"]["port"] == "22"

    sidebar.get_by_role("link", name="Storage").click()
    page.get_by_role("button", name="Import").click()
    dialog.get_by_label("Image", exact=True).select_option("From a file of this computer")
    with tempfile.TemporaryDirectory() as folder:
        # Two parts and a half: the bytes of a disk with a boot sector.
        disk = pathlib.Path(folder) / "small.img"
        disk.write_bytes((b"\0" * 510 + b"\x55\xaa").ljust(5 << 19, b"\0"))
        dialog.get_by_label("File").set_input_files(disk)
        dialog.get_by_role("button", name="Upload", exact=True).click()
        expect(dialog).to_have_count(0)

        page.get_by_role("link", name="default directory").first.click()
        page.get_by_role("button", name="Upload volume").click()
        dialog.get_by_label("File").set_input_files(disk)
        dialog.get_by_role("button", name="Upload", exact=True).click()
        expect(dialog).to_have_count(0)
        page.locator("li", has_text="small").get_by_role("button", name="More").click()
        with page.expect_download() as kept:
            page.get_by_role("menuitem", name="Download").click()
        assert pathlib.Path(kept.value.path()).read_bytes() == disk.read_bytes()
    assert shown("image", "small")["size_bytes"] == 5 << 19

    acpctl("system", "create", "page-1", "--image", "demo", "--on", "n1", "--memory", "64MiB", "--start", run=node["run"])
    sidebar.get_by_role("link", name="Systems").click()
    page.get_by_role("link", name="page-1", exact=True).click()
    page.get_by_role("button", name="+ tag").click()
    page.get_by_label("New tag").fill("drill rack=12")
    page.keyboard.press("Enter")
    expect(page.get_by_role("button", name="Remove tag drill")).to_be_visible()
    assert shown("system", "page-1")["notes"]["tags"] == {"drill": "", "rack": "12"}
    sidebar.get_by_role("link", name="Systems").click()
    page.get_by_label("Filter", exact=True).fill("drill rack>=12")
    page.get_by_role("link", name="page-1", exact=True).drag_to(sidebar.get_by_role("link", name="n2"))
    page.get_by_role("button", name="Move to n2").click()
    expect(page.get_by_text("Migration to n2 completed")).to_be_visible(timeout=MOVED_MS)
    assert shown("system", "page-1")["node"] == "n2"

    # The pool that the page lists first can be on any node.
    volumes = json.loads(acpctl("-o", "json", "volume", "list", run=node["run"]))
    home = next(volume["status"]["node"] for volume in volumes if volume["name"].endswith("/small"))
    for words in (["system", "delete", "--purge", "page-1", "--force"], ["firewall", "delete", "page"], ["rule", "delete", "paused"], ["image", "delete", "small"], ["--node", home, "volume", "delete", "--purge", "default/small"]):
        acpctl("--yes", *words, run=node["run"])
