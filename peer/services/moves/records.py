"""The record of a move. It is stored in the table `running`, which has one shard, and after the move in `ended`."""

from collections.abc import Iterable
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

from atoll.errors import AtollError, Corrupt, Invalid, invalid_argument
from peer.base.times import SECOND_US
from peer.identity.accounts import sweep
from peer.identity.accounts.credentials import Credential
from peer.identity.accounts.tables import Table
from peer.objects.heads import fields_in
from peer.objects.names import MAX_KEY_BYTES, check_key
from peer.replication.replica import Replica
from peer.services.moves.cutoff import Cutoff

RUNNING_SPACE, ENDED_SPACE = 40, 41
MAX_NAMES_BYTES: Final = 32_000
MAX_ENDED: Final = 20
KEEPS_VERSIONS: Final = "atoll:keeps-versions"
"""A key in the facts of an order from WebDAV. See `keeps_versions` of `FileMove.run`."""
KEPT_S: Final = 7 * 86_400
NEW, ADMITTED, ANNOUNCED, LISTED = range(4)
"""The stages of a move: stored; known to overlap no other; noted in the links; at its last batch."""


def is_folder(key: bytes) -> bool:
    return not key or key.endswith(b"/")


def shared_name(names: Iterable[tuple[bytes, bytes]]) -> bytes | None:
    """Given (bucket id, name) pairs, return a name that equals another or lies inside it, if there is one."""
    for (bucket, key), (next_bucket, next_key) in pairwise(sorted(names)):
        if bucket == next_bucket and (next_key.startswith(key) if is_folder(key) else next_key == key):
            return next_key
    return None


class Step(NamedTuple):
    """A file or a folder, and its new name."""

    key: bytes
    to_key: bytes
    replace: bool = False


class Order(NamedTuple):
    """What a request has asked for, and who has sent it."""

    bucket: str
    bucket_id: bytes
    to_bucket: str
    to_bucket_id: bytes
    steps: tuple[Step, ...]
    credential: Credential
    facts: dict[str, bytes]
    request_id: str
    reversible: bool = False
    """Stated by the sender, and only displayed."""

    @property
    def names(self) -> list[tuple[bytes, bytes]]:
        sources = [(self.bucket_id, step.key) for step in self.steps]
        return sources + [(self.to_bucket_id, step.to_key) for step in self.steps]

    def check(self) -> None:
        """Raise Invalid unless the steps are independent of each other, and fit into a record."""
        if any(is_folder(step.key) != is_folder(step.to_key) for step in self.steps):
            raise invalid_argument("a folder and its new name both end with a slash")
        if sum(len(check_key(key)) for _, key in self.names if key) > MAX_NAMES_BYTES:
            raise invalid_argument(f"the names have more than {MAX_NAMES_BYTES} bytes; move fewer at once")
        if (name := shared_name(self.names)) is not None:
            raise invalid_argument(
                f"{name.decode()[:80]!r} equals or lies in another name of this move; choose another target"
            )

    def check_new_key(self, file: File) -> None:
        """Raise Invalid if the file's new key is too long."""
        step = self.steps[file.step]
        if (size := len(file.key) - len(step.key) + len(step.to_key)) > MAX_KEY_BYTES:
            raise Invalid(
                f"nothing was moved, because the new name of {file.key.decode()[-80:]!r} would have {size:,} bytes,"
                f" and {MAX_KEY_BYTES:,} are allowed; shorten that name or the target",
                code="KeyTooLongError",
            )


class File(NamedTuple):
    step: int
    key: bytes
    attempt: bytes


class Problem(NamedTuple):
    key: bytes
    code: str
    message: str

    @staticmethod
    def of(error: AtollError, key: bytes = b"") -> Problem:
        return Problem(key, error.code, str(error)[:400])


class Progress(NamedTuple):
    stage: int = NEW
    total: int | None = None
    last: File | None = None
    """The listing continues after this file."""
    batch: tuple[File, ...] = ()
    """Files that may be under way, and are not counted yet."""
    moved: int = 0
    left: int = 0
    was_public: int = 0
    problems: tuple[Problem, ...] = ()

    @property
    def is_done(self) -> bool:
        return self.stage == LISTED and not self.batch


class Move(NamedTuple):
    user: bytes
    id: bytes
    order: Order
    cutoff: Cutoff
    runner: int
    """The random id of the only run that may store progress."""
    beat: int = 0
    """A heartbeat counter, incremented while that run is alive."""
    takeovers: int = 0
    """The number of takeovers since the last progress."""
    progress: Progress = Progress()
    reason: Problem | None = None
    """Why it is to stop, or has stopped."""
    until_us: int = 0
    """When the record expires; 0 until the move has ended."""
    more: dict[str, object] | None = None

    @property
    def row(self) -> bytes:
        return self.user + self.id


class MoveTable(Table[Move]):
    def decode(self, payload: bytes) -> Move:
        try:
            return msgspec.convert(fields_in(payload, (len(Move._fields) + 1,), "the record of a move"), Move)
        except msgspec.ValidationError as error:
            raise Corrupt(f"the record of a move cannot be decoded ({error})") from error


def _surplus(latest_first: list[Move]) -> list[Move]:
    """The ended moves beyond MAX_ENDED. The latest get half of the places, as their senders may still ask for them. The rest
    go first to moves that left files behind and have not been repeated since."""
    last_tries = {(m.order.bucket_id, m.order.to_bucket_id, m.order.steps): m for m in reversed(latest_first)}
    kept = {m.id for m in last_tries.values() if m.progress.left or not m.progress.is_done}
    kept |= {m.id for m in latest_first[: MAX_ENDED // 2]}
    return sorted(latest_first, key=lambda m: m.id not in kept)[MAX_ENDED:]


class Records:
    """A move enters `ended` before it leaves `running`. So readers ask `running` first, and prefer its answer."""

    def __init__(self, replica: Replica) -> None:
        self._env = replica.env
        self.running = MoveTable(replica, RUNNING_SPACE, Move, 0)
        self.ended = MoveTable(replica, ENDED_SPACE, Move)
        self.expiry = sweep.Rule(table=self.ended, over=sweep.ended())

    async def get(self, row: bytes) -> Move | None:
        return await self.running.get(row) or await self.ended.get(row)

    async def of(self, user: bytes) -> list[Move]:
        """A user's moves, the oldest first."""
        running = await self.running.all(user, 2 * MAX_ENDED)
        moves = {move.id: move for move in await self.ended.all(user, 2 * MAX_ENDED) + running}
        return sorted(moves.values(), key=lambda move: move.cutoff.time_us)

    async def end(self, move: Move) -> None:
        others = [other for other in await self.ended.all(move.user, 2 * MAX_ENDED) if other.id != move.id]
        for old in _surplus([move, *sorted(others, key=lambda other: -other.until_us)]):
            await self.ended.delete(old.row)
        ended = move._replace(until_us=self._env.wall_us() + KEPT_S * SECOND_US)
        await self.ended.change(move.row, lambda now: now or ended)
        await self.running.change(move.row, lambda now: now if now and now.cutoff != move.cutoff else None)
