"""Module that starts, shuts down and restarts a system."""

DOCUMENTATION = """
module: power
short_description: Starts, shuts down and restarts a system of an ACP cluster
description:
  - Waits until the operation is complete, but not until the guest has booted. Supports check mode.
extends_documentation_fragment: [acp.cluster.connection]
options:
  name:
    description: Name of the system.
    type: str
    required: true
  state:
    description: V(running) also resumes a paused system. V(stopped) and V(restarted) ask the guest to shut down.
    type: str
    choices: [running, stopped, restarted]
    required: true
  timeout:
    description: Seconds that the guest gets to shut down, at most 240.
    type: int
    default: 60
  force:
    description: Whether to power off the system after this time. Otherwise the task fails, and the system keeps running.
    type: bool
    default: false
"""

EXAMPLES = """
- acp.cluster.power: {name: web, state: running}
"""

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.api import OPTIONS, Api, ApiError, path_of

# Maximum of the option timeout, which leaves time within the request to power off and to start.
TIMEOUT_MAX_S = 240


def operation(wanted, state):
    """Returns the operation that leads to the wanted state, or None."""
    if wanted == state:
        return None
    if wanted == "running":
        return "resume" if state == "paused" else "start"
    return "shutdown" if wanted == "stopped" else "restart"


def switch(module, api):
    params = module.params
    try:
        system = api.send("GET", path_of("system", params["name"]))
    except ApiError as error:
        if not (module.check_mode and error.code == "NotFound"):
            raise
        module.warn(f"an earlier task must create the system: {error}")
        return True
    verb = operation(params["state"], (system["status"] or {}).get("state"))
    if verb is None or module.check_mode:
        return verb is not None
    limits = {"within_ms": params["timeout"] * 1000, "force": params["force"]}
    api.send("POST", path_of("system", system["uid"], verb), limits if verb in ("shutdown", "restart") else None)
    return True


def main():
    options = {
        "name": {"type": "str", "required": True},
        "state": {"type": "str", "choices": ["running", "stopped", "restarted"], "required": True},
        "timeout": {"type": "int", "default": 60},
        "force": {"type": "bool", "default": False},
    }
    module = AnsibleModule({**OPTIONS, **options}, supports_check_mode=True)
    if not 0 <= module.params["timeout"] <= TIMEOUT_MAX_S:
        module.fail_json(msg=f"timeout: give 0 to {TIMEOUT_MAX_S} seconds")
    try:
        module.exit_json(changed=switch(module, Api(module.params)))
    except ApiError as error:
        module.fail_json(msg=f"system {module.params['name']}: {error}")


if __name__ == "__main__":
    main()
