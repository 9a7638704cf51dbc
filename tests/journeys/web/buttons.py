"""The browser's part of `web-buttons`."""

import os
import pathlib
import re

from journey import REGISTRY, accept, button, create_project, create_vms, deploy, go, invite, lab, look_at, make_cluster, step, url, window
from playwright.sync_api import Error
from tab import browsers, expect

AREAS = ["", "systems", "applications", "nodes", "storage", "network", "protection", "events", "alarms", "access", "jobs"]
MEMBER_AREAS = [area for area in AREAS if area not in ("", "nodes", "access")]
OWN = ["systems/lab-1.team", "systems/blog-web.team", "applications/blog.team"]
OTHERS = ["systems/erp-1", "systems/shop-web", "systems/shop-worker", "systems/far-1", "applications/shop", "nodes/n1", "nodes/n3", "storage/default",
          "network/default"]
SHOP = f"""name: shop
services:
  web: {{image: "{REGISTRY}/nginx:1", deploy: {{replicas: 9}}}}
  worker: {{image: "{REGISTRY}/nginx:1", command: [sh, -c, "sleep 20; exit 3"], restart: always}}
  cache: {{image: "{REGISTRY}/nginx:1", command: [sh, -c, "sleep 20; tail /dev/zero"], restart: always, mem_limit: 32m}}
"""
BUTTONS = ":is(button, [role=menuitem]):visible:not(:disabled, [aria-disabled=true])"
# They take the page away.
LEAVING = re.compile("^(Full screen|Sign out|Hide)$")


def build_site(page, dialog):
    """The faults: a program that exits, one without memory, a repository and a webhook that do not answer, and a dead node."""
    deploy(page, SHOP)
    create_vms(page, "erp", 4, "n2")
    create_vms(page, "far", 2, "n3")
    create_project(page, "team")
    create_vms(page, "lab", 2, "n1")
    deploy(page, f"name: blog\nservices: {{web: {{image: '{REGISTRY}/nginx:1'}}}}")
    page.get_by_label("Shown project").select_option("")
    go(page, "Overview")
    button(page, "Set up backups").click()
    dialog.get_by_role("tab", name="Directory").click()
    dialog.get_by_label("Path").fill("/var/missing/backup")
    button(dialog, "Save and back up now").click()
    expect(dialog.get_by_text("Saved, but not applied on")).to_have_count(3)
    page.keyboard.press("Escape")
    button(page, "Add notification").click()
    dialog.get_by_role("tab", name="Webhook").click()
    dialog.get_by_label("URL").fill("http://198.18.8.1:9/")
    button(dialog, "Save").click()
    expect(dialog).to_have_count(0)
    lab("kill", "n3")
    faults = page.get_by_role("region", name="Health")
    for name in ("n3", "shop-cache", "shop-worker", "backup", "webhook"):
        expect(faults).to_contain_text(name)
    expect(faults).not_to_contain_text("acpctl")
    look_at(page, "faults")
    page.set_viewport_size({"width": 390, "height": 844})
    look_at(page, "faults-phone")
    page.set_viewport_size({"width": 1440, "height": 900})


def settle(page):
    """Waits until the page has drawn the answers to its calls."""
    frames = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"
    page.evaluate(frames)
    page.wait_for_function("() => !open_calls.size")
    page.evaluate(frames)


def labels_of(within):
    """The different labels of the enabled buttons."""
    found = within.locator(BUTTONS).evaluate_all("all => all.map((one) => one.ariaLabel ?? one.innerText.trim())")
    return [label for label in dict.fromkeys(found) if label and not LEAVING.match(label)]


def press(within, label):
    """Returns whether the button was still there."""
    find = "(all, label) => all.findIndex((one) => (one.ariaLabel ?? one.innerText.trim()) === label)"
    index = within.locator(BUTTONS).evaluate_all(find, label)
    try:
        return index >= 0 and within.locator(BUTTONS).nth(index).click(timeout=3000) is None
    except Error:
        return False


def show(page, path):
    """Shows a page without dialogs and menus."""
    for _ in range(3):
        if page.locator("[role=dialog]:visible, [role=menu]:visible").count():
            page.keyboard.press("Escape")
            settle(page)
    if page.url != url("n1") + path or page.get_by_role("dialog").count():
        page.goto(url("n1") + path)
        expect(page.get_by_text("Live", exact=True).first).to_be_attached()
        settle(page)


def press_all(page, paths):
    """Returns the refusals. A dialog that has no fields is confirmed; one with fields needs input, and shows its obstacles."""
    page.add_init_script(path=pathlib.Path(__file__).with_name("only_plans.js"))
    page.goto(url("n1"))
    main, menu, dialog = page.get_by_role("main"), page.get_by_role("menu"), page.get_by_role("dialog")
    refused, count = [], 0
    for path in paths:
        show(page, path)
        todo = [[label] for label in labels_of(main)]
        for labels in todo:
            show(page, path)
            # What the page has read by itself is no result of a button.
            page.evaluate("refusals.splice(0)")
            if not press(main, labels[0]) or not all(settle(page) or press(menu, label) for label in labels[1:]):
                continue
            count += 1
            settle(page)
            if len(labels) == 1 and menu.count():
                todo += [[labels[0], label] for label in labels_of(menu)]
            elif dialog.count() == 1 and not dialog.locator("input, textarea, select, [role=alert]").count():
                dialog.locator("button:is(.pri, .danger):enabled").evaluate_all("all => all[0]?.click()")
                settle(page)
            refused += [f"/{path}: {', '.join(labels)}: {reason}" for reason in page.evaluate("refusals.splice(0)")]
    print(f"{count} buttons on {len(paths)} pages", *refused, sep="\n")
    assert count > len(paths)
    return refused


if __name__ == "__main__":
    with browsers(os.environ["CLIENT"]) as [browser], window(browser) as first:
        step("A site of 20 systems with five faults")
        make_cluster(browser, first, "n1", ["n2", "n3"])
        build_site(first, first.get_by_role("dialog"))
        users = [("member", invite(first, "anna", "write", "team"), MEMBER_AREAS + OWN), ("reader", invite(first, "ben", "read"), AREAS + OWN + OTHERS)]
        step("The admin")
        refusals = press_all(first, AREAS + OWN + OTHERS)
        first.goto("about:blank")
        for role, link, pages in users:
            step(f"The {role}")
            with window(browser) as other:
                accept(other, link)
                refusals += press_all(other, pages)
        assert not refusals
