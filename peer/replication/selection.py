"""Chooses replicas: which to ask first, which to avoid for a while, and when to give up on silent ones.

This affects only speed, not correctness: every owner's answer counts the same, and quorums are unaffected.

- `Preference` orders the owners of a row or chunk for a request.
- `Lateness` remembers members that were slow to answer. Gossip takes seconds to declare a silent peer dead. A request
  that got no answer shows it much earlier, so that later requests need not wait for that peer again.
- `LastHeard` and `Watchdog` end an operation whose owners have fallen silent, so that a client gets its 503 within 5 s.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from typing import Any

from atoll.base.backoff import Backoff
from peer.base.roundtrips import FAR_S, QUEUE_S
from peer.replication.env import Cancellable, Done, Env
from peer.replication.quorum import Send
from ring.members import Member

AVOIDED = Backoff(1.0, 8.0)
"""How long a member is avoided after it was late."""
DISK_ANSWER_S = 0.5
"""How long to wait for an owner to report whether its disk is full. Longer than a hedge, because the write is refused
if too few owners answer."""
TRIAL_S = 1.0
MEMBERS_MOST = 4096
SILENT_S = 4.5
"""An owner is given up after this time without any progress.

A deadline for each transfer of a chunk would have to be short for the 5 s promised to clients and long for slow disks.
So silence counts instead: the owner has completed none of this peer's transfers, and no byte of any has moved. An owner
that is slow or has a slow link, but makes progress, gets the transfer's whole deadline.
"""
LOOK_AGAIN_S = 0.5
SIMILAR = 1.5
"""Round trips that differ by less than this factor count as equal."""


# --- which to ask first


class Preference:
    """The order in which one peer asks owners."""

    def __init__(
        self, env: Env, me: str, may_be_alive: Callable[[str], bool], round_trip_s: Callable[[str], float]
    ) -> None:
        """`may_be_alive` and `round_trip_s` are those of `Network`."""
        self._me = me
        self._may_be_alive = may_be_alive
        self._lateness = Lateness(env)
        self.degraded: frozenset[str] = frozenset()
        """Members, this peer possibly among them, that report a slow or read-only disk or a blocked event loop. They
        are asked after the other members, and before those that are late or believed dead."""
        self._near: frozenset[str] = frozenset()
        self.round_trip_s = round_trip_s

    def is_far(self, member: str) -> bool:
        return self.round_trip_s(member) > FAR_S

    def patient(self, send: Send) -> Send:
        """A `send` that gives far members time for two round trips through full queues. It is for polls, in which a late
        answer would count as a fault, and no other member can answer instead."""

        def send_patiently(member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
            send(member, message, deadline_s + 2 * QUEUE_S * self.is_far(member), done)

        return send_patiently

    def ring_changed(self, members: Collection[Member]) -> None:
        """Note which members are in this peer's zone, which under `atoll serve` is its machine."""
        zone = next((member.zone for member in members if member.id == self._me), None)
        self._near = frozenset(member.id for member in members if member.zone == zone)

    def order(self, owners: Iterable[str]) -> list[str]:
        """The owners in the order in which to ask them: this peer, members that are alive and prompt (those of its
        zone first, then the nearest), degraded ones, then those that were late or are believed dead. If this peer is
        degraded, it is the first of the degraded ones. A call may begin the trial of a late member (`Lateness.avoided`)."""
        first: list[str] = []
        degraded: list[str] = []
        last: list[str] = []
        near = 0  # how many of `first` are in this zone
        any_far = False
        for owner in owners:
            if owner == self._me:
                (degraded if owner in self.degraded else first).insert(0, owner)
                near += owner not in self.degraded
            elif not self._may_be_alive(owner) or self._lateness.avoided(owner):
                last.append(owner)
            elif owner in self.degraded:
                degraded.append(owner)
            elif owner in self._near:
                first.insert(near, owner)
                near += 1
            else:
                first.append(owner)
                any_far = any_far or self.round_trip_s(owner) > FAR_S
        if any_far:
            first[near:] = by_distance(first[near:], self.round_trip_s)
        return first + degraded + last if degraded or last else first

    def is_prompt(self, member: str) -> bool:
        """Whether the member is neither believed dead, nor degraded, nor was late recently."""
        return self._may_be_alive(member) and member not in self.degraded and member not in self._lateness

    def was_late(self, member: str) -> None:
        """Note that a hedge was sent because this member had not answered. For a while other members are asked before it."""
        self._lateness.late(member)

    def reset(self) -> None:
        """Forget which members were late. Call it after this peer itself was suspended, because the members may have
        answered in time."""
        self._lateness.reset()


def by_distance(members: list[str], round_trip_s: Callable[[str], float]) -> list[str]:
    """The nearest first. Members at similar distances keep their order, so that reads spread over their uplinks."""
    times_s = {member: round_trip_s(member) for member in members}
    ranks: dict[str, float] = {}
    limit_s = FAR_S
    for member in sorted(members, key=times_s.__getitem__):
        if times_s[member] > limit_s:
            limit_s = SIMILAR * times_s[member] + FAR_S
        ranks[member] = limit_s
    return sorted(members, key=ranks.__getitem__)


# --- which to avoid


@dataclass(slots=True)
class _Late:
    """A member that was late. It is avoided until `until_s`, for `for_s` seconds in all; `trial`: a request is trying
    it again."""

    until_s: float
    for_s: float
    trial: bool = False


class Lateness:
    """Members that were late. Each is avoided for a while, then one request tries it again. If the member is not late
    again within TRIAL_S, it counts as prompt. Otherwise it is avoided for twice as long, up to `AVOIDED.most_s`.
    """

    def __init__(self, env: Env) -> None:
        self._env = env
        self._late: dict[str, _Late] = {}

    def __contains__(self, member: str) -> bool:
        return member in self._late and self._env.now() < self._late[member].until_s

    def late(self, member: str) -> None:
        """Avoid this member, because a request waited for it without an answer. Does nothing if it is being avoided and
        is not on trial, or if it is new and MEMBERS_MOST others are remembered."""
        now = self._env.now()
        known = self._late.get(member)
        if known is None:
            if len(self._late) < MEMBERS_MOST:
                self._late[member] = _Late(now + AVOIDED.first_s, AVOIDED.first_s)
        elif known.trial or now >= known.until_s:  # else that wait began before the member was avoided
            known.for_s = AVOIDED.after(known.for_s)
            known.until_s, known.trial = now + known.for_s, False

    def prompt(self, member: str) -> None:
        """Note that the member answered in time, so it is no longer avoided."""
        self._late.pop(member, None)

    def reset(self) -> None:
        """Forget all members."""
        self._late.clear()

    def avoided(self, member: str) -> bool:
        """Whether to avoid this member now. Call it once for each request, because False may mean that this request is
        the one that tries the member again."""
        if not self._late:
            return False
        known = self._late.get(member)
        if known is None:
            return False
        now = self._env.now()
        if now < known.until_s:
            return True
        if known.trial:
            del self._late[member]  # it was not late during the trial
            return False
        known.until_s, known.trial = now + TRIAL_S, True
        return False


# --- when to give up


class LastHeard:
    """When each owner last completed a transfer, or bytes of a transfer with it moved. Times are those of `Env.awake`,
    because a paused process can hear nobody."""

    def __init__(self, env: Env) -> None:
        self.env = env
        self._last_s: dict[str, float] = {}

    def note(self, owner: str) -> None:
        """The owner has just made progress."""
        self._last_s[owner] = self.env.awake.now()

    def silent_s(self, owner: str, since_s: float) -> float:
        """Seconds since the owner last made progress, or since `since_s`, the start of the operation, if that is later."""
        return self.env.awake.now() - max(since_s, self._last_s.get(owner, since_s))


class Watchdog:
    """Gives up an operation when too few of its owners make progress. Call `end` when the operation has ended.

    `give_up()` is called once: when fewer than `needed()` of the owners that are `pending()` have been heard within
    SILENT_S. All count as heard when the watchdog is created. `needed()` returns 0 while the operation is not waiting
    for owners.
    """

    def __init__(
        self,
        heard: LastHeard,
        pending: Callable[[], Iterable[str]],
        needed: Callable[[], int],
        give_up: Callable[[], None],
        on_progress: Callable[[], None] = lambda: None,
    ) -> None:
        """Start watching. The first check comes after SILENT_S; each one that passes calls `on_progress`."""
        self._on_progress = on_progress
        self._heard = heard
        self._pending = pending
        self._needed = needed
        self._give_up = give_up
        self._since_s = heard.env.awake.now()
        self._timer: Cancellable | None = heard.env.call_later(SILENT_S, self._look)

    def _look(self) -> None:
        """Call `give_up` if fewer than `needed()` pending owners were heard within SILENT_S; else schedule the next
        check."""
        silent = [self._heard.silent_s(owner, self._since_s) for owner in self._pending()]
        left = sorted(SILENT_S - silent_s for silent_s in silent if silent_s < SILENT_S - 0.001)
        needed = self._needed()
        if len(left) < needed:
            self._timer = None
            self._give_up()
        else:  # look again when the owner falls silent that would leave too few
            self._on_progress()
            again_s = left[-needed] if needed > 0 else LOOK_AGAIN_S
            self._timer = self._heard.env.call_later(again_s, self._look)

    def end(self) -> None:
        """Stop watching, because the operation has ended."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
