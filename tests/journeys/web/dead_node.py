"""The browser's part of `web-dead-node`."""

import json
import os
import pathlib
import re
import subprocess
import time

from journey import button, enter, eventually, lab, look_at, on, step
from tab import Tab, browsers, clicks, expect

SYSTEMS = ["db", "erp", "git", "files"]


def rows(hosts):
    """A checksum of the table."""
    query = "select count(*), md5(string_agg(id::text, '' order by id)) from rows"
    return on("n3", "psql", f"host={hosts} user=postgres connect_timeout=5", "--tuples-only", "--command", query)


def mails(pattern):
    """The mails that contain a pattern."""
    return [text for file in pathlib.Path("mail/new").iterdir() if re.search(pattern, text := file.read_text())]


def restic(kit, *words):
    """Runs restic with nothing but the kit."""
    command = ["restic", "--no-cache", "--no-lock", "--repo", kit["location"], *words]
    return subprocess.run(command, env=os.environ | {"RESTIC_PASSWORD": kit["key"]}, check=True, text=True, stdout=subprocess.PIPE).stdout


def set_up_backups(page):
    """Job 4."""
    dialog = page.get_by_role("dialog")
    button(page, "Set up backups").click()
    dialog.get_by_role("tab", name="Directory").click()
    dialog.get_by_label("Path").fill("/srv/mistyped/backup")
    button(dialog, "Save and back up now").click()
    expect(dialog.get_by_text("Saved, but not applied on")).to_have_count(3)
    button(dialog, "Change settings").click()
    dialog.get_by_label("Path").fill(os.environ["BACKUPS"])
    expect(dialog.get_by_text(f"backups in {os.environ['BACKUPS']}")).to_be_visible()
    look_at(page, "backups")
    button(dialog, "Save and back up now").click()
    with page.expect_download(timeout=120_000) as download:
        button(dialog, "Download recovery kit").click(timeout=120_000)
    kit = json.loads(pathlib.Path(download.value.path()).read_text())
    dialog.get_by_text("Close", exact=True).click()
    eventually(lambda: all(f"backup/{name} " in on("n1", "acpctl", "backup", "list") for name in [*SYSTEMS, "image/postgres"]))
    print(restic(kit, "check", "--read-data"))


def add_notification(page):
    """The first half of job 12."""
    dialog = page.get_by_role("dialog")
    with clicks(page, 4, "notification, with a second test"):
        button(page, "Add notification").click()
        dialog.get_by_label("Send to").fill("ops@example.org, boss@example.org")
        dialog.get_by_label("Mail server").focus()
        dialog.get_by_label("Mail server").fill("10.200.1.3")
        button(dialog, "Send test").click()
        results = dialog.get_by_role("region", name="Test")
        expect(results).to_contain_text(re.compile("n1 .*554.*n2 Accepted.*n3 Accepted"))
        look_at(page, "notification")
        pathlib.Path("refused").write_text("")
        button(dialog, "Send test").click()
        expect(results).to_contain_text("n1 Accepted")
        assert mails("(?s)X-RcptTo: ops@example.org, boss@example.org.*node n1")
        button(dialog, "Save").click()
    expect(dialog).to_have_count(0)


with browsers(os.environ["TEST_NETWORK"]) as [browser]:
    tab = Tab(browser, url="https://10.200.1.2:9943/", key=pathlib.Path("browser.key").read_text().strip(), viewport={"width": 390, "height": 844})
    with tab as page:
        before = rows("10.200.1.2")
        step("Set up backups, first with a mistyped path")
        set_up_backups(page)
        step("Add a notification. The test shows that n1 cannot send it")
        add_notification(page)
        look_at(page, "overview")

        step("n2 dies. Its page leads to the other nodes, and a mail arrives")
        lab("kill", "n2")
        killed = time.monotonic()
        expect(page.get_by_role("link", name="Open on n1")).to_be_visible()
        print(f"the link appears after {time.monotonic() - killed:.1f} s")
        page.get_by_role("link", name="Open on n1").click()
        enter(page)
        [mail, *_] = eventually(lambda: mails("ERROR node n2"))
        link = re.search(r"https://10\.200\.1\.[13]:9943/nodes/n2", mail).group()
        print(mail)

        step("Recover")
        with clicks(page, 3, "recovery"):
            page.get_by_role("link", name="Recover", exact=True).click()
            assert page.url.endswith(link.split(":9943")[1])
            expect(page.get_by_role("listitem", name="db")).to_contain_text(re.compile(r"Backup of .* \(backup\)"))
            expect(button(page, "Recover 4 systems")).to_be_disabled()
            look_at(page, "dead-node")
            page.set_viewport_size({"width": 1440, "height": 900})
            look_at(page, "dead-node-wide")
            page.set_viewport_size({"width": 390, "height": 844})
            page.get_by_label("n2 is switched off or disconnected").check()
            button(page, "Recover 4 systems").click()
        expect(page.get_by_role("heading", name="Recovering").or_(page.get_by_role("region", name="Result")).first).to_be_visible()
        page.reload()
        expect(page.get_by_role("region", name="Result").get_by_role("listitem")).to_have_count(len(SYSTEMS))
        assert eventually(lambda: rows("10.200.1.1,10.200.1.3")) == before

        step("n2 returns, and does not start its old database")
        lab("start", "n2")
        expect(page.get_by_role("heading", name=re.compile("^Online"))).to_be_visible()
        eventually(lambda: "superseded" in on("n2", "acpctl", "volume", "list"))
        assert "no response" in on("n3", "sh", "-c", "pg_isready --host 10.200.1.2 || :")
