"""Finds one TCP socket through sock_diag(7). Reading /proc/net/tcp takes a hundred times as long, which stalls a relay."""

import socket
import struct

Address = tuple[str, int]

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
HEADER = struct.Struct("=IHHII")
# The place of `idiag_inode` in `inet_diag_msg`.
INODE_OFFSET = 68


def inode_of(local: Address, remote: Address) -> int | None:
    """None if no IPv4 socket has these ends."""
    request = struct.pack("=BBxxi", socket.AF_INET, socket.IPPROTO_TCP, -1)  # In any state.
    request += struct.pack("!HH16s16s", local[1], remote[1], socket.inet_aton(local[0]), socket.inet_aton(remote[0]))
    request += struct.pack("=Iq", 0, -1)  # On any interface, and without a cookie.

    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(HEADER.pack(HEADER.size + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0) + request)
        reply = kernel.recv(4096)
    if HEADER.unpack_from(reply)[1] != SOCK_DIAG_BY_FAMILY:
        return None
    return int(struct.unpack_from("=I", reply, HEADER.size + INODE_OFFSET)[0])
