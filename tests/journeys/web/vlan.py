"""The browser's part of `web-vlan`."""

import os

from journey import button, create_admin, go, look_at, window
from tab import browsers, clicks, expect

with browsers(os.environ["CLIENT"]) as [browser], window(browser) as page:
    dialog = page.get_by_role("dialog")
    create_admin(page, "n1")
    with clicks(page, 4, "VLAN"):
        go(page, "Network")
        button(page, "New network").click()
        dialog.get_by_role("tab", name="LAN", exact=True).click()
        dialog.get_by_label("Port", exact=True).fill("cable")
        dialog.get_by_label("VLAN", exact=True).fill("5000")
        expect(dialog.get_by_label("VLAN", exact=True)).to_have_attribute("aria-invalid", "true")
        dialog.get_by_label("VLAN", exact=True).fill("40")
        expect(dialog).to_contain_text("Checked: no errors")
        look_at(page, "vlan")
        button(dialog, "Create").click()
    expect(dialog).to_have_count(0)
    page.get_by_role("link", name="New VM").click()
    dialog.get_by_label("Upload a file").set_input_files(f"{os.environ['FIXTURES']}/nginx-image/nginx.tar")
    expect(dialog.get_by_text("Container from nginx")).to_be_visible()
    dialog.get_by_label("Network", exact=True).select_option("vlan40")
    button(dialog, "Create and start").click()
    expect(dialog).to_have_count(0)
