"""Makes a stored site, or starts a node on a copy of one. Needs root. ../README.md has examples."""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True

import make
import node

RELEASES = Path(__file__).resolve().parent.parent


def make_site(number, programs, directory):
    target = RELEASES / number
    if target.exists():
        sys.exit(f"cannot make the site of format {number}: it exists, and a stored site is never written again")
    offset_s = make.START_S - int(time.time())
    node.install(programs, directory, offset_s)
    node.enter(directory)
    (directory / "result").mkdir()
    make.Site(number, programs / "xtask", offset_s).make(directory / "result")
    shutil.copytree(directory / "result", target)
    return 0


def open_site(number, programs, directory, command):
    source = RELEASES / number
    node.run("tar", "--extract", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--file", source / "site.tar.xz", "-C", directory)
    node.install(programs, directory, json.loads((source / "facts.json").read_text())["stopped_s"] + 60 - int(time.time()))
    node.enter(directory)
    # The path of a node determines the names of its namespace and cgroups.
    n1 = node.Node("n1", (node.SITE / "n1").rename(node.SITE / f"n1-{os.getpid()}"), programs / "xtask")
    try:
        n1.resume()
        enter = ["nsenter", "--net", "--target", str(n1.guard())]
        return subprocess.run(enter + (command or ["bash"]), env={**n1.environment, "NODE_DIR": n1.dir}).returncode
    finally:
        n1.stop()


def main():
    parser = argparse.ArgumentParser(prog="script", description=__doc__)
    parser.add_argument("verb", choices=["make", "open"])
    parser.add_argument("format")
    parser.add_argument("programs", type=Path, help="directory with acp, acp-shim, acpctl, acp-backup-worker and xtask")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="for open: runs in the node's network; default: a shell")
    arguments = parser.parse_args()
    if not os.environ.pop("ACP_SITE_IS_PRIVATE", None):
        os.execvp("unshare", ["unshare", "--mount", "env", "ACP_SITE_IS_PRIVATE=1", sys.executable, *sys.argv])
    programs, directory = arguments.programs.resolve(), Path(tempfile.mkdtemp(prefix="acp-site-"))
    directory.chmod(0o755)
    print(f"the site is in {directory}, which is kept after a failure", file=sys.stderr)
    try:
        if arguments.verb == "make":
            status = make_site(arguments.format, programs, directory)
        else:
            status = open_site(arguments.format, programs, directory, arguments.command)
    finally:
        shutil.rmtree(directory / "bin", ignore_errors=True)
    if status == 0:
        shutil.rmtree(directory)
    return status


sys.exit(main())
