"""Tags and names that another user has chosen, with the oldest and the newest supported Ansible."""

import json
import sys
from pathlib import Path

from node import BIN, acpctl, key, run

HERE, NEWEST = Path(__file__).parent, Path(sys.executable).parent
OLDEST = NEWEST.parents[1] / "venv-ansible-oldest/bin"
MARK = Path("ran").resolve()
TEMPLATE = f'{{{{ lookup("pipe", "touch {MARK}") }}}}'
INVENTORY = """
plugin: acp.cluster.systems
where: tag=team
strict: true
compose: {team: acp_tags.team}
groups: {teams: acp_tags.team | length > 0}
keyed_groups: [{key: acp_tags.team}]
"""
PLAYBOOK = """
- hosts: hostile
  gather_facts: false
  tasks:
    - acp.cluster.object: {kind: system, name: hostile}
      delegate_to: localhost
      register: found
    - copy:
        content: "{{ [acp_tags.team, team, found.spec.notes.tags.team] | join('|') }}"
        dest: "{{ playbook_dir }}/seen"
      delegate_to: localhost
"""

Path("acp.yml").write_text(INVENTORY)
Path("play.yml").write_text(PLAYBOOK)
for name in ("hostile", "localhost", "all", "teams", "node_n1"):
    run(BIN / "acpctl", "--context", "local", "system", "create", name, "--tag", f"team={TEMPLATE}")
with key("inventory", "write") as key_file:
    ENV = {"HOME": str(Path.cwd()), "LC_ALL": "C.UTF-8", "ACP_KEY_FILE": key_file}
    run(NEWEST / "ansible-galaxy", "collection", "install", HERE.parents[2] / "tools/ansible", env=ENV)
    for tools in (OLDEST, NEWEST):
        listed = run(tools / "ansible-inventory", "-i", "acp.yml", "--list", env=ENV)
        assert not MARK.exists(), f"the inventory of {tools} has run a tag"
        assert json.loads(listed)["teams"]["hosts"] == json.loads(listed)["project_default"]["hosts"] == ["hostile"], listed
        run(tools / "ansible-playbook", "-i", "acp.yml", "play.yml", env=ENV, says=["localhost is left out"])
        assert not MARK.exists(), f"the playbook of {tools} has run a tag"
        assert Path("seen").read_text().split("|") == [TEMPLATE] * 3
        Path("seen").unlink()
acpctl("system delete --purge hostile localhost all teams node_n1")
