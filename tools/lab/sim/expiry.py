"""Objects that expire while clients work and faults strike: the real worker, with its deletions recorded for the judges.

A lifecycle rule's deletion names the version that was judged, so it must not remove what a client has written since. The
worker pauses between looking at an object and deleting it, as a real peer may at any time.
"""

from __future__ import annotations

import random
from collections.abc import Callable

from peer.errors import AtollError, Conflict, NotFound, UnknownOutcome
from peer.jobs.clocks import AGREE_S
from peer.objects.conditions import Conditions
from peer.objects.heads import Bucket, Head
from peer.objects.lifecycle.rules import Lifecycle
from peer.objects.lifecycle.upkeep import Upkeep
from peer.objects.store import Objects
from peer.replication.env import RowStore
from peer.replication.replica import Replica
from tools.lab.sim import linear, versioned
from tools.lab.sim.env import WALL_START_S
from tools.lab.sim.linear import Op

KEYS = ("k0", "k1", "k2", "k3")
"""The keys that expire."""
PAUSE_S = 1.0


def rules() -> Lifecycle:
    """Rules that let objects under KEYS expire after a day."""
    return Lifecycle.parse({"rules": [{"filter": {"prefix": key}, "expire": {"days": 1}} for key in KEYS]})


def rules_of_versions() -> Lifecycle:
    """Rules that remove old versions after a day, but keep the newest old one of each key. They also remove delete
    markers that hide no version."""
    return Lifecycle.parse({"rules": [{"expire_old": {"days": 1, "keep": 1}, "expire_markers": True}]})


class Expiry:
    """The deletions of one run. If a peer died before it knew the outcome, its deletion may have happened or not."""

    def __init__(self, now: Callable[[], float]) -> None:
        """`now` is the clock that gives the recorded operations their times."""
        self._now = now
        self.operations: list[Op] = []
        self.removals: list[tuple[str, versioned.Op]] = []
        """(key, operation) for each removal of a version that was begun."""
        self.judges_time = False
        self.problems: list[str] = []

    def judge_time(self, who: str, key: bytes, head: Head, day_s: float) -> None:
        """Add a problem if an object expires that is not a day old by the true time (CLOCK-2)."""
        early_s = head.modified_us / 1e6 + day_s - (WALL_START_S + self._now())
        if self.judges_time and early_s > 2 * AGREE_S:
            self.problems.append(f"CLOCK-2 broken: {who} lets {key.decode()} expire {early_s:,.0f} s early")

    def begins(self, who: str, key: bytes, head: Head) -> int:
        """Record that a peer begins to delete an object on the condition that it still is `head`. The outcome is
        UNKNOWN until `ends`. Returns the number that `ends` needs."""
        now = self._now()
        op = Op(who, linear.DELETE_IF_MATCH, key.decode(), now, now, linear.UNKNOWN, expect=head.content_type)
        self.operations.append(op)
        return len(self.operations) - 1

    def ends(self, number: int, outcome: str) -> None:
        """Record the outcome of deletion `number`."""
        op = self.operations[number]
        self.operations[number] = Op(
            op.client, op.kind, op.key, op.start, self._now(), outcome, expect=op.expect
        )

    def removes(self, who: str, key: bytes, expired: Conditions) -> int:
        """Record that a peer begins to remove a version. Returns the number that `removed` needs."""
        assert expired.judged is not None
        name = expired.judged.version
        act = versioned.Expire(name) if expired.old else versioned.Remove(name)
        self.removals.append((key.decode(), versioned.Op(act, self._now(), client=who)))
        return len(self.removals) - 1

    def removed(self, number: int, done: bool) -> None:
        """Record whether removal `number` succeeded (`done`) or failed without effect."""
        key, op = self.removals[number]
        # A removal without effect is replaced by one of a version that does not exist.
        act = op.act if done else versioned.Remove("")
        self.removals[number] = key, versioned.Op(act, op.start, self._now(), op.client)


class JudgedUpkeep(Upkeep):
    """The upkeep worker of one peer, with its deletions recorded. `who` names the peer in the history."""

    def __init__(
        self, replica: Replica, rows: RowStore, objects: Objects, expiry: Expiry, who: str, *,
        pass_every_s: float, day_s: float,
    ) -> None:  # fmt: skip
        """`expiry` records the deletions. `pass_every_s` and `day_s` are those of `Upkeep`."""
        super().__init__(replica, rows, objects, pass_every_s=pass_every_s, day_s=day_s)
        self._expiry = expiry
        self._who = who
        self._chance = random.Random(f"expiry {who} {self.env.rng.random()}")

    async def _expire(self, bucket: Bucket, key: bytes, head: Head) -> None:
        """Delete an expired object after a random pause, and record the outcome unless it is unknown. Raises the
        deletion's AtollError."""
        await self.env.sleep(PAUSE_S * self._chance.random())
        self._expiry.judge_time(self._who, key, head, self._day_s)
        number = self._expiry.begins(self._who, key, head)
        try:
            await super()._expire(bucket, key, head)
        except AtollError as error:
            if not isinstance(error, UnknownOutcome):
                self._expiry.ends(number, _outcome(error))
            raise
        self._expiry.ends(number, linear.OK)

    async def _remove(self, bucket: Bucket, key: bytes, expired: Conditions) -> None:
        """Remove an expired version after a random pause, and record the outcome unless it is unknown. Raises the
        removal's AtollError."""
        await self.env.sleep(PAUSE_S * self._chance.random())
        number = self._expiry.removes(self._who, key, expired)
        try:
            await super()._remove(bucket, key, expired)
        except AtollError as error:
            if not isinstance(error, UnknownOutcome):
                self._expiry.removed(number, False)
            raise
        self._expiry.removed(number, True)


def _outcome(error: AtollError) -> str:
    """The outcome of a deletion that raised `error`: ABSENT, MISMATCH or FAILED of `linear`."""
    if isinstance(error, NotFound):
        return linear.ABSENT
    contended = error.code == "ConditionalRequestConflict"
    return linear.MISMATCH if isinstance(error, Conflict) and not contended else linear.FAILED
