"""A resolver of the host: holds port 53 of all addresses, and answers every query at 127.0.0.53 with 192.0.2.9."""

import socket


def bound(kind: socket.SocketKind, address: str) -> socket.socket:
    made = socket.socket(socket.AF_INET, kind)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    made.bind((address, 53))
    return made


tcp, udp = bound(socket.SOCK_STREAM, "0.0.0.0"), bound(socket.SOCK_DGRAM, "0.0.0.0")
tcp.listen()
stub = bound(socket.SOCK_DGRAM, "127.0.0.53")
while True:
    query, client = stub.recvfrom(512)
    question = query[12 : query.index(0, 12) + 5]
    header, record = bytes.fromhex("8180 0001 0001 0000 0000"), bytes.fromhex("c00c 0001 0001 0000003c 0004 c0000209")
    stub.sendto(query[:2] + header + question + record, client)
