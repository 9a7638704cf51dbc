"""Parts that the journeys in a browser share."""

import os
import pathlib
import subprocess
import time

from axe_playwright_python.sync_playwright import Axe
from tab import expect, sign_in

LIMIT_S = int(os.environ.get("LIMIT_S", 600))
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


def enter(page):
    """Signs in on the node that serves the page."""
    sign_in(page, pathlib.Path("browser.key").read_text().strip())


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
