"""What the peers of one machine share: the listening sockets for clients, their inboxes, and a board in shared memory.

The supervisor makes them before it forks. The board has no lock, so a process that is frozen or killed while it
writes holds up nobody.
"""

import json
import mmap
import os
import secrets
import socket
import struct
import zlib
from enum import IntEnum
from typing import Final, Literal, NamedTuple

from peer.base.accepting import resolve, unusable_port
from peer.base.remedies import SERVICE_CONFIG
from peer.base.reports.disk_fault import DiskFault
from peer.base.reports.report import UnusedDatabase
from peer.base.stop_notice import StopNotice

SLOTS: Final = 64
BACKLOG: Final = 4096
NOTICE_BYTES: Final = 2 << 20
TEXT_LETTERS: Final = 600
"""Longer texts of a notice are cut."""

Port = Literal[0, 1]
S3: Final = 0
API: Final = 1

_FITNESS, _CONNECTIONS, _LOOKS, _MEMBER, _STANDING, _LISTENER, _HANGS, _COLUMNS = 0, 1, 3, 5, 6, 7, 8, 9
_STAMPS: Final = 1024
_NOTICE_AT: Final = (_COLUMNS * SLOTS + _STAMPS) * 8
_HEAD: Final = struct.Struct("II")


class Fitness(IntEnum):
    """How well a peer can serve clients. Connections go to the fittest peers of a machine."""

    ABSENT = 0
    WAITING = 1
    """It takes no part in the ring yet."""
    LEAVING = 2
    SLOW_DISK = 3
    NOT_READY = 4
    READY = 5


class Standing(IntEnum):
    """Of one of the two disks of a mirror. Any disk may resign."""

    NEEDS_TWIN = 0
    WHOLE = 1
    """It could go on alone."""
    RESIGNED = 2
    """Its disk has failed, and its process ends."""


class DiskNotice(NamedTuple):
    """One disk as the supervisor sees it. `member`: the id of the member that is or was there, or "". `problem` and
    `remedy` are "" if all is well. `hardware` and `shares` are those of `peer.runtime.machine.disks.DiskPlan`."""

    path: str
    state: str
    member: str
    problem: str
    remedy: str
    hardware: str = ""
    shares: str = ""
    fault: DiskFault = {}  # noqa: RUF012


class Notice(NamedTuple):
    """What the supervisor tells its peers. The machine is not ready while there are `waits`."""

    waits: tuple[str, ...] = ()
    disks: tuple[DiskNotice, ...] = ()
    absent: tuple[str, ...] = ()
    """The members whose path holds something else now, or nothing."""
    machine: tuple[str, str, bool] = ("", "", False)
    """`name`, `host_name` and `given` of a `MachineReport`."""
    ports: tuple[int, ...] = ()
    """The peer ports of the members."""
    unused: tuple[UnusedDatabase, ...] = ()
    unapplied: tuple[str, ...] = ()
    """What is wrong with the file of `--apply`, on a machine that is ready."""


class Board:
    """Anonymous shared memory: the supervisor's notice, and a slot for each peer."""

    def __init__(self) -> None:
        self._memory = mmap.mmap(-1, _NOTICE_AT + _HEAD.size + NOTICE_BYTES)
        numbers = memoryview(self._memory)[:_NOTICE_AT].cast("Q")
        self._columns = [numbers[column * SLOTS : (column + 1) * SLOTS] for column in range(_COLUMNS)]
        self._read = (0, 0), Notice()
        self.fitness = self._columns[_FITNESS]
        """By slot."""
        self.connections = self._columns[_CONNECTIONS : _CONNECTIONS + 2]
        """By port and slot: how many are open."""
        self.looks = self._columns[_LOOKS : _LOOKS + 2]
        """By port and slot: a count that rises while the peer attends to new connections."""
        self.standing = self._columns[_STANDING]
        """By slot."""
        self.hangs = self._columns[_HANGS]
        """By slot, for a peer that has resigned: whether its disk hangs. Otherwise it is read-only."""
        self.listeners = self._columns[_LISTENER]
        """By slot: the id of the member that reads the slot's inbox, or 0."""
        self.stamps = numbers[_COLUMNS * SLOTS :]
        """Counts that rise when a peer changes a record that its siblings may have cached (`accounts.fresh`)."""
        self.previews = memoryview(mmap.mmap(-1, SLOTS))
        """By slot: how many previews are being made."""
        self.others_alert = mmap.mmap(-1, 1)
        """One byte: whether peers of other machines name all receivers of this machine's alerts."""
        self.booked_s = memoryview(mmap.mmap(-1, 16)).cast("d")
        """`Bandwidth.booked_s` of all peers."""
        self.draining = memoryview(mmap.mmap(-1, SLOTS))
        """By slot: whether the peer stops, and may still have requests."""
        self.stop_notice = StopNotice()
        self.id = secrets.token_hex(8)

    def enter(self, slot: int, member: str) -> None:
        """The peer in this slot runs as the member with this id."""
        self._columns[_MEMBER][slot] = int(member, 16)

    def members(self) -> list[str]:
        """The ids of the peers that serve clients."""
        return [f"{number:016x}" for number in self._columns[_MEMBER] if number]

    def standing_of(self, member: str) -> int | None:
        """The member's Standing; None unless its peer serves clients."""
        slots = (slot for slot, number in enumerate(self._columns[_MEMBER]) if number == int(member, 16))
        return next((self.standing[slot] for slot in slots), None)

    def is_drained(self) -> bool:
        """Whether no stopping peer needs its siblings any more. One with a fitness may not have seen its signal yet."""
        return not (self.stop_notice.is_given and any(self.fitness)) and not any(self.draining)

    def resign(self, slot: int, hangs: bool = False) -> None:
        """The peer in this slot will do nothing more."""
        self.hangs[slot] = hangs
        self.fitness[slot], self.standing[slot] = Fitness.ABSENT, Standing.RESIGNED

    def release(self, slot: int) -> None:
        """The process in this slot has ended."""
        self.clear(slot)
        self.draining[slot] = False

    def clear(self, slot: int) -> None:
        """The peer in this slot takes no more clients."""
        for column in (
            self.fitness,
            *self.connections,
            self._columns[_MEMBER],
            self.standing,
            self.listeners,
            self.previews,
        ):
            column[slot] = 0

    def post(self, notice: Notice) -> None:
        """Replace the notice. Only the supervisor calls this."""
        waits = [text[:TEXT_LETTERS] for text in notice.waits[:SLOTS]]
        # A path or command in a fault would be wrong if it were cut, so it is left out instead.
        disks = [
            [
                *(text[:TEXT_LETTERS] for text in texts),
                {key: value for key, value in fault.items() if len(str(value)) <= TEXT_LETTERS},
            ]
            for *texts, fault in notice.disks[:SLOTS]
        ]
        parts = [waits, disks, notice.absent[:SLOTS], notice.machine, notice.ports, notice.unused[:SLOTS]]
        parts.append([text[:TEXT_LETTERS] for text in notice.unapplied[:3]])
        body = json.dumps(parts, ensure_ascii=False).encode(errors="backslashreplace")
        whole = _HEAD.pack(len(body), zlib.crc32(body)) + body
        self._memory[_NOTICE_AT : _NOTICE_AT + len(whole)] = whole

    def notice(self) -> Notice:
        """The newest notice. While one is half written, the one that this process read before."""
        head = _HEAD.unpack_from(self._memory, _NOTICE_AT)
        if head != self._read[0]:
            body = self._memory[_NOTICE_AT + _HEAD.size : _NOTICE_AT + _HEAD.size + head[0]]
            if body and zlib.crc32(body) == head[1]:
                waits, disks, *others = json.loads(body)
                disks = tuple(DiskNotice(*disk) for disk in disks)
                self._read = head, Notice(tuple(waits), disks, *map(tuple, others))
        return self._read[1]


class Shared(NamedTuple):
    """What a peer inherits from the supervisor. It never closes the sockets."""

    s3: socket.socket
    api: socket.socket
    board: Board
    slot: int
    inboxes: tuple[socket.socket, ...] = ()
    disks: int = 1
    """How many the machine was given. Their peers share its memory."""
    machine: str = ""
    has_returned: bool = False
    """Whether the disk's previous process ended just after it was admitted under a new id."""


def is_service() -> bool:
    """Whether systemd runs this process with the settings file of `atoll setup`."""
    return "INVOCATION_ID" in os.environ and os.environ.get("ATOLL_CONFIG") == SERVICE_CONFIG


def inboxes() -> tuple[socket.socket, ...]:
    """A socket for each slot, on which its peer receives connections from siblings (`peer.network.rpc.siblings`). They are
    paired: what is sent on that of `slot ^ 1` arrives at that of `slot`. None blocks."""
    pairs = (socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET) for _ in range(SLOTS // 2))
    ends = tuple(end for pair in pairs for end in pair)
    for end in ends:
        end.setblocking(False)
    return ends


def listen(host: str, port: int) -> socket.socket:
    """A listening socket that does not block. Raises StartupError, with a remedy, if the address cannot be used."""
    resolve(host)
    try:
        family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        sock = socket.create_server(address, family=family, backlog=BACKLOG)
    except OSError as error:
        raise unusable_port(error, host, port, "clients", "--port") from error
    sock.setblocking(False)
    return sock
