"""A directory in which Terraform or OpenTofu runs, with the provider installed as the documentation says."""

import json
import platform
import shutil
from pathlib import Path

from node import BIN, run

PROGRAMS = [program for program in ("tofu", "terraform") if shutil.which(program)]
assert PROGRAMS, "neither tofu nor terraform is in PATH"
HEAD = 'terraform {\n  required_providers {\n    acp = { source = "acp.internal/acp/acp" }\n  }\n}\n'
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


class Workspace:
    def __init__(self, program, key_file, config):
        self.program, self.directory = program, Path(program).resolve()
        plugins = self.directory / ".terraform.d/plugins/acp.internal/acp/acp/0.1.0"
        plugins /= f"linux_{ARCHITECTURES[platform.machine()]}"
        plugins.mkdir(parents=True)
        (plugins / "terraform-provider-acp").symlink_to(BIN / "terraform-provider-acp")
        (self.directory / "empty.tfrc").touch()
        self.env = {
            "HOME": str(self.directory),
            "TF_CLI_CONFIG_FILE": str(self.directory / "empty.tfrc"),
            "TF_CLI_ARGS": "-no-color",
            "CHECKPOINT_DISABLE": "1",
            "ACP_KEY_FILE": key_file,
        }
        self.write(config)
        self.run("init")

    def write(self, config):
        (self.directory / "main.tf").write_text(HEAD + config)

    def set(self, **variables):
        self.env.update({f"TF_VAR_{name}": str(value) for name, value in variables.items()})

    def run(self, line, env=None, **expected):
        return run(self.program, f"-chdir={self.directory}", *line.split(), env={**self.env, **(env or {})}, **expected)

    def is_settled(self, **env):
        self.run("plan -detailed-exitcode", env=env)

    def apply(self, added, changed, destroyed, says=()):
        """Applies the configuration, checks the numbers of changes, and that the next plan is empty."""
        plan = f"{added} to add, {changed} to change, {destroyed} to destroy"
        said = self.run("apply -auto-approve", says=[plan, *says])
        assert "hush" not in said, f"a secret is shown: {said}"
        self.is_settled()

    def outputs(self):
        return {name: output["value"] for name, output in json.loads(self.run("output -json")).items()}
