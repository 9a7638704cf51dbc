"""Disks, images and certificates from which a site is made."""

import hashlib
import io
import json
import tarfile
from pathlib import Path

from node import run

DISK_BYTES = 1 << 20
FIRST_BYTES = 4096


def disk(path, letter):
    """Writes a qcow2 disk that begins with a repeated letter."""
    run("qemu-img", "create", "-f", "qcow2", path, DISK_BYTES)
    overwrite(path, letter)
    return path


def overwrite(volume, letter):
    """Replaces the letter of a volume that is not in use, as its guest would."""
    run("qemu-io", "-f", "qcow2", "-c", f"write -P {ord(letter)} 0 {FIRST_BYTES}", volume)


def uefi_disk(path):
    """Writes a raw disk that has only an EFI system partition."""
    path.write_bytes(bytes(DISK_BYTES))
    run("parted", "--script", path, *"mklabel gpt mkpart boot 64s 1023s set 1 esp on".split())
    return path


def iso(path):
    """Writes an ISO 9660 image without files."""
    blocks = 20
    descriptor = bytearray(b"\x01CD001\x01".ljust(2048, b"\0"))
    descriptor[80:88] = blocks.to_bytes(4, "little") + blocks.to_bytes(4, "big")
    descriptor[128:132] = (2048).to_bytes(2, "little") + (2048).to_bytes(2, "big")
    path.write_bytes((bytes(16 * 2048) + descriptor + b"\xffCD001\x01").ljust(blocks * 2048, b"\0"))
    return path


def archive(entries):
    """Returns a tar archive of (name, content or None for a directory, mode, owner)."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for name, content, mode, owner in entries:
            entry = tarfile.TarInfo(name)
            entry.mode, entry.uid, entry.gid, entry.size = mode, owner, owner, len(content or b"")
            entry.type = tarfile.DIRTYPE if content is None else tarfile.REGTYPE
            tar.addfile(entry, io.BytesIO(content or b""))
    return data.getvalue()


def container_image(path, version):
    """Writes an OCI archive with the program of probe.c."""
    program = path.with_name("probe")
    flags = "-Os -s -static -nostdlib -ffreestanding -fno-stack-protector -fno-pie -no-pie -Wl,--build-id=none,-z,noseparate-code"
    run("cc", *flags.split(), "-o", program, Path(__file__).with_name("probe.c"))
    layer = archive([
        ("probe", program.read_bytes(), 0o755, 0),
        ("etc", None, 0o755, 0),
        ("etc/passwd", b"root:x:0:0::/:/probe\napp:x:1000:1000::/home:/probe\n", 0o644, 0),
        ("etc/group", b"root:x:0:\napp:x:1000:\n", 0o644, 0),
        ("data", None, 0o755, 1000),
        ("home", None, 0o755, 1000),
        *((f"home/{name}", b"of the image", 0o644, 1000) for name in ["kept", "changed", "deleted"]),
    ])
    files = []

    def blob(media_type, content):
        digest = hashlib.sha256(content).hexdigest()
        files.append((f"blobs/sha256/{digest}", content, 0o644, 0))
        return {"mediaType": f"application/vnd.oci.image.{media_type}", "digest": f"sha256:{digest}", "size": len(content)}

    layers = [blob("layer.v1.tar", layer)]
    process = {"Entrypoint": ["/probe"], "Cmd": ["serve"], "Env": [f"VERSION={version}"]}
    config = {"architecture": "amd64", "os": "linux", "config": process, "rootfs": {"type": "layers", "diff_ids": [layers[0]["digest"]]}}
    manifest = {"schemaVersion": 2, "config": blob("config.v1+json", json.dumps(config).encode()), "layers": layers}
    index = {"schemaVersion": 2, "manifests": [blob("manifest.v1+json", json.dumps(manifest).encode())]}
    head = [("oci-layout", b'{"imageLayoutVersion":"1.0.0"}', 0o644, 0), ("index.json", json.dumps(index).encode(), 0o644, 0)]
    path.write_bytes(archive([("blobs", None, 0o755, 0), ("blobs/sha256", None, 0o755, 0), *head, *files]))
    return path


def usb_devices():
    """Hides the buses of the host from this mount namespace, and shows two USB devices that do not exist."""
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/sys/bus")
    for number, serial in [(1, "A17"), (2, "B18")]:
        device = Path(f"/sys/bus/usb/devices/250-{number}")
        device.mkdir(parents=True)
        files = {"busnum": 250, "devnum": number, "devpath": number, "idVendor": "0529", "idProduct": f"000{number}", "serial": serial}
        for name, text in files.items():
            (device / name).write_text(f"{text}\n")


def certificate(directory, host):
    """Returns a self-signed certificate and its key."""
    chain, key = directory / "chain.pem", directory / "key.pem"
    options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500"
    run("openssl", *options.split(), "-subj", f"/CN={host}", "-addext", f"subjectAltName=DNS:{host}", "-out", chain, "-keyout", key)
    return chain.read_text(), key.read_text()
