"""Module that creates, changes and deletes an object of any kind."""

DOCUMENTATION = """
module: object
short_description: Creates, changes and deletes an object of an ACP cluster
description:
  - Waits until the nodes have applied the change. Supports check mode and diff mode.
extends_documentation_fragment: [acp.cluster.connection]
options:
  kind:
    description: Kind of the object, like V(system) or V(network).
    type: str
    required: true
  name:
    description: Name of the object.
    type: str
    required: true
  spec:
    description:
      - Fields of the spec, as C(acpctl -o yaml system show) prints them. Sizes can have a unit.
      - Other fields stay as they are, and null removes a field.
    type: dict
    default: {}
  secrets:
    description: Further fields of the spec, whose values are never logged.
    type: dict
    default: {}
  replace:
    description: Whether omitted fields return to their defaults. Omitted disks are then detached.
    type: bool
    default: false
  state:
    description: Whether the object should exist. Deleting a system powers it off, and moves it to the recycle bin.
    type: str
    choices: [present, absent]
    default: present
  purge:
    description: Whether a system is deleted with its disks, without the recycle bin. This needs the scope admin.
    type: bool
    default: false
"""

EXAMPLES = """
- acp.cluster.object:
    kind: system
    name: web
    spec:
      memory_bytes: 2GiB
      disks: {root: {image: debian-13, size_bytes: 20GiB}}
      nics: {lan: {}}
"""

RETURN = """
spec:
  description: The resulting spec, with C(***) in place of secrets.
  returned: if the object should exist
  type: dict
restart:
  description: Changes that a running system only gets with its next start.
  returned: always
  type: list
loses:
  description: Data that the object loses.
  returned: always
  type: list
"""

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.api import OPTIONS, Api, ApiError, path_of


def merged(fields, more):
    if not (isinstance(fields, dict) and isinstance(more, dict)):
        return more
    return {**fields, **{key: merged(fields.get(key), value) for key, value in more.items()}}


def plan_of(api, *request, **query):
    """Returns the change that a request would make to its object."""
    return api.send(*request, plan="true", **query)["changes"][0]


def diff(plan):
    """Returns the changed fields, in the format of Ansible's diff mode."""
    sides = {"before": "old", "after": "new"}
    return {side: {one["path"]: one[key] for one in plan["changes"] if key in one} for side, key in sides.items()}


def delete(module, api, found):
    kind, name = module.params["kind"], module.params["name"]
    if not found:
        return {"changed": False, "restart": [], "data_loss": []}
    path = path_of(kind, found["uid"])
    force = {"force": "true", "purge": str(module.params["purge"]).lower()} if kind == "system" else {}
    plan = plan_of(api, "DELETE", path, **force)
    if not module.check_mode:
        api.send("DELETE", path, **force)
    return {"changed": True, "restart": [], "data_loss": plan["data_loss"], "diff": {"before": {kind: name}, "after": {}}}


def write(module, api, found):
    kind, name = module.params["kind"], module.params["name"]
    spec = merged(module.params["spec"], module.params["secrets"])
    if found:
        request = ("PUT" if module.params["replace"] else "PATCH", path_of(kind, found["uid"]), spec)
    elif kind == "image":
        raise ApiError(f"it does not exist; import it first: acpctl image import {name}")
    else:
        request = ("POST", path_of(kind), {"name": name, "spec": spec})
    try:
        plan = plan_of(api, *request)
    except ApiError as error:
        if not (module.check_mode and error.code == "NotFound"):
            raise
        module.warn(f"{kind} {name} needs an object that an earlier task must create: {error}")
        return {"changed": True, "spec": {}, "restart": [], "data_loss": []}
    is_changed, after = not found or bool(plan["changes"]), plan["after"]
    if is_changed and not module.check_mode:
        uid = api.send(*request)["uid"]
        # Unlike the object itself, the plan of an empty patch contains no secrets.
        after = plan_of(api, "PATCH", path_of(kind, uid), {})["after"]
    return {"changed": is_changed, "spec": after, "restart": plan["restart"], "data_loss": plan["data_loss"], "diff": diff(plan)}


def main():
    options = {
        "kind": {"type": "str", "required": True},
        "name": {"type": "str", "required": True},
        "spec": {"type": "dict", "default": {}},
        "secrets": {"type": "dict", "default": {}, "no_log": True},
        "replace": {"type": "bool", "default": False},
        "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
        "purge": {"type": "bool", "default": False},
    }
    module = AnsibleModule({**OPTIONS, **options}, supports_check_mode=True)
    kind, name = module.params["kind"], module.params["name"]
    try:
        api = Api(module.params)
        act = write if module.params["state"] == "present" else delete
        module.exit_json(**act(module, api, api.find(kind, name)))
    except ApiError as error:
        module.fail_json(msg=f"{kind} {name}: {error}")


if __name__ == "__main__":
    main()
