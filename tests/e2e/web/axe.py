"""Opens every page with its dialogs, menus and forms, in both themes: axe reports no problem, nothing is wider than its window, and no script fails."""

import contextlib
import json
import os
import tempfile

from axe_playwright_python.sync_playwright import Axe
from ova import choose, ova
from tab import Tab, acpctl, browsers, expect, lab

PAGES = ["/", "/systems", "/systems?show=web", "/systems/new", "/systems/web", "/nodes", "/nodes/n1", "/nodes/n1/park", "/nodes/n1/services/hub"]
PAGES += ["/nodes/n1/pipelines", "/storage", "/storage/default", "/network", "/network/default", "/network?pair=n1,n2", "/events", "/events?at=5", "/jobs", "/sources", "/changes", "/access"]
PAGES += ["/alarms", "/storage/default?show=n1", "/nodes?show=lose any", "/systems/web/move", "/systems/web?why=yes", "/systems/web/snapshots", "/systems/web?console=screen"]
PAGES += ["/systems?group=flat&sort=-cpu", "/systems?group=tag", "/systems?view=screens", "/systems?view=screens&wall=yes", "/systems/web/console", "/?lose=n1", "/protection", "/protection?show=web"]
PAGES += ["/systems/web/snapshots?show=axe", "/applications", "/trash", "/account", "/device", "/objects/zone", "/objects/network?show=default", "/objects"]
WIDTHS = [390, 768, 1440, 2560]
# Axe takes seconds per page, so it only checks the widths of a phone and of a desktop. There, everything is opened as well.
LOOKED_AT = (390, 1440)
# The themes only differ in their colours.
RULES = {"dark": {"resultTypes": ["violations"]}, "light": {"resultTypes": ["violations"], "runOnly": ["color-contrast"]}}
DIALOG, MENU = ".mantine-Modal-content", ".mantine-Menu-dropdown"
# What opens something: a dialog, a menu, or a form in the page.
OPENERS = "button[aria-haspopup]:visible:enabled, button[aria-expanded=false]:visible:enabled"
# Time until a node that is cut off counts as not online.
OFFLINE_MS = 120_000
node = json.loads(os.environ["TEST_NODES"])["n1"]
found = []


class Look:
    """Looks at one page after the other, in one theme and width."""

    def __init__(self, page, theme, width):
        self.page, self.theme, self.width = page, theme, width
        self.seen = set()

    def check(self, where, part=None):
        """Notes what is wrong with the page, or with a part that lies over it."""
        where = f"{where}, {self.theme}, {self.width}"
        if self.page.evaluate("document.documentElement.scrollWidth > innerWidth"):
            found.append(f"{where}: wider than the window")
        for one in Axe().run(self.page, context=part, options=RULES[self.theme]).response["violations"]:
            found.extend(f"{where}: {one['id']}: {place['html'][:160]} {place['failureSummary'][:200]}" for place in one["nodes"][:3])

    def open_all(self, path):
        """Opens what the buttons of the page open, each kind once in all pages. What lies under a dialog cannot be pressed."""
        # The tests of components open the forty dialogs of that page.
        if self.page.locator(DIALOG).count() or path == "/objects":
            return
        names = set(self.names())
        for name, kind in sorted(names - self.seen, key=str):
            self.seen.add((name, kind))
            self.open(f"{path}, {name}", kind, lambda name=name, kind=kind: self.button(name, kind))

    def openers(self):
        """The buttons that can be pressed. On a phone, a panel covers the page."""
        panel = self.page.locator("aside.panel")
        return (panel if self.width == LOOKED_AT[0] and panel.count() else self.page).locator(OPENERS)

    def names(self):
        """The label and the kind of each of these buttons. They are read in one step, because buttons come and go."""
        read = "all => all.map(one => [one.getAttribute('aria-label') || one.innerText.trim(), one.getAttribute('aria-haspopup')])"
        # "Add node" adds a step to the script.
        return [(name.split(" as a script")[0], kind) for name, kind in self.openers().evaluate_all(read)]

    def button(self, name, kind):
        """The first button of this name, which a list may have moved since."""
        return self.openers().nth(self.names().index((name, kind)))

    def open(self, where, kind, button):
        """Opens one thing, looks at it, and closes it."""
        button().click()
        over = {"dialog": DIALOG, "menu": MENU}.get(kind)
        if over:
            expect(self.page.locator(over).first).to_be_visible()
        self.check(where, over)
        items = self.page.locator(f"{MENU} [aria-haspopup=dialog]:not([data-disabled])").all_inner_texts() if kind == "menu" else []
        self.close(over)
        for item in items:
            button().click()
            self.page.locator(MENU).get_by_role("menuitem", name=item, exact=True).click()
            expect(self.page.locator(DIALOG).first).to_be_visible()
            self.check(f"{where}, {item}", DIALOG)
            self.close(DIALOG)

    def close(self, over):
        """Closes a dialog or menu by its key, a form by its button, and the rest by what has opened it."""
        cancel = self.page.locator("main").get_by_role("button", name="Cancel", exact=True)
        opener = self.page.locator("button[aria-expanded=true]:not([aria-haspopup]):visible")
        if over:
            self.page.keyboard.press("Escape")
            expect(self.page.locator(over)).to_have_count(0)
        elif cancel.count():
            cancel.first.click()
        elif opener.count():
            opener.first.click()


def run(*words):
    """Runs a command on the first node."""
    return acpctl("--yes", *words, run=node["run"])


@contextlib.contextmanager
def protection():
    """Creates the objects that the dialogs about protection need: a snapshot, a backup, a replica, a system without a schedule, and a deleted one."""
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o777)
        run("repository", "create", "axe", "--location", folder)
        run("snapshot", "create", "web", "axe")
        run("backup", "create", "axe/web")
        run("schedule", "create", "axe", "--systems", "tag=axe", "--backup", "axe")
        run("system", "create", "axe", "--image", "demo", "--on", "n3", "--memory", "64MiB")
        run("replica", "sync", "n1/axe")
        run("system", "create", "deleted", "--image", "demo")
        run("delete", "deleted")
        yield
        for words in (["trash", "purge", "deleted"], ["replica", "delete", "n1/axe"], ["system", "delete", "--purge", "axe"], ["schedule", "delete", "axe"], ["snapshot", "delete", "web/axe"], ["repository", "delete", "axe"]):
            run(*words)


def replicas(page, looks):
    """Opens what only a system with a replica has. Promote needs a node that is not online."""
    page.goto(page.evaluate("location.origin") + "/systems/axe")
    row = page.locator("dt:text-is('Replica') + dd")
    expect(row.get_by_role("button", name="Sync now")).to_be_visible()
    for width, look in looks.items():
        page.set_viewport_size({"width": width, "height": 900})
        look.open("replica, More", "menu", lambda: row.get_by_role("button", name="More"))
    lab("cut", "n1,n2|n3")
    promote = row.get_by_role("button", name="Promote")
    expect(promote).to_be_enabled(timeout=OFFLINE_MS)
    for width, look in looks.items():
        page.set_viewport_size({"width": width, "height": 900})
        look.open("replica, Promote", "dialog", lambda: promote)
    lab("heal")
    expect(row.get_by_role("button", name="Sync now")).to_be_enabled(timeout=OFFLINE_MS)


def import_dialog(page, looks):
    """Opens the import with a file, and with all its options."""
    page.goto(page.evaluate("location.origin") + "/systems?import=yes")
    with ova(2) as path:
        choose(page, path)
        expect(page.get_by_role("button", name="Upload and import")).to_be_enabled()
    page.locator(DIALOG).get_by_text("More:").click()
    for width, look in looks.items():
        page.set_viewport_size({"width": width, "height": 900})
        look.check("import", DIALOG)
    page.get_by_role("button", name="Cancel", exact=True).click()


with protection(), browsers(node["net"]) as (chromium,):
    for theme in RULES:
        with Tab(chromium, run=node["run"], color_scheme=theme, reduced_motion="reduce") as page:
            origin = page.evaluate("location.origin")
            looks = {width: Look(page, theme, width) for width in LOOKED_AT}
            for path in PAGES:
                page.set_viewport_size({"width": WIDTHS[-1], "height": 900})
                page.goto(origin + path)
                expect(page.get_by_label("Loading")).to_have_count(0)
                for width in WIDTHS:
                    page.set_viewport_size({"width": width, "height": 900})
                    if width in looks:
                        looks[width].check(path)
                        looks[width].open_all(path)
                    elif page.evaluate("document.documentElement.scrollWidth > innerWidth"):
                        found.append(f"{path}, {theme}, {width}: wider than the window")
            # The dialogs of the new objects must not be missed because a page was slow.
            for look in looks.values():
                assert {("Files", "dialog"), ("Schedule backups", "dialog"), ("Delete permanently", "dialog")} <= look.seen, look.seen
            import_dialog(page, looks)
            replicas(page, looks)
assert not found, f"{len(found)} findings:\n" + "\n".join(found[:60])
