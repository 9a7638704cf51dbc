"""Inventory of the systems of a cluster."""

DOCUMENTATION = """
name: systems
short_description: Lists the systems of an ACP cluster
description:
  - The name of the inventory file must end with C(acp.yml) or C(acp.yaml).
  - Each system is in the groups C(node_NODE), C(state_STATE), C(tag_TAG) and C(tag_TAG_VALUE).
  - Its variables are C(ansible_host), the address of its first interface that has one, and C(acp_uid), C(acp_node),
    C(acp_state), C(acp_tags) and C(acp_nics). Templates in their values are never evaluated.
  - A system named C(localhost) is left out.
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
where: state=running tag=prod
"""

import re

from ansible.constants import LOCALHOST
from ansible.errors import AnsibleParserError
from ansible.plugins.inventory import BaseInventoryPlugin, Constructable
from ansible.utils.unsafe_proxy import wrap_var

from ..module_utils.api import OPTIONS, Api, ApiError

# Systems in one response, the most that the API allows.
PAGE_MAX = 1000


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
            while query:
                page = api.send("GET", "systems", **query)
                for system in page["items"]:
                    self.add_system(system)
                query = dict(query, after=page["next"]) if "next" in page else None
        except ApiError as error:
            raise AnsibleParserError(f"cannot list the systems: {error}") from error

    def add_system(self, system):
        # Tasks for the local machine would run in this system, with their keys and passwords.
        if system["name"] in LOCALHOST:
            self.display.warning(f"system {system['name']} is left out, because this name means the local machine")
            return
        host, spec = self.inventory.add_host(system["name"]), system["spec"]
        tags, state = spec.get("notes", {}).get("tags", {}), (system["status"] or {}).get("state", "unknown")
        variables = {
            "acp_uid": system["uid"],
            "acp_node": spec["node"],
            "acp_state": state,
            "acp_tags": tags,
            "acp_nics": spec["nics"],
        }
        addresses = sorted((nic["slot"], nic["address"]) for nic in spec["nics"].values() if "address" in nic)
        if addresses:
            variables["ansible_host"] = addresses[0][1]
        # Other users write these values. Before 2.19, Ansible evaluates templates in all texts that are not marked.
        variables = {name: wrap_var(value) for name, value in variables.items()}
        for name, value in variables.items():
            self.inventory.set_variable(host, name, value)
        groups = [f"node_{spec['node']}", f"state_{state}", *(f"tag_{tag}" for tag in tags)]
        for group in groups + [f"tag_{tag}_{value}" for tag, value in tags.items() if value]:
            self.inventory.add_child(self.inventory.add_group(re.sub(r"\W", "_", group, flags=re.ASCII)), host)
        strict = self.get_option("strict")
        self._set_composite_vars(self.get_option("compose"), variables, host, strict)
        self._add_host_to_composed_groups(self.get_option("groups"), variables, host, strict)
        self._add_host_to_keyed_groups(self.get_option("keyed_groups"), variables, host, strict)
