"""Daily tasks, each on the page where a user would be. The clicks of each are counted."""

import json
import os
import pathlib
import tempfile

from tab import Tab, acpctl, browsers, clicks, expect

node = json.loads(os.environ["TEST_NODES"])["n1"]
BOOT_MS = 120_000
# Two parts and a half of an upload: the bytes of a disk with a boot sector.
DISK = (b"\0" * 510 + b"\x55\xaa").ljust(5 << 19, b"\0")


def run(*words):
    """What the command prints on the first node."""
    return acpctl(*words, run=node["run"])


def spec(name):
    """What is asked of a system."""
    return json.loads(run("-o", "json", "system", "show", name))["spec"]


def at(page, path):
    """Opens a page of the interface."""
    page.goto(page.evaluate("location.origin") + path)
    expect(page.get_by_text("Live", exact=True).first).to_be_attached()


def life_of_a_system(page):
    """From its creation to a snapshot that it is reverted to."""
    dialog, console = page.locator(".mantine-Modal-content"), page.locator(".xterm-rows")
    with clicks(page, 2, "create a system and type into its console"):
        page.get_by_role("link", name="New VM").click()
        page.get_by_label("Name", exact=True).fill("daily")
        page.get_by_role("button", name="Create and start").click()
        expect(console).to_contain_text("Welcome to ACP: daily is up", timeout=BOOT_MS)
        page.keyboard.type("\necho it-is-$((40+2))\n")
        expect(console).to_contain_text("it-is-42")
    with clicks(page, 2, "add a disk"):
        page.get_by_role("button", name="Add disk").click()
        page.get_by_label("Size").fill("64 MiB")
        page.get_by_role("button", name="Save").click()
        expect(page.get_by_role("button", name="Edit disk data")).to_be_visible()
    with clicks(page, 2, "enlarge a disk"):
        page.get_by_role("button", name="Edit disk data").click()
        page.get_by_label("Size").fill("96 MiB")
        page.get_by_role("button", name="Grow by 32 MiB").click()
        expect(page.get_by_text("96 MiB in default")).to_be_visible()
    run("system", "set", "daily", "--autostart")
    expect(page.get_by_role("button", name="Turn off")).to_be_visible()
    with clicks(page, 1, "undo a change"):
        page.get_by_role("listitem").filter(has_text="Autostart").get_by_role("button", name="Undo").click()
        expect(page.get_by_role("button", name="Turn off")).to_have_count(0)
    home = spec("daily")["node"]
    with clicks(page, 2, "migrate a running system"):
        page.get_by_role("link", name="Move", exact=True).click()
        page.get_by_role("button", name="Move to").click()
        expect(page.get_by_text("completed")).to_be_visible(timeout=BOOT_MS)
    assert spec("daily")["node"] != home
    # The new node does not have the earlier output.
    page.reload()
    expect(page.get_by_text("No output since daily was moved")).to_be_visible()
    page.get_by_role("button", name="Send Enter").click()
    expect(page.get_by_text("No output since daily was moved")).to_have_count(0)
    with clicks(page, 2, "take a snapshot"):
        page.get_by_role("button", name="Snapshot", exact=True).click()
        dialog.get_by_role("button", name="Take snapshot").click()
        expect(dialog).to_have_count(0)
    with clicks(page, 2, "revert to a snapshot"):
        page.get_by_role("button", name="Revert").click()
        dialog.get_by_role("button", name="Stop, revert and start").click()
        expect(dialog).to_have_count(0, timeout=BOOT_MS)
    expect(page.get_by_role("heading", name="Running")).to_be_visible(timeout=BOOT_MS)


def simulation(page):
    """The effects of a node's failure, on the overview and on the page of the nodes."""
    home = spec("daily")["node"]
    at(page, f"/?lose={home}")
    expect(page.get_by_role("region", name=f"If {home} fails")).to_contain_text("daily")
    at(page, "/nodes?show=lose any")
    expect(page.get_by_role("listitem").filter(has_text=f"Lose {home}")).to_contain_text("down until the node is back")


def screen(page):
    """Keys and a password for the login on the screen."""
    at(page, "/systems/daily?console=screen")
    page.evaluate("navigator.clipboard.writeText('pass-word')")
    keys = page.get_by_role("button", name="Ctrl+Alt+Del")
    expect(keys).to_be_enabled()
    with clicks(page, 2, "send Ctrl+Alt+Del and paste a password into the screen"):
        page.get_by_role("button", name="Paste").click()
        expect(page.get_by_text("Typed 9 of 9").or_(page.locator(".mantine-Modal-content"))).to_have_count(0)
        keys.click()
    desktop = page.viewport_size
    page.set_viewport_size({"width": 390, "height": 844})
    at(page, "/systems/daily/console?console=screen")
    text, control = page.get_by_label("Text to type or paste"), page.get_by_role("button", name="Ctrl", exact=True)
    for part in page.locator(".tty-box canvas"), keys, control, text:
        expect(part).to_be_in_viewport(ratio=0.99)
    control.click()
    expect(control).to_have_attribute("aria-pressed", "true")
    page.get_by_role("button", name="Esc").click()
    expect(control).to_have_attribute("aria-pressed", "false")
    text.fill("word")
    page.get_by_role("button", name="Type", exact=True).click()
    expect(text).to_have_value("")
    page.set_viewport_size(desktop)


def objects(page):
    """A network and an image."""
    dialog = page.locator(".mantine-Modal-content")
    at(page, "/network")
    with clicks(page, 3, "create a network and attach a system"):
        page.get_by_role("button", name="New network").click()
        dialog.get_by_label("Name").fill("daily-lan")
        dialog.get_by_role("button", name="Create").click()
        page.get_by_label("System", exact=True).select_option("daily")
        page.get_by_role("button", name="Attach system").click()
        expect(page.get_by_label("Details").get_by_role("link", name="daily", exact=True)).to_be_visible()
    at(page, "/storage")
    with clicks(page, 3, "upload an image"), tempfile.TemporaryDirectory() as folder:
        disk = pathlib.Path(folder) / "daily.img"
        disk.write_bytes(DISK)
        page.get_by_role("button", name="Import").click()
        dialog.get_by_label("Image", exact=True).select_option("From a file of this computer")
        with page.expect_file_chooser() as chooser:
            dialog.get_by_label("File").click()
        chooser.value.set_files(disk)
        dialog.get_by_role("button", name="Upload", exact=True).click()
        expect(dialog).to_have_count(0)


def care(page):
    """A log, a key, and a problem."""
    dialog, sidebar = page.locator(".mantine-Modal-content"), page.get_by_label("Cluster", exact=True)
    at(page, "/")
    with clicks(page, 3, "read the log of a daemon"):
        sidebar.get_by_role("link", name="n1").click()
        page.get_by_text("Services of ACP").click()
        page.get_by_role("link", name="ready storage", exact=True).click()
        expect(page.get_by_label("Log", exact=True)).to_contain_text("pool ready")
    at(page, "/access")
    with clicks(page, 2, "create an API key"):
        page.get_by_role("button", name="Create key").click()
        dialog.get_by_label("Name").fill("daily")
        dialog.get_by_role("button", name="Create key").click()
        expect(page.get_by_text("acpk.")).to_be_visible()
    run("service", "stop", "telemetry")
    at(page, "/")
    with clicks(page, 2, "find out why the cluster has a problem, and fix it"):
        trouble = page.get_by_role("region", name="Health").get_by_role("listitem").filter(has_text="telemetry")
        trouble.get_by_role("button").last.click()
        expect(trouble).to_have_count(0)


def phone(page):
    """What somebody on call does."""
    at(page, "/systems")
    with clicks(page, 3, "restart a system on a phone"):
        page.get_by_role("link", name="daily", exact=True).click()
        page.get_by_role("button", name="Restart", exact=True).click()
        page.locator(".mantine-Modal-content").get_by_role("button", name="Restart").click()
        expect(page.locator(".mantine-Modal-content")).to_have_count(0)
    expect(page.get_by_role("heading", name="Running")).to_be_visible(timeout=BOOT_MS)


with browsers(node["net"]) as (chromium,):
    with Tab(chromium, run=node["run"], viewport={"width": 1440, "height": 900}, permissions=["clipboard-read", "clipboard-write"]) as page:
        life_of_a_system(page)
        simulation(page)
        screen(page)
        objects(page)
        care(page)
    with Tab(chromium, run=node["run"], viewport={"width": 390, "height": 844}) as page:
        phone(page)

for words in (["system", "delete", "--purge", "daily", "--force"], ["network", "delete", "daily-lan"], ["image", "delete", "daily"], ["key", "revoke", "daily"]):
    run("--yes", *words)
