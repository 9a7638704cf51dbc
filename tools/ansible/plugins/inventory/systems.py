"""Inventory of the systems of a cluster."""

DOCUMENTATION = """
name: systems
short_description: Lists the systems of an ACP cluster
description:
  - The name of the inventory file must end with C(acp.yml) or C(acp.yaml).
  - Each system is in the groups C(project_PROJECT), C(node_NODE), C(state_STATE), C(tag_TAG) and C(tag_TAG_VALUE).
  - Its variables are C(ansible_host), its first assigned address, and C(acp_uid), C(acp_node), C(acp_state), C(acp_tags),
    C(acp_project), C(acp_nics) and C(acp_addresses). Templates in their values are never evaluated.
  - SSH reaches a virtual machine through C(acpctl tunnel), and a container gets the connection C(acp.cluster.exec). Both need
    C(acpctl) in E(PATH), a context or O(key_file), and the scope C(exec).
  - A system named C(localhost), or like a group, is left out.
  - Whoever can change a system chooses its tags. To keep projects apart, select one with O(where).
extends_documentation_fragment: [acp.cluster.connection, constructed]
options:
  plugin:
    description: Selects this plugin.
    choices: [acp.cluster.systems]
    required: true
  where:
    description: Conditions as for C(acpctl system list --where), like V(state=running tag=prod).
    type: str
"""

EXAMPLES = """
plugin: acp.cluster.systems
where: project=shop state=running tag=prod
"""

import re
import shlex

from ansible.constants import LOCALHOST
from ansible.errors import AnsibleParserError
from ansible.plugins.inventory import BaseInventoryPlugin, Constructable
from ansible.utils.unsafe_proxy import wrap_var

from ..module_utils.api import OPTIONS, Api, ApiError

# Systems in one response, the most that the API allows.
PAGE_MAX = 1000


def connection_variables(system, acpctl):
    """Returns the variables with which Ansible reaches a system from any machine."""
    uid, disks = system["uid"], system["spec"].get("disks", {}).values()
    if system["spec"].get("type") == "container":
        return {"ansible_connection": "acp.cluster.exec", "ansible_ssh_acpctl": acpctl, "ansible_ssh_acp_system": uid}
    # A rebuilt system has another boot volume, and new host keys.
    boot_volume = [disk["volume"] for disk in sorted(disks, key=lambda disk: disk["slot"])[:1]]
    options = {
        "ProxyCommand": shlex.join([*acpctl, "tunnel", uid]).replace("%", "%%") + " %p",
        "HostKeyAlias": ".".join([uid, *boot_volume]),
        "StrictHostKeyChecking": "accept-new",
    }
    return {
        "ansible_ssh_common_args": " ".join(f"-o {shlex.quote(f'{name}={value}')}" for name, value in options.items()),
        # By default, two systems with the same address would share their connection. The path of a socket must be short.
        "ansible_control_path": f"%(directory)s/{uid[-12:]}-%%r-%%p",
    }


class InventoryModule(BaseInventoryPlugin, Constructable):
    NAME = "acp.cluster.systems"

    def verify_file(self, path):
        return super().verify_file(path) and path.endswith(("acp.yml", "acp.yaml"))

    def parse(self, inventory, loader, path, cache=True):
        super().parse(inventory, loader, path, cache)
        self._read_config_data(path)
        query = {"where": self.get_option("where") or "*", "limit": PAGE_MAX}
        try:
            api = Api({name: self.get_option(name) for name in OPTIONS})
            if not api.acpctl:
                self.display.warning("systems are only reached directly with SSH: tunnels need acpctl, and a context or key_file")
            self.projects = {project["name"] for project in api.send("GET", "projects", limit=PAGE_MAX)["items"]}
            while query:
                page = api.send("GET", "systems", **query)
                for system in page["items"]:
                    self.add_system(system, api.acpctl)
                query = dict(query, after=page["next"]) if "next" in page else None
        except ApiError as error:
            raise AnsibleParserError(f"cannot list the systems: {error}") from error

    def add_system(self, system, acpctl):
        # Tasks for the local machine would run in this system, with their keys and passwords.
        if system["name"] in LOCALHOST:
            self.display.warning(f"system {system['name']} is left out, because this name means the local machine")
            return
        # Ansible would add all hosts of that group to the groups of this system.
        name = system["name"]
        if name in self.inventory.groups or name in self.get_option("groups") or re.match("(project|node|state|tag)_", name):
            self.display.warning(f"system {name} is left out, because its name is like that of a group")
            return
        project = suffix if "." in name and (suffix := name.rpartition(".")[2]) in self.projects else "default"
        host, spec = self.inventory.add_host(system["name"]), system["spec"]
        tags, state = spec.get("notes", {}).get("tags", {}), (system["status"] or {}).get("state", "unknown")
        variables = {
            "acp_uid": system["uid"],
            "acp_project": project,
            "acp_node": spec["node"],
            "acp_state": state,
            "acp_tags": tags,
            "acp_nics": spec["nics"],
        }
        nics = sorted(spec["nics"].values(), key=lambda nic: nic["slot"])
        assigned = [nic[field] for field in ("address", "address6") for nic in nics if nic.get(field, "none") != "none"]
        observed = [address for address in (system["stats"] or {}).get("addresses", []) if address not in assigned]
        variables["acp_addresses"] = sorted(assigned + observed, key=lambda address: ":" in address)
        # A guest chooses its observed addresses, and could claim that of another host.
        if assigned:
            variables["ansible_host"] = assigned[0]
        if acpctl:
            variables.update(connection_variables(system, acpctl))
        # Other users write these values. Before 2.19, Ansible evaluates templates in all texts that are not marked.
        variables = {name: wrap_var(value) for name, value in variables.items()}
        for name, value in variables.items():
            self.inventory.set_variable(host, name, value)
        groups = [f"project_{project}", f"node_{spec['node']}", f"state_{state}", *(f"tag_{tag}" for tag in tags)]
        for group in groups + [f"tag_{tag}_{value}" for tag, value in tags.items() if value]:
            self.inventory.add_child(self.inventory.add_group(re.sub(r"\W", "_", group, flags=re.ASCII)), host)
        strict = self.get_option("strict")
        self._set_composite_vars(self.get_option("compose"), variables, host, strict)
        self._add_host_to_composed_groups(self.get_option("groups"), variables, host, strict)
        self._add_host_to_keyed_groups(self.get_option("keyed_groups"), variables, host, strict)
