"""Objects that expire while clients work and faults strike: the real worker, with its deletions recorded for the judges.

A lifecycle rule's deletion names the version that was judged, so it must not remove what a client has written since. The
worker pauses between looking at an object and deleting it, as a real peer may at any time.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

from atoll.errors import AtollError, UnknownOutcome
from peer.base.jobs.clocks import AGREE_S
from peer.objects.conditions import Conditions
from peer.objects.heads import Bucket, Head
from peer.objects.lifecycle.rules import Lifecycle
from peer.objects.lifecycle.upkeep import Upkeep
from tools.lab.sim.cluster.peers import outcome_of
from tools.lab.sim.judges import linear, versioned
from tools.lab.sim.judges.linear import Op
from tools.lab.sim.machine.env import WALL_START_S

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

    @contextmanager
    def deleting(self, who: str, key: bytes, head: Head) -> Iterator[None]:
        """Record that the block deletes an object on the condition that it still is `head`, and how that ends."""
        now, at = self._now(), len(self.operations)
        op = Op(who, linear.DELETE_IF_MATCH, key.decode(), now, now, linear.UNKNOWN, expect=head.content_type)
        self.operations.append(op)
        try:
            yield
        except AtollError as error:
            self.operations[at] = replace(op, end=self._now(), outcome=outcome_of(error))
            raise
        self.operations[at] = replace(op, end=self._now(), outcome=linear.OK)

    @contextmanager
    def removing(self, who: str, key: bytes, expired: Conditions) -> Iterator[None]:
        """Record that the block removes a version, and how that ends."""
        assert expired.judged is not None
        name, at = expired.judged.version, len(self.removals)
        op = versioned.Op(
            versioned.Expire(name) if expired.old else versioned.Remove(name), self._now(), client=who
        )
        self.removals.append((key.decode(), op))
        try:
            yield
        except AtollError as error:
            if not isinstance(
                error, UnknownOutcome
            ):  # no effect, like the removal of a version that does not exist
                self.removals[at] = key.decode(), replace(op, act=versioned.Remove(""), end=self._now())
            raise
        self.removals[at] = key.decode(), replace(op, end=self._now())

    def watch(self, who: str, upkeep: Upkeep) -> None:
        """Make the worker of peer `who` pause at random before each deletion, and record the deletion."""
        env, expire, remove = upkeep.env, upkeep._expire, upkeep._remove
        chance = random.Random(f"expiry {who} {env.rng.random()}")

        async def expire_late(bucket: Bucket, key: bytes, head: Head) -> None:
            await env.sleep(PAUSE_S * chance.random())
            self.judge_time(who, key, head, upkeep._day_s)
            with self.deleting(who, key, head):
                await expire(bucket, key, head)

        async def remove_late(bucket: Bucket, key: bytes, expired: Conditions) -> None:
            await env.sleep(PAUSE_S * chance.random())
            with self.removing(who, key, expired):
                await remove(bucket, key, expired)

        upkeep._expire, upkeep._remove = expire_late, remove_late  # type: ignore[method-assign]
