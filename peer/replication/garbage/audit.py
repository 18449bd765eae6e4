"""Tells whether garbage may have gone unreported, so that the walk over all references is needed (GARBAGE-3).

The coordinator that replaces a head reports its references as garbage. Each owner of the head sees the replacement, too,
and checks a little later that the report has arrived. It looks for one **witness**: the reference to the first chunk.

LAPSE-1  Each peer has a token, which it replaces after a **lapse**: an event that may have left references of a dead attempt
    on other peers. A process that does not follow a clean stop begins with a new token.
LAPSE-2  These are lapses: a report that this peer could not queue or deliver; a witness that is still there although no
    row names its attempt; a dead reference that was found and not reported; and the replacement of a row about which this
    peer may have misled a walk, because its copy was outdated or could not be decoded.
"""

from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice, takewhile
from math import inf
from typing import Any, NamedTuple

from blake3 import blake3

from atoll.errors import Corrupt, Unavailable
from peer.replication import messages
from peer.replication.chunks.rows import NAME_END, chunk_key
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Cluster, Env, Reply, RowStore, read_rows
from peer.replication.garbage.attempt_state import AttemptStates, Pair
from peer.replication.garbage.orphans import recipients_of
from peer.replication.messages import AuditOk
from peer.replication.quorum import ask
from peer.replication.registers.acceptor import Stored
from peer.replication.value import payload_of

MAX_NOTES = 20_000
NOTES_PER_STEP = 256
ASK_S = 5.0


class _Note(NamedTuple):
    """A payload that a commit on this peer has replaced."""

    due_s: float
    row: bytes
    payload: bytes
    copied: bool


class Audit:
    """One peer's token, and the replacements that it has yet to check. `after_s` is how long a report may take."""

    def __init__(
        self, env: Env, cluster: Cluster, store: ChunkStore, states: AttemptStates, after_s: float,
        rows: RowStore,
    ) -> None:  # fmt: skip
        self._rows = rows
        self._env = env
        self._cluster = cluster
        self._store = store
        self._states = states
        self._after_s = after_s
        self._notes: deque[_Note] = deque()
        self._token: int | None = None  # drawn when it is first asked for

    def lapse(self) -> None:
        """Replace this peer's token, so that the next walk of every peer reads all rows (LAPSE-1)."""
        self._token = None

    def summary(self) -> tuple[Any, ...]:
        return self._token, [note[1:] for note in self._notes], list(self._states.guessed)

    def resume(self, summary: Sequence[Any]) -> None:
        """Restore the state from the previous process's `summary`."""
        self._token, notes, guessed = summary
        self._notes.extend(_Note(self._env.now() + self._after_s, *note) for note in notes)
        self._states.guessed.update(guessed)

    async def survey(self) -> bytes | None:
        """Return a hash that changes with any lapse, with the epoch, and with the set of live members. None if the ring is
        changing, or a member that may be alive does not answer."""
        epoch, tag = self._cluster.epoch, self._cluster.tag
        if epoch.previous is not None:
            return None
        hasher = blake3(tag.to_bytes(16, "big"))
        for member in filter(self._cluster.may_be_alive, sorted(peer.id for peer in epoch.members)):
            try:
                hasher.update(b"%s %d" % (member.encode(), (await self._ask(member, [])).token))
            except Unavailable:
                return None
        return hasher.digest(16)

    def on_audit(self, message: messages.Audit, reply: Reply[AuditOk]) -> None:
        if self._token is None:
            self._token = self._env.rng.getrandbits(63)
        reply(AuditOk(self._token, self.backs(message)))

    def backs(self, message: messages.Audit) -> list[bytes | None]:
        return [self._back_of(key) for key in message.references[:NOTES_PER_STEP]]

    def _back_of(self, key: bytes) -> bytes | None:
        of_fragments = filter(None, map(self._store.fragments.back_of, self._store.in_seats(key)))
        return self._store.back_of(key) or next(of_fragments, None)

    async def _ask(self, member: str, references: list[bytes]) -> AuditOk:
        return await ask(
            self._env, self._cluster.send, member, messages.Audit(self._cluster.tag, references), ASK_S
        )

    # --- checking as an owner of heads

    def watch(self, stored: Stored) -> None:
        """Note what a commit has replaced (`Acceptor.watchers`)."""
        if self._states.was_guessed(stored.key):
            self.lapse()
        old = payload_of(stored.replaced) if stored.replaced else None
        if old is None or old == payload_of(stored.value):
            return
        if len(self._notes) < MAX_NOTES:
            self._notes.append(_Note(self._env.now() + self._after_s, stored.key, old, stored.copied))
        else:
            self.lapse()

    def due_s(self) -> float:
        return self._notes[0].due_s if self._notes else inf

    async def step(self) -> bool:
        """Check a batch of due replacements, and return whether more may be due. They are checked again later if a live
        member does not answer."""
        now = self._env.now()
        notes = list(takewhile(lambda note: note.due_s <= now, islice(self._notes, NOTES_PER_STEP)))
        if not notes:
            return False
        try:
            await read_rows(
                self._env, self._rows, lambda: [self._rows.get("rows", note.row) for note in notes]
            )
            surviving = await self._surviving([key for note in notes if (key := self._witness(note))])
        except Unavailable:
            self._notes.extend(note._replace(due_s=self._env.now() + self._after_s) for note in notes)
        except BaseException:
            self.lapse()  # the notes are dropped, so that they cannot fail again and again
            raise
        else:
            if not all(await self._states.named(surviving)):
                self.lapse()
        finally:
            for _ in notes:
                self._notes.popleft()
        return len(notes) == NOTES_PER_STEP

    def _witness(self, note: _Note) -> bytes | None:
        """The key of the reference to look for; None if this peer can tell without asking."""
        first = None
        with suppress(Corrupt):
            first = self._states.first_chunk(note.row, note.payload)
        if first is None:
            return None
        name, attempt = first
        reported = self._states.known_dead(attempt) and not note.copied
        if reported or self._states.names(note.row, attempt):
            return None
        if note.copied:
            self.lapse()
            return None
        return chunk_key(name, self._cluster.epoch.partition_power) + attempt

    async def _surviving(self, witnesses: list[bytes]) -> list[Pair]:
        """Return those of these references that a live owner or holder still has. Raises Unavailable."""
        epoch, by_member = self._cluster.epoch, dict[str, list[bytes]]()
        for key in witnesses:
            for member in filter(self._cluster.may_be_alive, sorted(recipients_of(epoch, key))):
                by_member.setdefault(member, []).append(key)
        pairs: list[Pair] = []
        for member, keys in by_member.items():
            backs = (await self._ask(member, keys)).backs
            pairs += [(back, key[NAME_END:]) for key, back in zip(keys, backs, strict=True) if back]
        return pairs
