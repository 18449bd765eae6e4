"""Epochs: one peer's view of the decided ring, and its vote on the next one. `proposals` asks for the votes.

Epoch e+1 is decided by Paxos among the voters of epoch e. An epoch is persisted before it is used, and every
replica message carries its sender's epoch **tag** (generation and number in one integer).

A ring that holds rows changes in two epochs, joint and final (`proposals` says why that is safe). A ring without rows
may change in one step. Fences, which this module keeps, prevent rows from being written meanwhile:

EPOCH-1  If a member answers an EPOCH_PREPARE with `fence` and holds no rows, it is **fenced**: from that commit on it
    takes no row of epoch e. A proposer that uses fences sends accepts only when every member of e is fenced, not just
    the voters. With four members or more, the owners of a row may be a minority of the voters.
EPOCH-2  A proposer releases a fence only if it knows that no value of a lower ballot was decided or can still be.
EPOCH-3  While the commit of a newer epoch is pending, rows of the old one are refused. So no row of the old epoch
    commits after the newer epoch.
EPOCH-4  The commit that installs an epoch also stores the table of the one before, as chunks may still be where that
    table says (`earlier`).
EPOCH-5  An epoch of another cluster, partition power or chunk size is neither accepted nor installed, whatever its
    number. These are fixed when a cluster is founded, because the names and places of all data depend on them. An epoch
    of a format level that this software cannot read is refused, too.
EPOCH-6  The commit that stores a ring, or a vote for it, raises the database to the format that the ring's level needs
    (`levels`). Earlier software refuses to open such a database; its garbage collection would delete what it cannot
    read. A vote has the same effect as the ring, because it may be the one that decides the ring.
EPOCH-7  From that commit on the peer exchanges no messages with peers that read only lower levels, because they could
    install the ring. It answers no message about the ring or the vote before that.
"""

import contextlib
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, cast

import msgpack

from atoll.errors import AtollError, Refused
from peer.base.reports.records import PastEpoch
from peer.replication import messages, meta
from peer.replication.agreement.earlier import Earlier
from peer.replication.ballot import NONE
from peer.replication.env import Env, Reply, RowStore, Write, durable
from peer.replication.messages import ACK, Ack, Conflict, EpochOk, EpochPrepareOk, Failed, NoRoom, status_of
from peer.replication.quorum import Round, Send
from ring import levels
from ring.epoch import Epoch
from ring.members import DRAINING, LEAVING

HISTORY_KEPT = 1000
MAX_ASKED = 8
"""How many members are asked for a newer epoch at a time."""
ROUND_S = 2.0  # deadline of one round of messages
_CURRENT = b"epoch"
_PAXOS = b"paxos"
_HISTORY = b"epochs/"


def tag_of(epoch: Epoch) -> int:
    """Generation and number of an epoch in one integer. A later epoch has a greater tag."""
    return epoch.generation << 40 | epoch.number


def store(
    rows: RowStore, epoch: Epoch, more: Sequence[Write], done: Callable[[AtollError | None], None]
) -> None:
    """Queue a commit that stores this epoch as the current one of a database, even over a newer one, with the writes
    `more`. `done` gets None once the commit is durable, or its error.

    The commit also adds the epoch to the history, which keeps the last HISTORY_KEPT. It upgrades the database's format
    to what the epoch's level needs (EPOCH-6).
    """
    key = _HISTORY + tag_of(epoch).to_bytes(8, "big")
    # Only the keys are read, so that a damaged summary does not keep an epoch from being installed.
    earlier = [known for known, _ in rows.scan(meta.TABLE, _HISTORY, key, 2 * HISTORY_KEPT)]
    writes = [
        meta.write(_CURRENT, epoch.encode()),
        meta.write(key, _summary(epoch)),
        *map(meta.remove, earlier[: 1 - HISTORY_KEPT]),
        *more,
    ]
    rows.commit(writes, done, levels.needs(epoch.format_level).database)


def _summary(epoch: Epoch) -> bytes:
    """An epoch's entry in the history."""
    names = [member.name for member in epoch.members]
    fields: list[object] = [epoch.generation, epoch.number, epoch.kind, names, epoch.replicas]
    code = None if epoch.code is None else str(epoch.code)
    if epoch.format_level >= levels.PAST_STATES_LEVEL:
        states = [[one.name for one in epoch.members if one.state == state] for state in (DRAINING, LEAVING)]
        fields += [code, *states, zlib.crc32(epoch.table.encode())]
    elif code:
        fields.append(code)
    return bytes(msgpack.packb(fields))


def _past(summaries: Iterable[bytes]) -> Iterator[PastEpoch]:
    """Decode a history. A change was aborted if the epoch right after the joint one has another table."""
    names = ("generation", "number", "kind", "members", "replicas", "code", "draining", "leaving", "table")
    tables: dict[tuple[int, int], int] = {}  # checksums of the joint epochs' tables
    for summary in summaries:
        past = {
            name: value
            for name, value in zip(names, msgpack.unpackb(summary), strict=False)
            if value is not None
        }
        table = past.pop("table", None)
        if past["kind"] == "joint":
            tables[past["generation"], past["number"]] = table
        elif tables.get((past["generation"], past["number"] - 1)) not in (None, table):
            past["aborted"] = True
        yield cast(PastEpoch, past)


def stored_in(rows: RowStore) -> Epoch | None:
    """The current epoch of a database; None if it has none."""
    stored = meta.load(rows, _CURRENT)
    return Epoch.decode(stored) if stored else None


def incompatibility(current: Epoch | None, epoch: Epoch) -> Refused | None:
    """The error if `epoch` has another cluster, partition power or chunk size than `current`, or a format level that
    this software cannot read (EPOCH-5); else None. The numbers of the epochs are not compared."""
    if epoch.format_level > levels.READS:
        return Refused(
            f"this ring has format level {epoch.format_level}, and this version of Atoll reads up to {levels.READS}: start"
            " the peer with a newer version",
            code="OldVersion",
        )
    if current is None:
        return None
    for what, mine, theirs in (
        ("cluster", current.cluster_id, epoch.cluster_id),
        ("partition power", current.partition_power, epoch.partition_power),
        ("chunk size", current.chunk_bytes, epoch.chunk_bytes),
    ):
        if mine != theirs:
            return Refused(f"this ring's {what} is {mine}, not {theirs}", code="WrongRing")
    return None


def _mark(tag: int, encoded: bytes) -> bytes:
    """An epoch's tag and the checksum of its encoded form, for `Epochs.mark`."""
    return tag.to_bytes(8, "big") + zlib.crc32(encoded).to_bytes(4, "big")


class Epochs:
    """The current epoch of one peer, and the peer's vote on the next one."""

    def __init__(
        self,
        env: Env,
        rows: RowStore,
        me: str,
        send: Send,
        holds_rows: Callable[[], bool],
        installed: Callable[[Epoch], None],
        raised: Callable[[], None],
    ) -> None:
        """Load the current epoch and this peer's vote from the database. `holds_rows()` says whether this peer holds
        rows, or has purged some. `installed(epoch)` is called when a newer epoch is durable and in force, but not for
        the one on the disk at the start. `raised()` is called when the database has become ready for a higher format
        level (`self.level`)."""
        self._env = env
        self._rows = rows
        self._me = me
        self._send = send
        self._holds_rows = holds_rows
        self._on_installed = installed
        self._raised = raised
        self.level = levels.level_of(rows.format)
        """The highest format level for which the database is ready: that of the ring, or of a ring for which this peer
        voted."""
        self._installing: list[Epoch] = []  # whose commits are pending, the newest last
        self._catching_up: list[Any] = []
        stored = meta.load(rows, _CURRENT)
        self.current: Epoch | None = Epoch.decode(stored) if stored else None
        self.earlier = Earlier(rows)
        self.tag = tag_of(self.current) if self.current else -1
        self.mark = _mark(self.tag, stored) if stored else b""
        """The tag and a checksum of the current epoch; b"" before there is one. Two different rings with the same tag
        differ in it."""
        self._load_paxos()

    def _load_paxos(self) -> None:
        """Read this peer's vote on the next epoch from the disk. A vote under an earlier epoch does not count."""
        stored = meta.load(self._rows, _PAXOS)
        self._promised, self._accepted, self._value, self._fenced = NONE, NONE, b"", False
        if stored:
            tag, promised, accepted, value, fenced = msgpack.unpackb(stored)
            if tag == self.tag:
                self._promised, self._accepted, self._value, self._fenced = promised, accepted, value, fenced

    @property
    def fenced(self) -> bool:
        """Whether this peer refuses requests about rows of the current epoch: a proposer has fenced it (EPOCH-1), or
        the commit of a newer epoch is pending (EPOCH-3)."""
        return self._fenced or self.is_installing

    @property
    def is_installing(self) -> bool:
        return bool(self._installing) and tag_of(self._installing[-1]) > self.tag

    @property
    def may_have_changed(self) -> bool:
        """Whether this peer has voted for a next epoch, or is storing one."""
        return bool(self._value) or self.is_installing

    # --- acceptor

    def on_prepare(self, message: messages.EpochPrepare, reply: Reply[EpochPrepareOk]) -> None:
        """Promise the ballot for the next epoch durably. Answer with the ballot and epoch that this peer has accepted,
        if any, and whether it holds rows. If the message asks for a fence and this peer holds no rows, fence this peer,
        too (EPOCH-1). CONFLICT if a ballot as high was promised. A failed commit is answered with its status
        (`_persist`)."""
        ballot = message.ballot
        if ballot <= self._promised:
            return reply(Conflict(self._promised))
        holds, accepted, value = self._holds_rows(), self._accepted, self._value
        self._promised = ballot
        self._fenced = self._fenced or (message.fence and not holds)
        self._persist(lambda: reply(EpochPrepareOk(accepted, value, holds)), reply)
        return None

    def on_accept(self, message: messages.EpochAccept, reply: Reply[Ack]) -> None:
        """Vote for the proposed epoch, without installing it, and answer OK once that is durable; CONFLICT if a higher
        ballot was promised, FAILED if the epoch cannot follow the current one (EPOCH-5). A failed commit is answered
        with its status (`_persist`)."""
        ballot, value = message.ballot, message.epoch
        if ballot < self._promised:
            return reply(Conflict(self._promised))
        if error := incompatibility(self.current, Epoch.decode(value)):
            return reply(Failed(error.code, str(error)))
        self._promised = self._accepted = ballot
        self._value = value
        self._persist(lambda: reply(ACK), reply)
        return None

    def on_release(self, message: messages.EpochRelease, reply: Reply[Ack]) -> None:
        """Release the fence: the proposer of this ballot has given up, and knows that nothing was decided (EPOCH-2).
        CONFLICT if this is not the ballot promised last; then the fence stays. A failed commit is answered with its
        status (`_persist`)."""
        if message.ballot != self._promised:
            return reply(Conflict(self._promised))
        self._fenced = False
        self._persist(lambda: reply(ACK), reply)
        return None

    def _persist(self, durable: Callable[[], None], reply: Reply[messages.Refusal]) -> None:
        """Store this peer's vote. Once it is durable, lift `self.level` to that of the accepted epoch (EPOCH-6) and
        call `durable`. If the commit fails, answer with the status of the error; vote and fence then stay changed in
        memory."""
        state = (self.tag, self._promised, self._accepted, self._value, self._fenced)
        level = Epoch.decode(self._value).format_level if self._value else 0

        def done(error: AtollError | None) -> None:
            """Answer with the commit's error, or else update `self.level` and call `durable`."""
            if error is not None:
                reply(NoRoom(status_of(error)))
            else:
                self._raise_level(level)
                durable()

        write = meta.write(_PAXOS, bytes(msgpack.packb(state)))
        self._rows.commit([write], done, levels.needs(level).database)

    def _raise_level(self, level: int) -> None:
        """If `level` is above `self.level`, set that and call the callback `raised` (EPOCH-7)."""
        if level > self.level:
            self.level = level
            self._raised()

    # --- learner

    def on_decided(self, message: messages.EpochDecided, reply: Reply[Ack]) -> None:
        """Install a decided epoch, and answer OK once it is durable, or with the error. OK at once if the current epoch
        is as new or newer."""

        def installed(error: AtollError | None) -> None:
            if isinstance(error, Refused):
                return reply(Failed(error.code, str(error)))
            return reply(NoRoom(status_of(error)) if error else ACK)

        self.begin_install(Epoch.decode(message.epoch), installed)

    def on_get(self, message: messages.EpochGet, reply: Reply[EpochOk]) -> None:
        assert self.current is not None
        reply(EpochOk(self.current.encode()))

    def begin_install(self, epoch: Epoch, then: Callable[[AtollError | None], None]) -> None:
        """Persist a decided epoch and use it, unless the current one is as new or newer. While the commit is pending,
        this peer is `fenced` (EPOCH-3). If the commit of a newer epoch is pending, that epoch is stored instead.

        `then` is called in either case: with None, with the error if the disk cannot store the epoch, or with Refused
        if the epoch cannot follow the current one (EPOCH-5).
        """
        if tag_of(epoch) <= self.tag:
            return then(None)
        if error := incompatibility(self.current, epoch):
            return then(error)
        # The last commit stays on the disk. With an older epoch there, a restart would go back to it and lose the vote.
        epoch = max([epoch, *self._installing], key=tag_of)
        tag = tag_of(epoch)
        self._installing.append(epoch)
        writes, stored = self.earlier.replaced(self.current, epoch)

        def done(error: AtollError | None) -> None:
            """Put the stored epoch in force, unless the commit failed or one as new is in force. Then call `then`."""
            self._installing.remove(epoch)
            if error is None and tag > self.tag:
                stored()
                self.current = epoch
                self.tag = tag
                self.mark = _mark(tag, epoch.encode())
                self._promised, self._accepted, self._value, self._fenced = NONE, NONE, b"", False
                self._raise_level(epoch.format_level)
                self._on_installed(epoch)
            then(error)

        return store(self._rows, epoch, writes, done)

    async def install(self, epoch: Epoch) -> None:
        """Install an epoch and wait until it is durable. Does nothing if the current one is as new or newer. Raises
        Full, ReadOnly, Unavailable or Refused; nothing changed then."""
        await durable(self._env, partial(self.begin_install, epoch))

    def history(self) -> list[PastEpoch]:
        """Summaries of the last HISTORY_KEPT epochs that this peer has used, oldest first. They are kept over restarts.
        Raises Corrupt if one is damaged."""
        rows = meta.scan(self._rows, _HISTORY, 2 * HISTORY_KEPT)[-HISTORY_KEPT:]
        return list(_past(rows))

    async def catch_up(self, tag: int, first: str = "") -> None:
        """Fetch and install the epoch `tag` or a newer one. Ask the member `first`, then the others until one
        sends it. It is no error if none is found. If another call is fetching already, wait for that one first.
        Does nothing if the current epoch is as new, or before this peer has joined.

        If this peer's disk cannot store the epoch, no error is raised. The caller may have sent accepts, and such an
        error would mean that nothing changed (REG-3).
        """
        if self.tag >= tag or self.current is None:
            return
        waiter = self._env.future()
        self._catching_up.append(waiter)
        if len(self._catching_up) > 1:
            before = self.tag
            await waiter
            if self.tag > before:  # that call may have wanted an older epoch
                await self.catch_up(tag, first)
            return
        try:
            others = [m.id for m in self.current.everybody if m.id not in (self._me, first)]
            left = [first, *others] if first else others
            while left:
                # With spares, so that requests which wait for the epoch do not wait for a frozen member.
                one = Round(self._env, self._send, messages.EpochGet(0), 1, ROUND_S)
                if await one.start(left[:1], left[1:MAX_ASKED]):
                    with contextlib.suppress(AtollError):
                        await self.install(Epoch.decode(one.reply.epoch))
                ended = {member for member, _ in (*one.oks[:1], *one.refusals, *one.silent)}
                left = sorted((member for member in left if member not in ended), key=one.sent.__contains__)
                if self.tag >= tag:
                    return
            await self._env.sleep(0.05)
        finally:
            waiters, self._catching_up = self._catching_up, []
            for one_waiter in waiters:
                if not one_waiter.done():
                    one_waiter.set_result(None)
