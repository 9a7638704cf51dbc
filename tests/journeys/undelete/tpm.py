"""Writes a secret of 32 bytes to the non-volatile memory of a TPM 2.0 (`write SECRET`), or prints it (`read`)."""

import struct
import sys

DEFINE_SPACE, WRITE, READ = 0x12A, 0x137, 0x14E
WITH_SESSIONS, OWNER, INDEX, SHA256, OWNER_READS_AND_WRITES = 0x8002, 0x40000001, 0x01500016, 0xB, 0x20002
EMPTY_PASSWORD = struct.pack(">IIHBH", 9, 0x40000009, 0, 0, 0)
SIZE = 32


def call(command, handles, parameters):
    body = struct.pack(f">{len(handles)}I", *handles) + EMPTY_PASSWORD + parameters
    with open("/dev/tpmrm0", "r+b", buffering=0) as tpm:
        tpm.write(struct.pack(">HII", WITH_SESSIONS, 10 + len(body), command) + body)
        response = tpm.read(4096)
    if code := int.from_bytes(response[6:10], "big"):
        sys.exit(f"TPM error {code:#x}")
    return response[14:]


if sys.argv[1] == "write":
    call(DEFINE_SPACE, [OWNER], struct.pack(">HHIHIHH", 0, 14, INDEX, SHA256, OWNER_READS_AND_WRITES, 0, SIZE))
    call(WRITE, [OWNER, INDEX], struct.pack(f">H{SIZE}sH", SIZE, sys.argv[2].encode(), 0))
else:
    print(call(READ, [OWNER, INDEX], struct.pack(">HH", SIZE, 0))[2 : 2 + SIZE].decode())
