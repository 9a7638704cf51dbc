"""Performs the VNC handshake through a node's web server, like a program with an API key: vnc.py PORT SYSTEM, with the key in ACP_KEY."""

import os
import socket
import ssl
import struct
import sys


def open_socket(port, path, key):
    """A WebSocket; what the server says first may come with its answer."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    stream = context.wrap_socket(socket.create_connection(("127.0.0.1", port), timeout=30))
    head = [
        f"GET {path} HTTP/1.1", "Host: localhost", "Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Protocol: binary", f"Authorization: Bearer {key}",
    ]
    stream.sendall("\r\n".join([*head, "", ""]).encode())
    reader = stream.makefile("rb")
    status = reader.readline().decode().strip()
    lines = iter(reader.readline, b"\r\n")
    length = sum(int(line.split(b":")[1]) for line in lines if line.lower().startswith(b"content-length"))
    if " 101 " not in status:
        sys.exit(f"{status} {reader.read(length).decode()}")
    return stream, reader


def receive(reader):
    _kind, length = reader.read(2)
    if length == 126:
        (length,) = struct.unpack(">H", reader.read(2))
    return reader.read(length)


def send(stream, data):
    stream.sendall(bytes([0x82, 0x80 | len(data), 0, 0, 0, 0]) + data)


stream, reader = open_socket(int(sys.argv[1]), f"/v1/systems/{sys.argv[2]}/console?screen=true", os.environ["ACP_KEY"])
print(receive(reader).decode().strip())
send(stream, b"RFB 003.008\n")
print("security", *receive(reader))
send(stream, b"\x01")
print("result", *receive(reader))
send(stream, b"\x01")
width, height = struct.unpack(">HH", receive(reader)[:4])
print("size", width, height)
