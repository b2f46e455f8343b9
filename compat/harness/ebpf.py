"""Attaches an eBPF program to a link's ingress that routes like Cilium's host routing: straight to another link.

    python3 ebpf.py POD_LINK UPLINK

Packets for 10.0.0.0/8, fc00::/6 and all that is not IP still go up the stack.
`tc qdisc delete dev POD_LINK clsact` ends it.
"""

import ctypes
import os
import platform
import socket
import struct
import subprocess
import sys

SYS_BPF = {"x86_64": 321, "aarch64": 280}[platform.machine()]
PROG_LOAD, OBJ_PIN, SCHED_CLS, REDIRECT_NEIGH = 5, 6, 3, 152
CLONE_NEWNS = 0x20000
LIBC = ctypes.CDLL(None, use_errno=True)


def program(uplink: int) -> bytes:
    # Opcode, source and destination register, jump offset, constant.
    instructions = [
        (0xBF, 0x16, 0, 0),  # r6 = r1
        (0x28, 0, 0, 12),  # r0 = EtherType
        (0x55, 0, 3, 0x0800),  # if not IPv4, skip 3
        (0x30, 0, 0, 14 + 16),  # r0 = first byte of the destination
        (0x15, 0, 10, 10),  # if 10, pass
        (0x05, 0, 3, 0),  # redirect
        (0x55, 0, 8, 0x86DD),  # if not IPv6, pass
        (0x30, 0, 0, 14 + 24),  # r0 = first byte of the destination
        (0x35, 0, 6, 0xFC),  # if at least 0xfc, pass
        (0xB7, 1, 0, uplink),
        *((0xB7, register, 0, 0) for register in (2, 3, 4)),
        (0x85, 0, 0, REDIRECT_NEIGH),
        (0x95, 0, 0, 0),  # exit
        (0xB7, 0, 0, 0),  # pass: r0 = TC_ACT_OK
        (0x95, 0, 0, 0),
    ]
    return b"".join(struct.pack("BBhi", *one) for one in instructions)


def checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def bpf(command: int, attributes: bytes) -> int:
    return checked(LIBC.syscall(SYS_BPF, command, attributes, len(attributes)))


def attach(link: str, uplink: str) -> None:
    code = program(socket.if_nametoindex(uplink))
    buffers = [ctypes.create_string_buffer(one) for one in (code, b"Apache-2.0", b"/tmp/program")]
    instructions, licence, path = map(ctypes.addressof, buffers)
    loaded = bpf(PROG_LOAD, struct.pack("IIQQ", SCHED_CLS, len(code) // 8, instructions, licence))
    # tc takes a loaded program only from a bpf file system, which ends with this process.
    checked(LIBC.unshare(CLONE_NEWNS))
    subprocess.run("mount --make-rprivate / && mount -t bpf bpf /tmp", shell=True, check=True)
    bpf(OBJ_PIN, struct.pack("QI", path, loaded))
    subprocess.run(["tc", "qdisc", "replace", "dev", link, "clsact"], check=True)
    subprocess.run(["tc", "filter", "add", "dev", link, "ingress", "bpf", "da", "pinned", "/tmp/program"], check=True)


if __name__ == "__main__":
    attach(*sys.argv[1:])
