"""The browser's part of `web-site`."""

import json
import os
import pathlib
import re
import subprocess

from journey import button, eventually, look_at, on, step
from tab import Tab, browsers, clicks, expect

NODE, REGISTRY = "198.18.8.11", os.environ["REGISTRY"]
COMPOSE = f"""name: shop
services:
  db:
    image: {REGISTRY}/postgres:1
    environment: {{POSTGRES_PASSWORD: "${{DB_PASSWORD:?}}"}}
    healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 10m}}
    ports: ["5432:5432"]
    volumes: ["./data:/var/lib/postgresql/data", "./orders.sql:/docker-entrypoint-initdb.d/orders.sql:ro"]
  web:
    image: {REGISTRY}/web:1
    environment: {{PGHOST: db, PGUSER: postgres, PGPASSWORD: "${{DB_PASSWORD}}"}}
    ports: ["8080:8080"]
    depends_on: {{db: {{condition: service_healthy}}}}
"""
PASSWORD = "it's $ecret"
[SCHEMA] = (pathlib.Path(__file__).parent.parent / "compose-app/init").iterdir()


def client(*words):
    """Runs a program on the LAN."""
    command = ["nsenter", f"--net={os.environ['CLIENT']}", *words]
    return subprocess.run(command, env=os.environ | {"PGPASSWORD": PASSWORD}, check=True, text=True, stdout=subprocess.PIPE).stdout


def curl(port, *words):
    """Asks the web application."""
    return client("curl", "--fail", "--silent", "--max-time", "10", *words, f"http://{NODE}:{port}/")


def create_vm(page, dialog):
    """Job 1: Debian's login takes the generated password, and sshd the key."""
    with clicks(page, 2, "first VM"):
        page.get_by_role("link", name="New VM").click()
        expect(dialog.get_by_title("debian", exact=True)).to_be_visible()
        dialog.get_by_label("Search images").fill("deb")
        expect(dialog.get_by_text("Disk from debian")).to_be_visible()
        dialog.get_by_label("Name", exact=True).fill("first")
        dialog.get_by_label("SSH public key").fill(pathlib.Path("key.pub").read_text())
        look_at(page, "new-vm")
        button(dialog, "Create and start").click()
    password = page.get_by_role("region", name="Password").locator("code").inner_text(timeout=600_000)
    system = json.loads(on("n1", "acpctl", "-o", "json", "system", "show", "first"))["spec"]
    ssh = ["ssh", "-i", os.path.abspath("key"), "-oBatchMode=yes", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "-oLogLevel=QUIET"]
    eventually(lambda: on(system["node"], *ssh, f"debian@{system['nics']['default']['address']}", "cloud-init status --wait; id"))
    console = page.locator(".xterm-rows")
    page.locator(".xterm").click()
    for typed, reply in (("", r"login:\s*$"), ("debian", r"Password:\s*$"), (password, "debian@first")):
        page.keyboard.type(f"{typed}\n")
        expect(console).to_contain_text(re.compile(reply))


def deploy_compose_file(page, dialog):
    """Job 3: a compose file with a variable and a second file."""
    with clicks(page, 3, "application"):
        button(page, "New application").click()
        dialog.get_by_role("tab", name="Compose file").click()
        text = dialog.get_by_label("compose.yaml")
        text.fill("services:\n  a: [")
        expect(text).to_have_attribute("aria-invalid", "true")
        text.fill(COMPOSE)
        expect(dialog.get_by_label("DB_PASSWORD")).to_have_attribute("aria-invalid", "true")
        dialog.get_by_label("DB_PASSWORD").fill(PASSWORD)
        dialog.get_by_label("./orders.sql").fill(SCHEMA.read_text())
        expect(dialog.get_by_text("./orders.sql is a volume")).to_have_count(0)
        expect(dialog.get_by_text("Create system shop-db")).to_be_visible()
        expect(dialog.get_by_role("region", name="What happens")).to_have_attribute("aria-busy", "false")
        look_at(page, "new-application")
        button(dialog, "Deploy").click()
    expect(page).to_have_url(re.compile("/applications/shop$"))
    eventually(lambda: curl(8080, "--data", "item=apples") is not None)
    assert "apples" in client("psql", "--host", NODE, "--username", "postgres", "--command", "table orders")
    look_at(page, "application")


def edit(page, dialog):
    """The application gets another port, and keeps its data."""
    button(page, "Edit").click()
    expect(dialog.get_by_label("compose.yaml")).to_have_value(COMPOSE)
    dialog.get_by_label("compose.yaml").fill(COMPOSE.replace("8080:8080", "8090:8080"))
    button(dialog, "Deploy").click()
    expect(dialog).to_have_count(0)
    expect(page.get_by_role("link", name="Open :8090")).to_be_visible()
    assert "apples" in eventually(lambda: curl(8090))


def stop_and_start(page, dialog):
    """The buttons of the application act on all its containers."""
    button(page, "Stop").click()
    button(dialog, "Stop").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Stopped")
    button(page, "Start").click()
    assert "apples" in eventually(lambda: curl(8090))


def deploy_image(page, dialog):
    """A name and a port that are in use are refused at their fields."""
    button(page, "New application").click()
    dialog.get_by_role("tab", name="Image").click()
    dialog.get_by_label("Image", exact=True).fill(f"{REGISTRY}/web:1")
    name, ports = dialog.get_by_label("Name", exact=True), dialog.get_by_role("textbox", name="Ports").or_(dialog.get_by_role("combobox", name="Ports"))
    name.fill("shop")
    expect(name).to_have_attribute("aria-invalid", "true")
    name.fill("second")
    ports.fill("8090:8080")
    ports.press("Enter")
    expect(ports).to_have_attribute("aria-invalid", "true")
    ports.press("Backspace")
    ports.fill("8091:8080")
    ports.press("Enter")
    button(dialog, "Deploy").click()
    expect(page).to_have_url(re.compile("/applications/second$"))
    eventually(lambda: "8091/open" in scan())


def scan():
    """The states of the published ports."""
    return client("nmap", "-Pn", "-n", "-p", "8091,8092", "-oG", "-", NODE)


def open_ports(page, dialog):
    """Job 10, with a firewall that blocks everything at first."""
    page.get_by_role("link", name="Network", exact=True).click()
    button(page, "New firewall").click()
    dialog.get_by_label("Name", exact=True).fill("front")
    button(dialog, "Create").click()
    page.get_by_text("front", exact=True).first.click()
    page.get_by_label("Interface", exact=True).select_option(page.get_by_role("option", name=re.compile("^plain")).inner_text())
    button(page, "Add interface").click()
    eventually(lambda: "8092/filtered" in scan())
    button(page, "Add rule").click()
    page.get_by_label("Ports").fill("80,8000-8100")
    button(page, "Save").click()
    eventually(lambda: "8092/open" in scan())


with browsers(os.environ["TEST_NETWORK"]) as [browser]:
    key = pathlib.Path("browser.key").read_text().strip()
    with Tab(browser, url="https://10.200.1.1:9943/", key=key, viewport={"width": 1440, "height": 900}) as page:
        for job in (create_vm, deploy_compose_file, edit, stop_and_start, deploy_image, open_ports):
            step(job.__doc__)
            job(page, page.get_by_role("dialog"))
        page.get_by_role("link", name="Overview").first.click()
        expect(page.get_by_role("region", name="Node n1")).to_contain_text("shop-db")
        look_at(page, "overview")
