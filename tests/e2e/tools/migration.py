"""A system that is migrated by hand stays as it is for Terraform."""

import json

from node import acpctl, key, show
from workspace import PROGRAMS, Workspace

CONFIG = """
variable "node" { default = null }

resource "acp_system" "moved" {
  name  = "moved"
  node  = var.node
  disks = { data = { size_bytes = "1MiB" } }
}

output "node" { value = acp_system.moved.node }
"""

with key("terraform", "write") as key_file:
    work = Workspace(PROGRAMS[0], key_file, CONFIG)
    work.apply(1, 0, 0)
    first = work.outputs()["node"]
    other = next(node["name"] for node in json.loads(acpctl("-o json object list node")) if node["name"] != first)
    acpctl(f"system move moved {other}")
    work.run("apply -auto-approve", says=["0 added, 0 changed, 0 destroyed"])
    assert work.outputs()["node"] == show("system", "moved")["spec"]["node"] == other
    work.run(f"plan -var node={first}", status=1, says=[f"acpctl system move moved {first}"])
    work.run("destroy -auto-approve")
    acpctl("system show moved", status=2)
