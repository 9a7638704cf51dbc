"""The browser's part of `web-site`."""

import hashlib
import json
import os
import pathlib
import re
import subprocess

from journey import (REGISTRY, accept, button, client, create_project, create_vms, download, enter, eventually, go, invite, lab, look_at, make_cluster,
                     on, restic, step, url, window)
from tab import browsers, clicks, expect

NODE, FIXTURES = "198.18.8.11", pathlib.Path(os.environ["FIXTURES"])
COMPOSE = f"""name: shop
services:
  db:
    image: {REGISTRY}/postgres:1
    environment: {{POSTGRES_PASSWORD: "${{DB_PASSWORD:?}}"}}
    healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 10m}}
    ports: ["5432:5432"]
    volumes: ["./data:/var/lib/postgresql/data", "./orders.sql:/docker-entrypoint-initdb.d/orders.sql:ro"]
  app:
    image: {REGISTRY}/web:1
    command: [sh, -c, 'php8.2 -d memory_limit=-1 -r "str_repeat(getmypid(), 1 << 26);" && exec php8.2 -S 0.0.0.0:8080 orders.php']
    restart: always
    environment: {{PGHOST: db, PGUSER: postgres, PGPASSWORD: "${{DB_PASSWORD}}"}}
    depends_on: {{db: {{condition: service_healthy}}}}
  web:
    image: {REGISTRY}/nginx:1
    ports: ["8080:80"]
    volumes: ["./site.conf:/etc/nginx/sites-available/default:ro"]
    depends_on: [app]
"""
PASSWORD, TEXT = "it's $ecret", "a$b ${HOME} #c\nprivileged: true"
[SCHEMA] = (pathlib.Path(__file__).parent.parent / "compose-app/init").iterdir()
TEMPLATES = [
    {"type": 1, "title": "Blog", "description": "<b>Fast</b>", "image": f"{REGISTRY}/nginx:1", "ports": ["8090:80/tcp"],
     "volumes": [{"container": "/host", "bind": "/"}], "note": "<img src=x onerror=alert(1)>", "logo": "http://198.18.8.1:8000/logo.png",
     "env": [{"name": "TEXT", "default": TEXT, "preset": True}, {"name": "ADMIN_PASSWORD", "default": "admin"}, {"name": "UNSET"}]},
    {"type": 1, "title": "Watcher", "image": "a", "volumes": [{"container": "/s", "bind": "/var/run/docker.sock"}]},
    {"type": 3, "title": "Loopback", "repository": {"url": "http://127.0.0.1:9933", "stackfile": "../../v1/health"}},
    {"type": 3, "title": "Pair", "repository": {"url": "http://198.18.8.1:8000", "stackfile": "pair.yml"}},
]


def curl(port, *words):
    """Asks the web application."""
    return client("curl", "--fail", "--silent", "--max-time", "10", *words, f"http://{NODE}:{port}/")


def psql(query):
    """Asks the database."""
    return client("psql", "--host", NODE, "--username", "postgres", "--tuples-only", "--command", query, PGPASSWORD=PASSWORD)


def spec_of(system):
    """What the cluster has stored."""
    return json.loads(on("n1", "acpctl", "-o", "json", "system", "show", system))["spec"]


def deploy_compose_file(page, dialog):
    """An application of nginx, PHP and PostgreSQL, with a variable and two more files."""
    with clicks(page, 3, "application"):
        button(page, "New application").click()
        dialog.get_by_role("tab", name="Compose file").click()
        text = dialog.get_by_label("compose.yaml")
        text.fill("services:\n  a: [")
        expect(button(dialog, "Go to line 2")).to_be_visible()
        text.fill(COMPOSE)
        expect(dialog.get_by_label("DB_PASSWORD")).to_have_attribute("aria-invalid", "true")
        dialog.get_by_label("DB_PASSWORD").fill(PASSWORD)
        dialog.get_by_label("./orders.sql").fill(SCHEMA.read_text())
        dialog.get_by_label("./site.conf").fill("server { listen 80; location / { proxy_pass http://app:8080; } }")
        expect(dialog.get_by_text("./site.conf is a volume")).to_have_count(0)
        expect(dialog.get_by_text("Create system shop-db")).to_be_visible()
        expect(dialog.get_by_role("region", name="What happens")).to_have_attribute("aria-busy", "false")
        dialog.get_by_role("tab", name="Compose file").scroll_into_view_if_needed()
        look_at(page, "new-application")
        button(dialog, "Deploy").click()
    expect(page).to_have_url(re.compile("/applications/shop$"))
    eventually(lambda: curl(8080, "--data", "item=apples") is not None)
    assert "apples" in psql("table orders")
    look_at(page, "application")


def redeploy(page, dialog, old, new):
    """Replaces a text in the compose file of the application."""
    button(page, "Edit").click()
    text = dialog.get_by_label("compose.yaml")
    expect(text).to_have_value(re.compile(old))
    text.fill(text.input_value().replace(old, new))
    button(dialog, "Deploy").click()


def edit(page, dialog):
    """The application gets another port, and keeps its data."""
    redeploy(page, dialog, "8080:80", "8090:80")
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
    dialog.get_by_label("Image", exact=True).fill(f"{REGISTRY}/nginx:1")
    name, ports = dialog.get_by_label("Name", exact=True), dialog.get_by_role("textbox", name="Ports").or_(dialog.get_by_role("combobox", name="Ports"))
    name.fill("shop")
    expect(name).to_have_attribute("aria-invalid", "true")
    name.fill("second")
    ports.fill("8090:80")
    ports.press("Enter")
    expect(ports).to_have_attribute("aria-invalid", "true")
    ports.press("Backspace")
    ports.fill("8091:80")
    ports.press("Enter")
    button(dialog, "Deploy").click()
    expect(page).to_have_url(re.compile("/applications/second$"))
    eventually(lambda: "8091/open" in scan())


def scan():
    """The states of the published ports."""
    return client("nmap", "-Pn", "-n", "-p", "8091", "-oG", "-", NODE)


def open_ports(page, dialog):
    """Ports are opened in a firewall that blocks everything at first."""
    go(page, "Network")
    button(page, "New firewall").click()
    dialog.get_by_label("Name", exact=True).fill("front")
    button(dialog, "Create").click()
    page.get_by_text("front", exact=True).first.click()
    page.get_by_label("Interface", exact=True).select_option("all on second")
    button(page, "Add interface").click()
    eventually(lambda: "8091/filtered" in scan())
    page.goto(f"{url('n1')}applications/second")
    redeploy(page, dialog, "8091:80", "8091:80/tcp")
    expect(dialog).to_have_count(0)
    assert json.loads(on("n1", "acpctl", "-o", "json", "network", "show", "second"))["spec"]["firewall"] == "front"
    go(page, "Overview")
    with clicks(page, 4, "firewall rule"):
        go(page, "Network")
        page.get_by_role("link", name="front", exact=True).click()
        button(page, "Add rule").click()
        page.get_by_label("Ports").fill("1-80,8000-8100")
        button(page, "Save").click()
    eventually(lambda: "8091/open" in scan())


def deploy_template(page, dialog):
    """A hostile list gets no path of the host, runs no script, and reaches no other private address."""
    pathlib.Path("templates/list.json").write_text(json.dumps({"version": "3", "templates": TEMPLATES}))
    pathlib.Path("templates/raw/HEAD").mkdir(parents=True, exist_ok=True)
    pathlib.Path("templates/raw/HEAD/pair.yml").write_text(f"services: {{web: {{image: '{REGISTRY}/nginx:1', volumes: ['/srv:/data']}}}}")
    button(page, "New application").click()
    dialog.get_by_role("tab", name="Template").click()
    button(dialog, "Template lists").click()
    dialog.get_by_label("URL").fill("http://198.18.8.1:8000/list.json")
    button(dialog, "Add").click()
    expect(dialog.get_by_role("button", name="Watcher")).to_contain_text("Docker's socket")
    dialog.get_by_role("button", name="Loopback").click()
    expect(dialog.get_by_role("alert")).to_contain_text("private address")
    look_at(page, "templates")
    dialog.get_by_role("button", name="Pair").click()
    expect(dialog.get_by_text("/srv is a volume")).to_be_visible()
    button(dialog, "All templates").click()
    dialog.get_by_role("button", name="Blog").click()
    expect(dialog).to_contain_text("Port 8090 is in use, so it gets 8080")
    expect(dialog.get_by_text("Create system blog")).to_be_visible()
    look_at(page, "template")
    button(dialog, "Deploy").click()
    expect(page).to_have_url(re.compile("/applications/blog$"))
    assert "nginx" in eventually(lambda: curl(8080))
    seen = on("n1", "acpctl", "exec", "blog-blog", "--", "bash", "-c", 'echo -n "$TEXT|${#ADMIN_PASSWORD}|${UNSET-none}|$(ls -A /host)"')
    assert seen.replace("lost+found", "") == f"{TEXT}|16|none|", seen
    assert "logo.png" not in pathlib.Path("python3.log").read_text()


def download_log(page, _dialog):
    """W23: the whole log of nginx, which is longer than the page shows."""
    client("curl", "--silent", "--output", "/dev/null", f"http://{NODE}:8080/page[1-700]")
    page.get_by_role("link", name="blog-blog", exact=True).click()
    expect(button(page, "Older lines")).to_be_visible()
    assert eventually(lambda: download(page, page, "Download").count(b"GET /page") == 700)


def undo_change(page, dialog):
    """A smaller limit kills the application, and the change is undone."""
    with clicks(page, 4, "change an application"):
        go(page, "Applications")
        page.get_by_role("link", name="shop", exact=True).click()
        redeploy(page, dialog, "restart: always", "restart: always\n    mem_limit: 32m")
    expect(dialog).to_contain_text("ran out of memory")
    button(dialog, "Cancel").click()
    go(page, "Overview")
    expect(button(page, "Undo and restart")).to_be_visible()
    look_at(page, "red")
    with clicks(page, 2, "why is it red"):
        page.get_by_role("link", name="Show log").first.click()
        button(page, "Undo and restart").click()
    assert "apples" in eventually(lambda: curl(8090))
    assert spec_of("shop-app")["memory_bytes"] > 32 << 20


def back_up(page, dialog):
    """Backups are set up."""
    with clicks(page, 4, "backups"):
        button(page, "Set up backups").click()
        dialog.get_by_role("tab", name="Directory").click()
        dialog.get_by_label("Path").fill(os.environ["BACKUPS"])
        button(dialog, "Save and back up now").click()
        kit = download(page, dialog, "Download recovery kit")
    page.keyboard.press("Escape")
    eventually(lambda: "backup/shop-db " in on("n1", "acpctl", "backup", "list"))
    print(eventually(lambda: restic(json.loads(kit), "check")))


def restore_file(page, dialog):
    """A file of a backup is downloaded."""
    with clicks(page, 4, "restore a file"):
        go(page, "Protection")
        button(page, "has backups shop-db").click()
        button(page, "Files").click()
        dialog.get_by_label("Path in the guest").fill("/var/lib/postgresql/data/pg_hba.conf")
        saved = download(page, dialog, "Download")
    assert hashlib.sha256(saved).hexdigest() in psql("select sha256(pg_read_binary_file('pg_hba.conf'))")
    page.keyboard.press("Escape")


def add_colleague(page, _dialog):
    """A new colleague sees only a project, and the admin gets a menu of projects."""
    create_project(page, "team")
    create_vms(page, "tiny", 2)
    expect(page).to_have_url(re.compile("/systems/tiny-1.team"))
    go(page, "Overview")
    expect(page.get_by_role("link", name="tiny-2.team", exact=True).first).to_be_visible()
    expect(page.get_by_role("region", name="Node n1")).not_to_contain_text("shop-db")
    page.get_by_label("Shown project").select_option("")
    link = invite(page, "anna", "write", "team")
    with window(page.context.browser) as other:
        accept(other, link)
        expect(other.get_by_role("link", name="tiny-1.team")).to_be_visible()
        expect(other.get_by_text("shop-db")).to_have_count(0)
        button(other, "New application").click()
        other.get_by_role("tab", name="Template").click()
        expect(other.get_by_role("button", name="Blog")).to_be_visible()


def replace_certificate(page, dialog):
    """curl trusts the uploaded certificate of n2. A key that does not suit it is refused."""
    go(page, "Access")
    make = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=n2 -addext subjectAltName=IP:198.18.8.12 -keyout web.key -out web.crt"
    subprocess.run(make.split(), check=True, stderr=subprocess.DEVNULL)
    button(page, "Replace certificate of n2").click()
    dialog.get_by_label("Or open the files").set_input_files(["web.crt", "registry.key"])
    expect(dialog).to_contain_text("does not suit")
    dialog.get_by_label("Or open the files").set_input_files(["web.crt", "web.key"])
    expect(dialog).to_contain_text("certificate for 198.18.8.12")
    button(dialog, "Replace").click()
    expect(dialog).to_have_count(0)
    client("curl", "--fail", "--silent", "--show-error", "--output", "/dev/null", "--cacert", "web.crt", url("n2"))


def install_from_iso(page, dialog):
    """A VM is installed from an ISO image."""
    with clicks(page, 3, "VM from an ISO"):
        page.get_by_role("link", name="New VM").click()
        dialog.get_by_role("tab", name="Install from ISO").click()
        dialog.get_by_label("Name", exact=True).fill("installed")
        dialog.get_by_label("Upload a file").set_input_files(FIXTURES / "debian-installer/menu.iso")
        button(dialog, "Create and start").click()

    def read_screen():
        page.locator(".console canvas").first.screenshot(path="screen.png")
        return subprocess.run("tesseract screen.png -".split(), capture_output=True, text=True, check=True).stdout

    eventually(lambda: "Advanced options" in read_screen())
    look_at(page, "installer")


def create_vm(page, dialog):
    """The first VM is created on the LAN."""
    go(page, "Network")
    button(page, "New network").click()
    dialog.get_by_role("tab", name="LAN", exact=True).click()
    dialog.get_by_label("Port", exact=True).fill("eth2")
    expect(dialog.get_by_role("list", name="Ports of n3")).to_contain_text("198.18.8.13")
    look_at(page, "new-network")
    button(dialog, "Create").click()
    expect(dialog).to_have_count(0)
    with clicks(page, 2, "first VM"):
        page.get_by_role("link", name="New VM").click()
        dialog.get_by_label("Upload a file").set_input_files(FIXTURES / "cloud-disk/disk.qcow2")
        expect(dialog.get_by_text("Disk from disk")).to_be_visible()
        dialog.get_by_label("Name", exact=True).fill("first")
        dialog.get_by_label("Network", exact=True).select_option("lan")
        dialog.get_by_label("SSH public key").fill(pathlib.Path("key.pub").read_text().strip())
        expect(dialog).to_contain_text("Checked: no errors")
        look_at(page, "new-vm")
        button(dialog, "Create and start").click()
    password = page.get_by_role("region", name="Password").locator("code").inner_text()
    expect(page.locator(".xterm")).to_be_visible()
    return page.url, password


def log_in_to_vm(page, dialog, console_url, password):
    """Debian's login takes the generated password, and sshd the key."""
    page.goto(console_url)
    eventually(lambda: ssh("cloud-init status --wait; id"))
    console = page.locator(".xterm-rows")
    page.locator(".xterm").click()
    for typed, reply in (("", r"login:\s*$"), ("debian", r"Password:\s*$"), (password, "debian@first")):
        page.keyboard.type(f"{typed}\n")
        expect(console).to_contain_text(re.compile(reply))
    page.goto(f"{url('n1')}systems/new")
    expect(dialog.get_by_label("SSH public key")).to_have_value(re.compile("^ssh-ed25519"))
    page.keyboard.press("Escape")


def guest_address():
    """The address that the router has given to the VM `first`."""
    return re.search(r"(\S+) first ", pathlib.Path("leases").read_text() + " 0.0.0.0 first ").group(1)


def ssh(command):
    """Runs a command in the VM `first`."""
    options = ["-oBatchMode=yes", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "-oLogLevel=QUIET"]
    return client("ssh", "-i", "key", *options, f"debian@{guest_address()}", command)


def reboot_node(page, dialog):
    """A node reboots: the guest migrates, and answers while its node is off."""
    node, boot = spec_of("first")["node"], ssh("cat /proc/sys/kernel/random/boot_id")
    if node == "n1":
        page.goto(url("n3"))
        enter(page)
    with clicks(page, 3, "reboot a node"):
        page.get_by_role("region", name=f"Node {node}").get_by_role("link").first.click()
        button(page, "Reboot").click()
        button(dialog, "Drain and reboot").click()
    expect(dialog).to_have_count(0)
    look_at(page, "node")
    eventually(pathlib.Path("reboot").exists)
    lab("kill", node)
    client("ping", "-c3", guest_address())
    assert ssh("cat /proc/sys/kernel/random/boot_id") == boot


def perform(page, job, *arguments):
    """Does a job as a step of the transcript, and returns its result."""
    step(job.__doc__)
    if job not in (edit, stop_and_start):
        go(page, "Overview")
    return job(page, page.get_by_role("dialog"), *arguments)


JOBS = [deploy_compose_file, edit, stop_and_start, deploy_image, open_ports, deploy_template, download_log, undo_change, back_up, add_colleague,
        install_from_iso]

if __name__ == "__main__":
    with browsers(os.environ["CLIENT"]) as [browser], window(browser) as first:
        step("Create a cluster, and join it")
        make_cluster(browser, first, "n1", ["n2", "n3"])
        for job in JOBS:
            perform(first, job)
        login = perform(first, create_vm)
        # Debian boots meanwhile.
        perform(first, restore_file)
        perform(first, replace_certificate)
        perform(first, log_in_to_vm, *login)
        for name in ("Storage", "Network", "Overview"):
            go(first, name)
            expect(first.get_by_role("main")).to_contain_text("shop-db")
            look_at(first, name.lower())
        step(reboot_node.__doc__)
        reboot_node(first, first.get_by_role("dialog"))
