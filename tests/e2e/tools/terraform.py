"""The provider with each of Terraform and OpenTofu that is installed."""

import re
from pathlib import Path

from node import acpctl, key, show, tls_proxy
from workspace import PROGRAMS, Workspace

SHOP = (Path(__file__).parent / "shop.tf").read_text()
ADOPTED = """
resource "acp_system" "adopted" {
  name  = "adopted"
  cpus  = 2
  disks = { root = { image = "demo" } }
  nics  = { default = { network = "default" } }
}
"""
BROKEN = 'resource "acp_network" "broken" {\n  name = "broken"\n  uplink = "missing0"\n}\n'
UNWRITABLE = 'resource "acp_repository" "late" {\n  name = "late"\n  location = "/proc/late"\n}\n'


def guest():
    """Returns what changes if the system is replaced or restarted."""
    system = show("system", "shop")
    return system["uid"], system["status"]["pid"], system["spec"]["disks"]["data"]["volume"]


def changes_happen_in_place(work):
    first = guest()
    work.set(size="128MiB")
    work.apply(0, 1, 0)
    assert show("system", "shop")["spec"]["disks"]["data"]["size_bytes"] == 128 << 20
    work.run("plan -var size=1MiB", status=1, says=["a disk can only grow"])
    acpctl("system set shop --disk data,size=192MiB")
    work.run("plan", status=1, says=["the disk has 192MiB"])
    work.set(size=192 << 20)
    work.is_settled()
    for kind in ("system", "network", "pool"):
        acpctl(f"{kind} rename shop by-hand")
    work.apply(0, 5, 0, says=['"by-hand" -> "shop"'])
    work.set(cpus=2)
    work.apply(0, 1, 0, says=["only with its next start", "cpus"])
    del work.env["TF_VAR_cpus"]
    work.apply(0, 1, 0)
    assert show("system", "shop")["spec"]["cpus"] == 1, "an omitted field returns to its default"
    assert guest() == first


def drift_is_found(work):
    acpctl("network set shop --nat=no")
    acpctl("system set shop --unset tag.prod")
    acpctl("system stop --force shop")
    acpctl("mute delete shop")
    work.apply(1, 2, 0)
    assert show("network", "shop")["spec"]["nat"] and show("system", "shop")["status"]["state"] == "running"


def objects_come_and_go(work):
    acpctl("system create adopted --image demo --network default --cpus 2")
    work.write(SHOP + ADOPTED)
    work.run("import acp_system.adopted adopted")
    work.is_settled()
    work.set(workers=10)
    work.apply(10, 0, 0)
    work.set(workers=0)
    work.write(SHOP + BROKEN)
    work.run("apply -auto-approve", status=1, says=["missing0", "11 to destroy"])
    work.write(SHOP + UNWRITABLE)
    work.apply(1, 0, 1, says=["repository late is created, but not ready"])
    # The firewall is deleted together with the reference to it.
    work.write(re.sub(r'resource "acp_firewall".*?\n}|firewall = \S+', "", SHOP, flags=re.DOTALL))
    work.apply(0, 1, 2)
    work.write(SHOP)
    # The cluster cannot plan the system before its firewall exists, so its address is unknown for the zone.
    work.apply(1, 2, 0, says=["1 added, 1 changed"])


def a_saved_plan_overwrites_no_later_change(work):
    work.run("plan -var cpus=2 -out saved")
    acpctl("system set shop --disk late,size=1MiB")
    work.run("apply saved", status=1, says=["spec.disks.late was changed after the plan was made"])
    spec = show("system", "shop")["spec"]
    assert spec["cpus"] == 1 and "late" in spec["disks"]
    work.write(SHOP.replace("  cpus         = var.cpus", "  cpus = 2\n  lifecycle { ignore_changes = [disks] }"))
    work.apply(0, 1, 0)
    assert "late" in show("system", "shop")["spec"]["disks"]
    work.write(SHOP)
    work.apply(0, 1, 0, says=["is detached from data"])
    acpctl("volume delete --purge default/shop-late")


def a_changed_label_loses_no_data(work):
    def system(label, more):
        work.write(SHOP + ADOPTED.replace('" "adopted" {', f'" "{label}" {{\n  {more}'))

    system("first", "protected = true")
    work.apply(1, 0, 0)
    uid = show("system", "adopted")["uid"]
    for plan in ("plan -destroy", "plan -replace acp_system.first"):
        work.run(plan, status=1, says=["is protected against deletion"])
    system("second", "")
    work.run("plan", status=1, says=["is protected against deletion"])
    system("first", "protected = false")
    work.apply(0, 1, 0)
    work.write(SHOP)
    work.apply(0, 0, 1)
    acpctl("undelete adopted")
    assert show("system", "adopted")["uid"] == uid
    system("second", "purge_on_destroy = true")
    work.run("import acp_system.second adopted")
    work.apply(0, 1, 0)
    work.write(SHOP)
    work.apply(0, 0, 1)
    acpctl(f"undelete {uid}", status=2)


def connections_are_verified(work, proxy):
    url, fingerprint, certificate = proxy
    work.is_settled(ACP_URL=url, ACP_FINGERPRINT=fingerprint.upper())
    work.is_settled(ACP_URL=url, ACP_CA_FILE=certificate)
    work.run("plan", env={"ACP_URL": url, "ACP_FINGERPRINT": "0" * 64}, status=1, says=[fingerprint])
    work.run("plan", env={"ACP_URL": "http://192.0.2.1:9933"}, status=1, says=["use https"])
    with key("reader", "read") as reader:
        work.is_settled(ACP_KEY_FILE=reader)


proxy = tls_proxy()
for program in PROGRAMS:
    with key(program, "admin") as key_file:
        work = Workspace(program, key_file, SHOP)
        work.apply(10, 0, 0)
        changes_happen_in_place(work)
        drift_is_found(work)
        objects_come_and_go(work)
        a_saved_plan_overwrites_no_later_change(work)
        a_changed_label_loses_no_data(work)
        connections_are_verified(work, proxy)
        work.set(running="false")
        work.apply(0, 1, 0)
        assert show("system", "shop")["status"]["exit"] == "guest_poweroff"
        work.set(running="true")
        work.apply(0, 1, 0)
        # Another object with the name of a deleted one is not destroyed.
        acpctl("rule delete shop")
        acpctl("rule create shop --object-kind system --condition state=paused")
        work.run("destroy -auto-approve -refresh=false")
        acpctl("rule delete shop")
        acpctl("system show shop", status=2)
        acpctl("trash purge --all")
