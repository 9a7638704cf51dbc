"""Migrates a guest with QEMU alone, and fills or checks the memory of any guest from outside."""

import json
import random
import socket
import sys
import time

MIB = 1 << 20
# The firmware uses the first and the last megabytes below 4 GiB, wherever those are in the memory.
UNUSED = 16
PIECE = random.Random(1).randbytes(MIB)


def pieces(process, mib):
    """Yields the open memory of the process at each megabyte of its guest, and the content for it."""
    ranges = [[int(end, 16) for end in line.split()[0].split("-")] for line in open(f"/proc/{process}/maps") if " rw-p " in line]
    start = next(start for start, end in ranges if end - start == int(mib) * MIB)
    with open(f"/proc/{process}/mem", "r+b", buffering=0) as memory:
        for number in range(int(mib)):
            if UNUSED <= number % 2048 < min(int(mib), 2048) - UNUSED:
                memory.seek(start + number * MIB)
                yield memory, number.to_bytes(4, "big") + PIECE[4:]


def fill(process, mib):
    for memory, content in pieces(process, mib):
        memory.write(content)


def check(process, mib):
    assert all(memory.read(MIB) == content for memory, content in pieces(process, mib)), "the memory differs"


def connect(path):
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(path)
    lines = connection.makefile("rw")

    def call(command, **arguments):
        arguments = {name.replace("_", "-"): value for name, value in arguments.items()}
        print(json.dumps({"execute": command, "arguments": arguments}), file=lines, flush=True)
        reply = next(reply for reply in map(json.loads, lines) if "return" in reply or "error" in reply)
        assert "error" not in reply, reply
        return reply["return"]

    call("qmp_capabilities")
    return call


def wait(condition):
    deadline = time.monotonic() + 600
    while not condition():
        assert time.monotonic() < deadline, "the migration does not end"
        time.sleep(0.05)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return str(server.getsockname()[1])


def migrate(source, target):
    source, target = connect(source), connect(target)
    disks, memory = {"host": "127.0.0.1", "port": free_port()}, f"tcp:127.0.0.1:{free_port()}"
    target("nbd-server-start", addr={"type": "inet", "data": disks}, tls_creds="tls")
    target("block-export-add", type="nbd", id="disk", node_name="disk", writable=True)
    source("blockdev-add", driver="nbd", node_name="copy", export="disk", server={"type": "inet", **disks}, tls_creds="tls")
    source("blockdev-mirror", job_id="copy", device="disk", target="copy", sync="top")
    wait(lambda: source("query-jobs")[0]["status"] == "ready")
    for qemu in source, target:
        qemu("migrate-set-capabilities", capabilities=[{"capability": "multifd", "state": True}])
        qemu("migrate-set-parameters", multifd_channels=2, tls_creds="tls", max_bandwidth=100 << 30)
    source("migrate-set-capabilities", capabilities=[{"capability": "pause-before-switchover", "state": True}])
    target("migrate-incoming", uri=memory)
    source("migrate", uri=memory)
    wait(lambda: source("query-migrate")["status"] == "pre-switchover")
    source("block-job-cancel", device="copy")
    wait(lambda: not source("query-jobs"))
    source("blockdev-del", node_name="copy")
    target("nbd-server-stop")
    source("migrate-continue", state="pre-switchover")
    wait(lambda: target("query-status")["running"])


{"fill": fill, "check": check, "migrate": migrate}[sys.argv[1]](*sys.argv[2:])
