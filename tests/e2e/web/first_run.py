"""From a node with nothing on it to a system that runs: its console, a change and its undo, a disk that is detached and attached again, a bulk
action under a filter, and a description that wants to be a script."""

import json
import subprocess
import tempfile

from tab import Tab, acpctl, browsers, expect

MIB = 1024 * 1024
# Notes whatever the page says for a moment only.
LISTEN = """() => {
  window.taken = 0;
  new MutationObserver(() => (window.taken += document.body.textContent.includes("web exists already"))).observe(document.body, { subtree: true, childList: true, characterData: true });
}"""
# Holds back the answer to the next creation of a system until `release` is called.
HOLD_ANSWER = """() => {
  const { send } = WebSocket.prototype;
  const released = new Promise((done) => (window.release = done));
  WebSocket.prototype.send = function (text) {
    if (text.includes?.('"method":"POST","path":"/v1/systems"')) {
      const [{ id }, take] = [JSON.parse(text), this.onmessage];
      this.onmessage = (event) => (typeof event.data === "string" && JSON.parse(event.data).id === id ? released.then(() => take(event)) : take(event));
      WebSocket.prototype.send = send;
    }
    send.call(this, text);
  };
}"""
NOTE = "<script>document.title='mine'</script><img src=x onerror=alert(1)>"
BOOT_MS = 180_000


def spec():
    """What is declared by now."""
    return json.loads(acpctl("-o", "json", "system", "show", "web"))["spec"]


with browsers() as (chromium,), Tab(chromium) as page:
    dialog, search = page.locator(".mantine-Modal-content"), page.get_by_role("combobox", name="Find or do anything")
    sidebar = page.get_by_label("Cluster", exact=True)
    page.keyboard.press("Control+k")
    expect(search).to_be_focused()
    page.keyboard.press("Escape")
    expect(search).to_have_count(0)

    # The first system keeps the suggested name, and appears in the list before the answer to its creation arrives.
    page.get_by_role("link", name="Create system").click()
    expect(page.get_by_label("Name", exact=True)).to_have_value("first")
    page.evaluate(HOLD_ANSWER)
    page.get_by_role("button", name="Create and start").click()
    expect(sidebar.get_by_role("link", name="Systems")).to_contain_text("1")
    page.evaluate("window.release()")
    expect(page.get_by_role("heading", name="Running")).to_be_visible()
    sidebar.get_by_role("link", name="Overview").click()
    acpctl("--yes", "system", "delete", "--purge", "first", "--force")

    # Every image is offered.
    with tempfile.NamedTemporaryFile(suffix=".qcow2") as file:
        subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", file.name, "1M"], check=True)
        for number in range(1, 10):
            acpctl("image", "import", f"more-{number}", file.name)
    page.get_by_role("link", name="Create system").click()
    expect(dialog.get_by_title("more-9", exact=True)).to_be_attached()
    page.get_by_label("Search images").fill("more-9")
    expect(dialog.get_by_role("group", name="Image").locator("b")).to_have_text(["more-9"])
    page.get_by_label("Search images").fill("trixie")
    dialog.get_by_title("Debian 13, trixie").click()
    expect(dialog).to_contain_text("--image debian-13 --password-file FILE --network default")
    page.get_by_label("Search images").fill("demo")
    dialog.get_by_title("demo", exact=True).click()
    expect(dialog.get_by_label("Memory", exact=True)).to_have_value("256 MiB")
    page.get_by_label("Name", exact=True).fill("web")
    page.evaluate(LISTEN)
    page.get_by_role("button", name="Create and start").click()
    expect(page.get_by_role("heading", name="Running")).to_be_visible()
    assert not page.evaluate("window.taken"), "the page took its own system for another one of the same name"

    # While the guest boots, a disk comes, goes, and comes back with the same volume.
    acpctl("system", "create", "other", "--image", "demo", "--memory", "64MiB")
    acpctl("pool", "create", "bulk", "--source", "/nowhere", "--no-wait")
    page.get_by_role("button", name="Add disk").click()
    expect(page.get_by_label("Pool").locator("option", has_text="bulk (")).to_be_disabled()
    expect(page.get_by_label("Pool")).to_have_value("default")
    page.get_by_label("Size").fill("64 MiB")
    page.get_by_role("button", name="Save").click()
    detach = page.get_by_role("button", name="Detach disk data")
    detach.click()
    expect(dialog).to_contain_text("The volume default/web-data is kept")
    dialog.get_by_role("button", name="Detach disk data").click()
    expect(detach).to_have_count(0)
    assert list(spec()["disks"]) == ["root"]
    expect(page.get_by_role("button", name="Detach disk root")).to_have_count(0)
    page.get_by_role("button", name="Add disk").click()
    page.get_by_label("Volume").select_option("default/web-data")
    page.get_by_role("button", name="Save").click()
    expect(detach).to_be_visible()
    assert spec()["disks"]["data"]["volume"] == "web-data"

    console = page.locator(".xterm-rows")
    expect(console).to_contain_text("Welcome to ACP: web is up", timeout=BOOT_MS)
    page.locator(".xterm").click()
    page.keyboard.type("echo it-is-$((40+2))\n")
    expect(console).to_contain_text("it-is-42")

    page.get_by_role("button", name="Edit CPU and memory").click()
    page.get_by_label("Memory", exact=True).fill("512 MiB")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("Pending restart: memory")).to_be_visible()
    assert spec()["memory_bytes"] == 512 * MIB
    page.get_by_role("listitem").filter(has_text="memory_bytes 256MiB -> 512MiB").get_by_role("button", name="Undo").click()
    expect(page.get_by_text("Pending restart: memory")).to_have_count(0)
    assert spec()["memory_bytes"] == 256 * MIB

    # A running system goes back to a snapshot with one button.
    acpctl("snapshot", "create", "web", "early")
    page.locator("li", has_text="early").get_by_role("button", name="Revert").click()
    dialog.get_by_role("button", name="Stop, revert and start").click()
    expect(dialog).to_have_count(0)
    expect(page.get_by_text("before-revert", exact=True)).to_be_visible()
    expect(page.get_by_role("heading", name="Running")).to_be_visible()

    sidebar.get_by_role("link", name="Overview").click()
    page.get_by_role("link", name="all jobs").click()
    expect(page).to_have_title("Jobs · ACP")

    # What the filter hides is not touched.
    sidebar.get_by_role("link", name="Systems").click()
    page.get_by_label("Select all").check()
    page.get_by_label("Filter").fill("oth")
    bulk = page.get_by_role("region", name="Selected systems")
    expect(bulk).to_contain_text("1 selected")
    bulk.get_by_role("button", name="Start").click()
    expect(dialog.get_by_role("listitem")).to_have_text(["other n1"])
    dialog.get_by_role("button", name="Start 1 system").click()
    expect(bulk).to_contain_text("1 system done")
    acpctl("--yes", "system", "delete", "--purge", "other", "--force")

    sidebar.get_by_role("link", name="n1").last.click()
    page.get_by_role("button", name="Edit description").click()
    page.get_by_role("textbox", name="Description").fill(NOTE)
    page.keyboard.press("Enter")
    expect(page.get_by_text(NOTE)).to_be_visible()
    page.get_by_role("button", name="+ tag").click()
    page.get_by_role("textbox", name="New tag").fill("rack=12")
    page.keyboard.press("Enter")
    expect(page.get_by_text("rack=12")).to_be_visible()
    expect(page).to_have_title("n1 · ACP")
