"""Simulated faults for clusters that `atoll dev` runs: a peer is cut off from the network, or its disk is full.

They act between this process and the operating system: the kernel drops what arrives at the process's sockets, and
`os.statvfs` reports no free space. So the rest of the peer runs the same code as always.

The variable ATOLL_DEV_SOCKET names the socket of the `atoll dev` that started the peer. The peer connects to it, and
reads a line of JSON whenever its faults change: {"cut": true, "full": false}. When that `atoll dev` ends, all faults
end. A line {"starting": [NAME, ...]} names the peers that have yet to join.
"""

import asyncio
import ctypes
import errno
import json
import logging
import os
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

from peer.health.status.local.arrivals import ARRIVALS, STARTS_S

AGAIN_S: Final = 1.0
SETTLED_S: Final = 0.1
"""Connections that were being opened when a peer was cut off are open after this time, and are then closed, too."""
SO_ATTACH_FILTER, SO_DETACH_FILTER = 26, 27
OUTWARD: Final = ("connect", "connect_ex", "sendto")
"""The methods of `socket.socket` that are replaced while the peer is cut off."""
log = logging.getLogger(__name__)

_drop_all = ctypes.create_string_buffer(struct.pack("=HBBI", 0x06, 0, 0, 0), 8)
"""A packet filter of one instruction, which drops every packet."""
_statvfs = os.statvfs


def dev_socket() -> str:
    """The socket of the `atoll dev` that runs this peer; "" if none does."""
    return os.environ.get("ATOLL_DEV_SOCKET", "")


async def simulate(data: Path) -> None:
    """Simulate the faults that `atoll dev` asks for, until cancelled. The name of `data`, the data directory, tells it
    which peer this is. If the connection ends, all faults end and the peer connects again. Returns at once if no `atoll
    dev` runs this peer."""
    path = dev_socket()
    while path:
        try:
            with suppress(OSError, ValueError, asyncio.IncompleteReadError):
                await _follow(path, data)
        finally:
            report_full(False)
            restore_network()
        await asyncio.sleep(AGAIN_S)


async def _follow(path: str, data: Path) -> None:
    """Connect to `atoll dev` and simulate the faults that it asks for. Returns when the connection ends. Raises OSError
    if it fails, ValueError for a line that is not JSON."""
    reader, writer = await asyncio.open_unix_connection(path)
    try:
        writer.write(json.dumps({"obeys": data.name}).encode() + b"\n")
        while line := await reader.readline():
            wanted = json.loads(line)
            if "starting" in wanted:
                ARRIVALS.expect(((name, "") for name in wanted["starting"]), STARTS_S)
                continue
            log.warning("atoll dev wants these faults: %s", wanted)
            report_full(bool(wanted.get("full")))
            restore_network()
            if wanted.get("cut"):
                cut_network()
                await asyncio.sleep(SETTLED_S)
                cut_network()
            writer.write(b"{}\n")
    finally:
        writer.close()


# --- the disk


def report_full(full: bool) -> None:
    """Set whether `os.statvfs` reports to this process that no space is free."""
    os.statvfs = _without_room if full else _statvfs


def _without_room(path: Any) -> os.statvfs_result:
    """The real result of `os.statvfs`, but with no free blocks."""
    real = _statvfs(path)
    return os.statvfs_result((*real[:3], 0, 0, *real[5:]))


# --- the network


def cut_network() -> None:
    """Cut this process off from the network. Open connections break, outgoing ones fail, and incoming packets are
    dropped. Unix sockets still work."""
    for name in OUTWARD:
        setattr(socket.socket, name, _unreachable(getattr(socket.socket.__base__, name)))
    for one in _sockets():
        if _is_connected(one):
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
        else:
            program = struct.pack("@HP", 1, ctypes.addressof(_drop_all))
            one.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)


def restore_network() -> None:
    """Undo `cut_network`, if it is in effect. The connections that it broke stay closed."""
    patched = [name for name in OUTWARD if name in vars(socket.socket)]
    for name in patched:
        delattr(socket.socket, name)
    for one in _sockets() if patched else ():
        with suppress(OSError):  # it has no filter
            one.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)


def _unreachable(real: Callable[..., Any]) -> Callable[..., Any]:
    """A method that raises ENETUNREACH, except for Unix sockets, for which it calls `real`."""

    def refuse(self: socket.socket, *arguments: Any) -> Any:
        """Call `real` on a Unix socket; raise ENETUNREACH on any other."""
        if self.family == socket.AF_UNIX:
            return real(self, *arguments)
        raise OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))

    return refuse


def _sockets() -> Iterator[socket.socket]:
    """Yield a duplicate of every IPv4 and IPv6 socket of this process. Each duplicate is closed at the next step."""
    for name in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            if not os.readlink(f"/proc/self/fd/{name}").startswith("socket:"):
                continue
            with closing(socket.socket(fileno=os.dup(int(name)))) as one:
                if one.family in (socket.AF_INET, socket.AF_INET6):
                    yield one


def _is_connected(one: socket.socket) -> bool:
    """Whether this is a TCP connection that is still open."""
    with suppress(OSError):
        one.getpeername()
        return one.type == socket.SOCK_STREAM
    return False
