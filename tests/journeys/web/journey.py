"""Parts that the journeys in a browser share."""

import contextlib
import os
import pathlib
import re
import subprocess
import time

from axe_playwright_python.sync_playwright import Axe
from tab import clicks, expect

LIMIT_S = int(os.environ.get("LIMIT_S", 600))
ADMIN_PASSWORD = "correct horse battery"
REGISTRY = os.environ["REGISTRY"]
expect.set_options(timeout=LIMIT_S * 1000)


def step(text):
    """Prints a heading of the transcript."""
    print(f"\n## {text}")


def lab(*words):
    """Runs a command of the lab, and returns its output."""
    return subprocess.run([os.environ["XTASK"], "lab", "--dir", "lab", *words], check=True, text=True, stdout=subprocess.PIPE).stdout


def on(node, *words):
    """Runs a program on a node."""
    return lab("exec", node, "--", *words)


def eventually(look):
    """Returns the first result that is true. A program that fails counts as none."""
    deadline = time.monotonic() + LIMIT_S
    while time.monotonic() < deadline:
        try:
            if result := look():
                return result
        except subprocess.CalledProcessError:
            pass
        time.sleep(1)
    raise TimeoutError(f"no success within {LIMIT_S} s")


def client(*words, **variables):
    """Runs a program on the LAN."""
    command = ["nsenter", f"--net={os.environ['CLIENT']}", *words]
    return subprocess.run(command, env=os.environ | variables, check=True, text=True, stdout=subprocess.PIPE).stdout


def restic(kit, *words):
    """Runs restic with nothing but the kit."""
    return client("restic", "--no-cache", "--no-lock", "--repo", kit["location"], *words, RESTIC_PASSWORD=kit["key"])


def url(node):
    """The address of a node's web interface."""
    return f"https://198.18.8.1{node[1:]}:9943/"


@contextlib.contextmanager
def window(browser, width=1440, height=900):
    """A page of a browser without cookies. An error in it fails the journey."""
    context = browser.new_context(ignore_https_errors=True, viewport={"width": width, "height": height}, permissions=["clipboard-read", "clipboard-write"])
    context.set_default_timeout(LIMIT_S * 1000)
    page, errors = context.new_page(), []
    page.on("pageerror", lambda error: errors.append(str(error)))
    try:
        yield page
    except BaseException:
        page.screenshot(path=f"{os.environ['TEST_KEPT']}/failure-{len(browser.contexts)}.png")
        raise
    assert not errors, errors
    context.close()


def enter(page, user="admin"):
    """Signs in on the node that serves the page."""
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name", exact=True).fill(user)
    dialog.get_by_label("Password", exact=True).fill(ADMIN_PASSWORD)
    button(dialog, "Sign in").click()
    expect(dialog).to_have_count(0)


def go(page, name):
    """Follows a link of the sidebar."""
    page.get_by_role("navigation", name="Pages").get_by_role("link", name=re.compile(f"^{name}")).click()


def create_admin(page, node, user="admin"):
    """Creates the first admin with the code that the console of the host shows."""
    page.goto(url(node))
    dialog, issue = page.get_by_role("dialog"), os.path.abspath(f"lab/{node}/state/auth/setup.issue")
    dialog.get_by_label("Setup code").fill("AAAA-AAAA-AAAA")
    dialog.get_by_label("Name", exact=True).fill(user)
    for label in ("Password", "Repeat password"):
        dialog.get_by_label(label, exact=True).fill(ADMIN_PASSWORD)
    button(dialog, "Create admin").click()
    expect(dialog.get_by_role("alert")).to_contain_text("setup code is wrong")
    look_at(page, "setup-code")
    assert on(node, "stat", "--format=%a", issue) == "600\n"
    dialog.get_by_label("Setup code").fill(on(node, "cat", issue).split()[-1].lower())
    button(dialog, "Create admin").click()
    expect(dialog).to_have_count(0)
    on(node, "test", "!", "-e", issue)


def copy_join_code(page):
    """Copies the code of the dialog, and returns it."""
    button(page.get_by_role("region", name="Join code"), "Copy").click()
    return page.evaluate("navigator.clipboard.readText()")


def join(browser, node, code, bad_codes):
    """W30: a bad code says what is wrong with it. The node's own admin gains nothing in the cluster."""
    with window(browser) as page:
        dialog = page.get_by_role("dialog")
        create_admin(page, node, "stranger")
        with clicks(page, 2, "join a cluster"):
            button(page, "Join a cluster").click()
            for bad, reason in bad_codes:
                dialog.get_by_label("Join code").fill(bad)
                expect(dialog).to_contain_text(re.compile(reason))
            dialog.get_by_label("Join code").fill(code)
            expect(dialog).to_contain_text("This node joins cluster site")
            look_at(page, "join")
            button(dialog, "Join").click()
        expect(page.get_by_role("heading", name="Joined")).to_be_visible()
        dialog.get_by_label("Name", exact=True).fill("stranger")
        dialog.get_by_label("Password", exact=True).fill(ADMIN_PASSWORD)
        button(dialog, "Sign in").click()
        expect(dialog.get_by_role("alert")).to_be_visible()


def make_cluster(browser, page, first, others):
    """Leaves the page on the overview of a cluster that trusts the registry."""
    dialog = page.get_by_role("dialog")
    create_admin(page, first)
    expect(page.get_by_role("link", name="Create system")).to_be_visible()
    look_at(page, "first-run")
    used = []
    for node in others:
        with clicks(page, 4, "create a cluster, or add a node"):
            go(page, "Nodes")
            button(page, "Add node").click()
            if not used:
                button(dialog, "Create cluster").click()
            code = copy_join_code(page)
        look_at(page, "add-node")
        join(browser, node, code, [(code[:-9], "is incomplete"), *used, (re.sub(":9932", ":9", code), "firewall")])
        used = [(code, "used|expired")]
        expect(dialog).to_contain_text(f"{node} has joined")
        page.keyboard.press("Escape")
    page.goto(f"{url(first)}objects/registry")
    button(page, "New registry").click()
    dialog.get_by_label("Name", exact=True).fill("site")
    dialog.get_by_label("Host", exact=True).fill(REGISTRY)
    dialog.get_by_label("CA certificate").fill(pathlib.Path("trust/ca.crt").read_text())
    button(dialog, "Create").click()
    expect(dialog).to_have_count(0)
    go(page, "Overview")


def deploy(page, compose):
    """Deploys an application on the node of the page."""
    dialog = page.get_by_role("dialog")
    button(page, "New application").click()
    dialog.get_by_role("tab", name="Compose file").click()
    dialog.get_by_label("compose.yaml").fill(compose)
    expect(dialog).to_contain_text("Create system")
    button(dialog, "Deploy").click()
    expect(dialog).to_have_count(0)


def create_vms(page, name, count, node=None):
    """Creates and starts small virtual machines without an operating system."""
    dialog = page.get_by_role("dialog")
    page.get_by_role("link", name="New VM").click()
    dialog.get_by_label("Search images").fill("empty")
    for label, value in {"Name": name, "Count": str(count), "CPUs": "1", "Memory": "64 MiB", "Disk": "8 MiB"}.items():
        dialog.get_by_label(label, exact=True).fill(value)
    dialog.get_by_label("Network", exact=True).select_option(index=dialog.get_by_label("Network", exact=True).locator("option").count() - 1)
    if node:
        dialog.get_by_label("Node", exact=True).select_option(node)
    button(dialog, "Create and start").click()
    expect(dialog).to_have_count(0)


def sql(hosts, query):
    """Asks PostgreSQL on the first of these hosts that answers."""
    return client("psql", f"host={hosts} user=postgres password=secret connect_timeout=5", "--tuples-only", "--command", query).strip()


def invite(page, name, role, project=None):
    """Returns the link with which the user sets a password."""
    dialog = page.get_by_role("dialog")
    with clicks(page, 4, "colleague"):
        go(page, "Access")
        button(page, "Add user").click()
        dialog.get_by_label("Name", exact=True).fill(name)
        if project:
            dialog.get_by_label("Project").select_option(project)
        dialog.get_by_label("Role").select_option(role)
        button(dialog, "Add").click()
        button(dialog, "Copy").click()
    page.keyboard.press("Escape")
    return page.evaluate("navigator.clipboard.readText()")


def accept(page, link):
    """Sets the password of an invited user."""
    page.goto(link)
    for label in ("New password", "Repeat new password"):
        page.get_by_label(label, exact=True).fill(ADMIN_PASSWORD)
    button(page, "Set password").click()
    expect(page.get_by_role("dialog")).to_have_count(0)


def create_project(page, name):
    """Creates a project, and shows only its objects."""
    dialog = page.get_by_role("dialog")
    page.goto(f"{url('n1')}projects")
    button(page, "New project").click()
    dialog.get_by_label("Name", exact=True).fill(name)
    button(dialog, "Create").click()
    page.get_by_label("Shown project").select_option(name)


def download(page, within, name):
    """Presses a button, and returns the file that the browser saves."""
    with page.expect_download() as saving:
        button(within, name).click()
    return pathlib.Path(saving.value.path()).read_bytes()


def button(within, name):
    """The button with exactly this name."""
    return within.get_by_role("button", name=name, exact=True)


def look_at(page, name):
    """Saves the page in both themes. Fails if axe finds something, or if the page is wider than its window."""
    part = ".mantine-Modal-content" if page.get_by_role("dialog").count() else None
    for theme in ("dark", "light"):
        page.evaluate("theme => document.documentElement.dataset.mantineColorScheme = theme", theme)
        page.screenshot(path=f"{os.environ['TEST_KEPT']}/{name}-{theme}.png", animations="disabled")
        found = Axe().run(page, context=part).response["violations"]
        assert not found, [(one["id"], [place["html"] for place in one["nodes"]]) for one in found]
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), name
