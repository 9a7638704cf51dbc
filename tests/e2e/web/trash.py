"""A system is protected, deleted and brought back, also after another one has taken its name. A volume is purged."""

import json

from tab import Tab, acpctl, browsers, expect


def uid(name):
    """The ID of a system."""
    return json.loads(acpctl("-o", "json", "show", name))["uid"]


acpctl("run", "demo", "web", "--memory", "64MiB")
acpctl("volume", "create", "default/spare", "--size", "8MiB")
first = uid("web")

with browsers() as (chromium,), Tab(chromium) as page:
    dialog, sidebar, notice = page.locator(".mantine-Modal-content"), page.get_by_label("Cluster", exact=True), page.locator(".undo-notice")
    systems, entries = sidebar.get_by_role("link", name="Systems"), page.get_by_label("Deleted systems and volumes").get_by_role("listitem")
    more, delete = page.locator(".main-actions").get_by_role("button", name="More"), page.get_by_role("menuitem", name="Delete")

    def press(name, part=page):
        """Presses the button with exactly this name."""
        part.get_by_role("button", name=name, exact=True).click()

    def open_system(name):
        """Goes to the page of a system without loading it again, so that the watch stays the same."""
        systems.click()
        page.get_by_role("link", name=name, exact=True).click()

    def open_bin():
        """Goes to the recycle bin in the same way."""
        systems.click()
        page.get_by_role("link", name="Recycle bin", exact=True).click()

    open_system("web")
    press("Protect")
    expect(page.get_by_text("Protected against deletion")).to_be_visible()
    more.click()
    expect(delete).to_be_disabled()
    press("Unprotect")
    expect(page.get_by_text("Protected against deletion")).to_have_count(0)

    more.click()
    delete.click()
    expect(dialog).to_contain_text("to the recycle bin. You can undelete it for 7 days.")
    press("Delete", dialog)
    expect(page.get_by_role("heading", name="web was deleted.")).to_be_visible()
    press("Undo", notice)
    expect(page.get_by_role("heading", name="Stopped")).to_be_visible()
    expect(notice).to_have_count(0)
    assert uid("web") == first

    systems.click()
    page.get_by_label("Select all").check()
    bulk = page.get_by_role("region", name="Selected systems")
    press("Delete", bulk)
    expect(dialog).to_contain_text("The recycle bin keeps")
    press("Delete 1 system", dialog)
    press("Undo", bulk)
    expect(bulk).to_contain_text("Undelete: 1 system done")

    # A successor takes the name and the address.
    address = json.loads(acpctl("-o", "json", "show", "web"))["spec"]["nics"]["default"]["address"]
    acpctl("delete", "web")
    acpctl("system", "create", "web", "--image", "demo", "--memory", "64MiB", "--nic", f"default,address={address}")
    open_bin()
    press("Restore")
    expect(dialog).to_contain_text("another system is named web")
    expect(dialog.get_by_label("Name")).to_have_value("web-old")
    dialog.get_by_label("Use new addresses").check()
    press("Restore", dialog)
    expect(page.get_by_text("The recycle bin is empty.")).to_be_visible()
    expect(systems).to_have_text("Systems2")
    assert uid("web-old") == first

    # The purge of a system leaves its successor in the list.
    acpctl("delete", "web")
    acpctl("system", "rename", "web-old", "web")
    press("Delete permanently")
    expect(dialog).to_contain_text("This cannot be undone.")
    press("Delete permanently", dialog)
    expect(entries).to_have_count(0)
    open_system("web")
    expect(systems).to_have_text("Systems1")

    more.click()
    delete.click()
    dialog.get_by_label("Purge at once").check()
    dialog.get_by_label("Type web to confirm").fill("web")
    expect(dialog).to_contain_text("acpctl --yes system delete web --purge")
    press("Delete", dialog)
    expect(page.get_by_role("heading", name="web was deleted.")).to_be_visible()

    def delete_volume():
        """Opens the dialog that deletes the volume."""
        sidebar.get_by_role("link", name="Storage").click()
        page.get_by_role("link", name="default directory").first.click()
        press("More", page.locator("li", has_text="spare"))
        delete.click()

    delete_volume()
    expect(dialog).to_contain_text("Moves default/spare")
    press("Delete", dialog)
    press("Undo", notice)
    expect(notice).to_have_count(0)

    open_bin()
    press("Change retention")
    dialog.get_by_label("Days to keep").fill("0")
    press("Save", dialog)
    expect(page.get_by_text("The recycle bin is off")).to_be_visible()
    delete_volume()
    expect(dialog).to_contain_text("This cannot be undone.")
    dialog.get_by_label("Type default/spare to confirm").fill("default/spare")
    press("Delete", dialog)
    expect(page.locator("li", has_text="spare")).to_have_count(0)

acpctl("trash", "set", "--keep", "7d")
