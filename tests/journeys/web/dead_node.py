"""The browser's part of `web-dead-node`."""

import json
import os
import pathlib
import re
import time

from journey import (REGISTRY, button, client, create_vms, deploy, download, enter, eventually, go, lab, look_at, make_cluster, on, restic, sql, step,
                     window)
from tab import browsers, clicks, expect

SYSTEMS = ["shop-db", "erp-1", "erp-2", "erp-3"]
PHONE = {"width": 390, "height": 844}
COMPOSE = f"""name: shop
services:
  db:
    image: {REGISTRY}/postgres:1
    environment: {{POSTGRES_PASSWORD: secret}}
    ports: ["5432:5432"]
    volumes: ["./data:/var/lib/postgresql/data"]
"""


def mails(pattern):
    """The mails that contain a pattern."""
    return [text for file in pathlib.Path("mail/new").iterdir() if re.search(pattern, text := file.read_text())]


def set_up_backups(page):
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
    pathlib.Path("site.kit").write_bytes(kit := download(page, dialog, "Download recovery kit"))
    dialog.get_by_text("Close", exact=True).click()
    eventually(lambda: all(f"backup/{name} " in on("n1", "acpctl", "backup", "list") for name in SYSTEMS))
    eventually(lambda: "running" not in on("n2", "acpctl", "job", "list"))
    print(restic(json.loads(kit), "check", "--read-data"))


def add_notification(page):
    dialog = page.get_by_role("dialog")
    with clicks(page, 4, "notification, with a second test"):
        button(page, "Add notification").click()
        dialog.get_by_label("Send to").fill("ops@example.org, boss@example.org")
        dialog.get_by_label("Mail server").focus()
        dialog.get_by_label("Mail server").fill("198.18.8.1")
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


def lose_node(page):
    """The page of n2 leads to the other nodes, and a mail arrives."""
    lab("kill", "n2")
    killed = time.monotonic()
    expect(page.get_by_role("link", name="Open on n1")).to_be_visible()
    print(f"the link appears after {time.monotonic() - killed:.1f} s")
    page.get_by_role("link", name="Open on n1").click()
    enter(page)
    [mail, *_] = eventually(lambda: mails("ERROR node n2"))
    print(mail)
    assert re.search(r"https://198\.18\.8\.1[13]:9943/nodes/n2", mail)


def recover(page):
    with clicks(page, 3, "recovery"):
        page.get_by_role("link", name="Recover", exact=True).click()
        assert page.url.endswith("/nodes/n2")
        expect(page.get_by_role("listitem", name="shop-db")).to_contain_text(re.compile(r"Backup of .* \(backup\)"))
        expect(button(page, "Recover 4 systems")).to_be_disabled()
        look_at(page, "dead-node")
        page.set_viewport_size({"width": 1440, "height": 900})
        look_at(page, "dead-node-wide")
        page.set_viewport_size(PHONE)
        page.get_by_label("n2 is switched off or disconnected").check()
        button(page, "Recover 4 systems").click()
    expect(page.get_by_role("heading", name="Recovering").or_(page.get_by_role("region", name="Result")).first).to_be_visible()
    page.reload()
    expect(page.get_by_role("region", name="Result").get_by_role("listitem")).to_have_count(len(SYSTEMS))
    assert eventually(lambda: sql("198.18.8.11,198.18.8.13", "select count(*) from rows")) == "1000"


def extend_application(page):
    """Its compose file can be changed without the node on which it was deployed."""
    dialog, query = page.get_by_role("dialog"), "psql postgres://postgres:secret@db -c 'create table later ()'; sleep 1d"
    page.goto(page.url.replace("nodes/n2", "applications/shop"))
    button(page, "Edit").click()
    dialog.get_by_label("compose.yaml").fill(f'{COMPOSE}  client: {{image: "{REGISTRY}/postgres:1", command: [sh, -c, "{query}"], init: true}}')
    button(dialog, "Deploy").click()
    expect(dialog).to_have_count(0)
    eventually(lambda: sql("198.18.8.11,198.18.8.13", "select count(*) from later"))
    page.go_back()


if __name__ == "__main__":
    with browsers(os.environ["CLIENT"]) as [browser], window(browser) as first:
        step("Create a cluster on n2. It gets a database and three virtual machines")
        make_cluster(browser, first, "n2", ["n1", "n3"])
        deploy(first, COMPOSE)
        eventually(lambda: sql("198.18.8.12", "create table rows as select generate_series(1, 1000); checkpoint"))
        create_vms(first, "erp", 3, "n2")
        go(first, "Overview")
        first.set_viewport_size(PHONE)
        step("Set up backups, first with a mistyped path")
        set_up_backups(first)
        step("Add a notification. The test shows that n1 cannot send it")
        add_notification(first)
        look_at(first, "overview")
        step("n2 dies")
        lose_node(first)
        step("Recover")
        recover(first)
        step("The application gets a second container, which reaches the database")
        extend_application(first)
        step("n2 returns, and does not start its old database")
        lab("start", "n2")
        expect(first.get_by_role("heading", name=re.compile("^Online"))).to_be_visible()
        eventually(lambda: "superseded" in on("n2", "acpctl", "volume", "list"))
        assert "no response" in client("sh", "-c", "pg_isready --host 198.18.8.12 || :")
