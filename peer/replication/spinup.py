"""Lets requests wait for disks that spin up, without lengthening the deadline of any round or transfer.

A member whose disk has been idle for long enough to be asleep says so in gossip. Only such members are ever sent WAKE, so
nothing here applies to disks in use.

SPIN-1  A write first wakes its members' idle disks, and waits for them. Then it runs as usual, so its accepts are as
    prompt as ever (JOURNAL-2), and it needs no fallback or hint.
SPIN-2  A read may find everything cached, so it wakes nothing in advance. If it fails while one of its members says that
    its disk is waking, it waits for that disk and is made again.
SPIN-3  The later steps of a client's request will need other disks. So once it meets a disk that spins up, it wakes all
    idle ones. Background work wakes only those that it needs.
SPIN-4  Nobody waits for a silent member, for more than MAX_WAIT_S, or while half of the members are silent or dead.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import NamedTuple

from atoll.errors import Unavailable
from peer.base.requestid import CURRENT
from peer.replication.env import Cancellable, Cluster, Env, Reply, answer_later
from peer.replication.messages import Wake, WakeOk
from peer.replication.quorum import answer_of

ANSWER_S, NEXT_ANSWER_S = 1.0, 3.0
"""The deadline of WAKE, which a peer answers without waiting for its disk; and that for a peer that has just answered."""
ASK_AGAIN_S = 0.25
LATE_S = 0.5
"""How often a read that has not ended asks whether disks are waking."""
REMEMBER_S = 5.0
"""For how long a member that was woken, or was silent, is not asked again. Gossip has the news by then."""
MAX_WAIT_S = 45.0
"""Longer than a member reports that its disk is waking."""
MAX_REPEATS = 3


class _Inquiry(NamedTuple):
    member: str
    spin: bool  # wake the disk; otherwise only ask about it
    wakes_all: bool  # SPIN-3


class SpinUps:
    """Which members' disks may be asleep, and the waits for them; one per peer."""

    def __init__(self, env: Env, ring: Cluster, own_disk: Callable[[bool], Awaitable[bool]]) -> None:
        self._env = env
        self._ring = ring
        self.idle: set[str] = set()
        """Members, this peer possibly among them, whose disk may be asleep."""
        self._gossiped_waking: set[str] = set()
        self._inquiries: dict[_Inquiry, asyncio.Task[None]] = {}
        # By member: when it last said that its disk is waking, when it was last woken, and when it last did not answer.
        self._waking_s: dict[str, float] = {}
        self._woken_s: dict[str, float] = {}
        self._silent_s: dict[str, float] = {}
        self.own_disk = own_disk
        """Wakes this peer's disk if the argument is True, and returns within ANSWER_S / 2 whether it is waking."""

    def note(self, member: str, *, idle: bool, waking: bool) -> None:
        """Record what gossip says of a member's disk."""
        (self.idle.add if idle else self.idle.discard)(member)
        (self._gossiped_waking.add if waking else self._gossiped_waking.discard)(member)

    @property
    def any_waking(self) -> bool:
        """Whether requests may be waiting for a disk, here or at another peer."""
        return bool(self._gossiped_waking) or any(self._is_recent(self._waking_s, m) for m in self._waking_s)

    def on_wake(self, message: Wake, reply: Reply[WakeOk]) -> None:
        async def answer(reply: Reply[WakeOk]) -> None:
            reply(WakeOk(await self.own_disk(message.spin)))

        answer_later(self._env, answer, reply, "wake the disk")

    async def wake(self, members: Collection[str], on_wait: Callable[[], None] = lambda: None) -> None:
        """Return once the disks of these members spin, or there is no use in waiting (SPIN-1, SPIN-4). `on_wait` is called
        now and then meanwhile."""
        await self._wait(members, self._inquire(members, spin=True, wakes_all=_for_client()), on_wait)

    async def read[T](
        self, attempt: Callable[[], Awaitable[T]], members: Collection[str] = (), *, is_last: bool = False
    ) -> T:
        """The result of `attempt`, which reads from these members, by default from any (SPIN-2). `is_last`: the request
        needs no other disk afterwards."""
        members = members or [member.id for member in self._ring.epoch.everybody]
        inquire = partial(self._inquire, members, spin=False, wakes_all=_for_client() and not is_last)
        timer: Cancellable

        def look() -> None:
            nonlocal timer
            inquire()
            timer = self._env.call_later(LATE_S, look)

        for _ in range(MAX_REPEATS):
            began_s, timer = self._env.now(), self._env.call_later(LATE_S, look)
            try:
                return await attempt()
            except Unavailable:
                met_spin_up = any(self._waking_s.get(member, -math.inf) >= began_s for member in members)
                if not (met_spin_up and await self._wait(members, inquire())):
                    raise
            finally:
                timer.cancel()
        return await attempt()

    def _inquire(self, members: Collection[str], *, spin: bool, wakes_all: bool) -> list[asyncio.Task[None]]:
        """Begin to ask those of the members whose disk may be asleep. Requests share the inquiries."""
        tasks = []
        for member in members:
            if member in self.idle and not (
                self._is_absent(member) or self._is_recent(self._woken_s, member)
            ):
                inquiry = _Inquiry(member, spin, wakes_all)
                if inquiry not in self._inquiries:
                    self._inquiries[inquiry] = self._env.spawn(self._follow(inquiry), "wait for a disk")
                tasks.append(self._inquiries[inquiry])
        return tasks

    async def _follow(self, inquiry: _Inquiry) -> None:
        """Ask a member until its disk is not waking."""
        env, (member, spin, wakes_all) = self._env, inquiry
        until_s, deadline_s = env.now() + MAX_WAIT_S, ANSWER_S
        try:
            while env.now() < until_s:
                answer = await answer_of(env, self._ring.send, member, Wake(0, spin), deadline_s)
                if not isinstance(answer, WakeOk):
                    self._silent_s[member] = env.now()
                    return
                if not answer.waking:
                    if spin:
                        self._woken_s[member] = env.now()
                    return
                self._waking_s[member], deadline_s = env.now(), NEXT_ANSWER_S
                if wakes_all:
                    wakes_all = False
                    self._inquire(sorted(self.idle - {member}), spin=True, wakes_all=False)
                await env.sleep(ASK_AGAIN_S)
        finally:
            del self._inquiries[inquiry]

    async def _wait(
        self, members: Collection[str], tasks: list[asyncio.Task[None]], on_wait: Callable[[], None] = lambda: None
    ) -> bool:  # fmt: skip
        """Wait for the end of these inquiries. Return False as soon as too few members are left for a majority."""
        while 2 * sum(map(self._is_absent, members)) < len(members):
            if not (tasks := [task for task in tasks if not task.done()]):
                return True
            await asyncio.wait(tasks, timeout=ANSWER_S, return_when=asyncio.FIRST_COMPLETED)
            on_wait()
        return False

    def _is_absent(self, member: str) -> bool:
        return not self._ring.may_be_alive(member) or self._is_recent(self._silent_s, member)

    def _is_recent(self, times_s: dict[str, float], member: str) -> bool:
        return self._env.now() - times_s.get(member, -math.inf) < REMEMBER_S


def _for_client() -> bool:
    return bool(CURRENT.get())
