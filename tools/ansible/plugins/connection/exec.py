"""Connection to a container, with `acpctl exec`."""

# Ansible lets the facts of a host replace its variables, except those that begin with ansible_ssh_. With other names, a
# container could choose the program that runs on the user's machine.
DOCUMENTATION = """
name: exec
short_description: Runs tasks in a container of an ACP cluster
description:
  - Uses C(acpctl exec), so the container needs neither a network nor an SSH server. It needs C(sh) and C(cat), and Python for
    most modules. The caller needs the scope C(exec).
  - The inventory C(acp.cluster.systems) selects this connection, and sets its variables.
options:
  acpctl:
    description: The program C(acpctl), with the options that select the cluster.
    type: list
    elements: str
    default: [acpctl]
    vars: [{name: ansible_ssh_acpctl}]
  system:
    description: Name or uid of the container.
    type: str
    vars: [{name: inventory_hostname}, {name: ansible_ssh_acp_system}]
  remote_user:
    description: User who runs the tasks. The default is the user of the container's program.
    type: str
    ini: [{section: defaults, key: remote_user}]
    env: [{name: ANSIBLE_REMOTE_USER}]
    vars: [{name: ansible_user}]
    cli: [{name: user}]
    keyword: [{name: remote_user}]
"""

import shlex
import subprocess

from ansible.errors import AnsibleConnectionFailure, AnsibleError
from ansible.plugins.connection import ConnectionBase

from ..module_utils.api import failure_of


class Connection(ConnectionBase):
    transport = "acp.cluster.exec"
    has_pipelining = True
    # Without a terminal, nothing speaks against it, and a task needs one call instead of five.
    always_pipeline_modules = True

    def _connect(self):
        self._connected = True
        return self

    def close(self):
        self._connected = False

    def run(self, script, **streams):
        user = self.get_option("remote_user")
        command = [*self.get_option("acpctl"), "-o", "json", "exec", *([f"--user={user}"] if user else [])]
        command += [self.get_option("system"), "--", "/bin/sh", "-c", script]
        try:
            done = subprocess.run(command, stderr=subprocess.PIPE, check=False, **{"stdout": subprocess.PIPE, **streams})
        except OSError as error:
            raise AnsibleConnectionFailure(f"cannot run acpctl: {error}; put it into PATH") from error
        if done.returncode and failure_of(done.stderr):
            raise AnsibleConnectionFailure(failure_of(done.stderr))
        return done

    def exec_command(self, cmd, in_data=None, sudoable=True):
        super().exec_command(cmd, in_data=in_data, sudoable=sudoable)
        if sudoable and self.become and self.become.get_option("become_pass"):
            raise AnsibleError("acp.cluster.exec cannot enter the password of become; set remote_user to root instead")
        done = self.run(cmd, input=in_data or b"")
        return done.returncode, done.stdout, done.stderr

    def copy(self, script, path, **streams):
        done = self.run(f"{script}{shlex.quote(path)}", **streams)
        if done.returncode:
            raise AnsibleError(f"cannot copy {path}: {done.stderr.decode(errors='replace').strip()}")

    def put_file(self, in_path, out_path):
        super().put_file(in_path, out_path)
        with open(in_path, "rb") as file:
            self.copy("cat >", out_path, stdin=file)

    def fetch_file(self, in_path, out_path):
        super().fetch_file(in_path, out_path)
        with open(out_path, "wb") as file:
            self.copy("cat <", in_path, stdin=subprocess.DEVNULL, stdout=file)
