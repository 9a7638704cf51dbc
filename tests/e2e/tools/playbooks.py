"""The Ansible collection: both modules and the inventory."""

import json
import sys
from pathlib import Path

from node import acpctl, key, run, show, tls_proxy

HERE, TOOLS = Path(__file__).parent, Path(sys.executable).parent
url, fingerprint, certificate = tls_proxy()

with key("ansible", "write") as key_file:
    ENV = {"HOME": str(Path.cwd()), "LC_ALL": "C.UTF-8", "ACP_KEY_FILE": key_file, "ACP_URL": url}
    PINNED = {**ENV, "ACP_FINGERPRINT": fingerprint}

    def play(options, changed, says=(), env=PINNED, status=0):
        command = [TOOLS / "ansible-playbook", "-vvv", "--diff", HERE / "shop.yml", "-e", "state=present"]
        said = run(*command, *options.split(), env=env, status=status, says=[f"changed={changed} ", *says])
        assert "hush" not in said, f"a secret is shown: {said}"

    run(TOOLS / "ansible-galaxy", "collection", "install", HERE.parents[2] / "tools/ansible", env=ENV)
    run(TOOLS / "ansible-doc", "acp.cluster.object", "acp.cluster.power", env=ENV, says=["fingerprint", "restarted"])
    play("", 0, says=[fingerprint], env={**ENV, "ACP_FINGERPRINT": "0" * 64}, status=2)
    play("--check", 3, says=["10.78.98.1/24"])
    acpctl("network show played", status=2)
    play("", 3)
    play("", 0, env={**ENV, "ACP_CA_FILE": certificate})
    acpctl("system set played --cpus 2")
    play("", 0)
    play("-e replace=true --check", 1, says=['- "cpus": 2', '+ "cpus": 1'])
    assert show("system", "played")["spec"]["cpus"] == 2

    Path("acp.yml").write_text("plugin: acp.cluster.systems\nwhere: tag=prod\ncompose: {rack: acp_tags.rack}\n")
    inventory = json.loads(run(TOOLS / "ansible-inventory", "-i", "acp.yml", "--list", env=PINNED))
    for group in ("tag_prod", "tag_rack_12", "state_running", "node_n1"):
        assert inventory[group]["hosts"] == ["played"], inventory
    host = json.dumps(inventory["_meta"]["hostvars"]["played"])
    assert "10.78.98.2" in host and '"rack"' in host, host

    play("-e replace=true -e power=stopped", 2)
    play("-e replace=true -e power=stopped", 0)
    play("-e state=absent", 2)
    play("-e state=absent", 0)
