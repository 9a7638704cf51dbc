"""A browser's tabs on nodes. An error in a page fails the flow."""

import contextlib
import json
import os
import pathlib
import subprocess
import tempfile

from playwright.sync_api import expect, sync_playwright

# Debian's: Playwright's own is not installed.
CHROMIUM = "/usr/bin/chromium"
# Tests run beside builds.
expect.set_options(timeout=60_000)
# Messages in the browser's console if a server is not available or refuses a request. The page must show its own error message.
REFUSED = ("Failed to load resource", "WebSocket connection to")


def acpctl(*words, run=None):
    """What the command prints, which has to succeed."""
    environment = os.environ | ({"ACP_RUN_DIR": run} if run else {})
    done = subprocess.run(["acpctl", *words], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"acpctl {' '.join(words)}: {done.stdout}{done.stderr}"
    return done.stdout


def lab(*words):
    """Has something done to the lab, like `cut n1|n2`: whoever plays this flow reads it and answers."""
    print(">", *words, flush=True)
    input()


@contextlib.contextmanager
def browsers(*networks, options=()):
    """A browser in each of these network namespaces; without any, one where this runs."""
    with sync_playwright() as playwright, tempfile.TemporaryDirectory() as folder:
        started = []
        for network in networks or [None]:
            program = pathlib.Path(CHROMIUM)
            if network:
                program = pathlib.Path(folder) / pathlib.Path(network).name
                program.write_text(f'#!/bin/sh\nexec nsenter --net={network} {CHROMIUM} "$@"\n')
                program.chmod(0o755)
            # Root has no sandbox.
            started.append(playwright.chromium.launch(executable_path=program, args=["--no-sandbox", *options]))
        yield started
        for browser in started:
            browser.close()


class Tab:
    """A tab with a session of its own, whose page has said no error when it is left."""

    def __init__(self, browser, key=None, run=None, url="https://localhost:9943/", ignore_https_errors=True, **looks):
        self.context = browser.new_context(ignore_https_errors=ignore_https_errors, **looks)
        self.context.set_default_timeout(60_000)
        self.page = self.context.new_page()
        self.key, self.run, self.url, self.errors = key, run, url, []
        self.page.on("console", lambda said: said.type == "error" and not said.text.startswith(REFUSED) and self.errors.append(said.text))
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))

    def __enter__(self):
        """Signs in with the key, else by the link that `acpctl web` prints."""
        if self.key:
            self.page.goto(self.url)
            sign_in(self.page, self.key)
        else:
            self.page.goto(json.loads(acpctl("-o", "json", "web", run=self.run))["url"])
        expect(self.page.get_by_text("Live", exact=True).first).to_be_attached()
        return self.page

    def __exit__(self, kind, error, trace):
        if error:
            kept = pathlib.Path(os.environ["TEST_KEPT"])
            kept.mkdir(parents=True, exist_ok=True)
            self.page.screenshot(path=kept / "page.png")
            print(f"the page is kept in {kept / 'page.png'}; its errors: {self.errors}")
        else:
            assert not self.errors, self.errors
        self.context.close()


@contextlib.contextmanager
def clicks(page, most, task):
    """Fails if a task takes more clicks than this. Typing, and choosing from a list, are none."""
    page.evaluate("""() => {
      window.clicks ??= (addEventListener("click", (event) => (window.clicks += event.isTrusted && event.detail > 0), true), 0);
      window.clicks = 0;
    }""")
    yield
    count = page.evaluate("window.clicks")
    print(f"{task}: {count} clicks", flush=True)
    assert count <= most, f"{task} takes {count} clicks and may take {most}"


def key_field(page, timeout=None):
    """Returns the field for an API key. If there are users, the form asks for a password first."""
    field = page.get_by_label("API key")
    expect(field.or_(page.get_by_label("Password", exact=True))).to_be_visible(timeout=timeout)
    if not field.count():
        page.get_by_role("button", name="Use an API key").click()
    return field


def sign_in(page, key):
    """Answers the question that is over the page."""
    key_field(page).fill(key)
    page.get_by_role("button", name="Sign in", exact=True).click()
    expect(page.get_by_label("API key")).to_have_count(0)


def new_key(name, scope):
    """The secret of a new key."""
    return json.loads(acpctl("-o", "json", "key", "create", name, "--scope", scope))["secret"]
