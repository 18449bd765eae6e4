"""Distributes the cluster's bandwidth limit between machines (`peer.base.jobs.bandwidth`) to all peers.

Each peer stores the limit with a version, and sends it to every member that starts, joins or returns. The highest version
wins. It is not a register, because it must be known without a majority. Until a limit is first set, nothing is sent.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from atoll.errors import AtollError
from peer.replication import messages
from peer.replication.env import Reply, answer_later
from peer.replication.messages import Failed, RateOk
from peer.replication.quorum import Poll, answer_of
from peer.replication.replica import Replica

ASK_S = RETRY_S = 5.0
_KEY = b"workers/bandwidth"


class RateLimit:
    """`on_change` is called when another limit is in force."""

    def __init__(self, replica: Replica, on_change: Callable[[], None]) -> None:
        self._replica = replica
        self._on_change = on_change
        self._bandwidth = replica.throttle.bandwidth
        self._version, self._bandwidth.bytes_per_s = replica.notes.load(_KEY, (0, 0))
        self._storing = asyncio.Lock()
        self._announcing: dict[str, asyncio.Task[None]] = {}
        replica.serve(messages.Rate, self._on_rate, votes=False)

    def _message(self) -> messages.Rate:
        return messages.Rate(0, self._version, self._bandwidth.bytes_per_s)

    async def set(self, bytes_per_s: int, members: Sequence[str]) -> Poll[RateOk]:
        """Send a new limit to these members, and return their answers. Those that store it pass it on later."""
        env, send = self._replica.env, self._replica.send
        version = max(self._version + 1, env.wall_us())
        poll = Poll(env, send, messages.Rate(0, version, bytes_per_s), members, ASK_S)
        await poll.run()
        # A higher version comes from a clock that was ahead.
        if (newest := max((reply.version for _, reply in poll.oks), default=0)) > version:
            poll = Poll(env, send, messages.Rate(0, newest + 1, bytes_per_s), members, ASK_S)
            await poll.run()
        return poll

    def announce(self, member: str) -> None:
        """Send the limit to a member in the background, if one was ever set."""
        if not self._version or member == self._replica.me:
            return
        # A member that has just started fetches at full speed, so it must not wait for the retry of an earlier attempt.
        if earlier := self._announcing.get(member):
            earlier.cancel()
        run = partial(self._announce, member)
        self._announcing[member] = self._replica.env.spawn_loop(run, "tell the limit")

    async def _announce(self, member: str) -> None:
        replica = self._replica
        try:
            while self._is_live_member(member):
                answer = await answer_of(replica.env, replica.send, member, self._message(), ASK_S)
                if isinstance(answer, RateOk) and answer.version >= self._version:
                    return
                await replica.env.sleep(RETRY_S)
        finally:
            if self._announcing.get(member) is asyncio.current_task():
                del self._announcing[member]

    def _is_live_member(self, member: str) -> bool:
        epoch = self._replica.epochs.current
        return epoch is not None and epoch.member(member) is not None and self._replica.may_be_alive(member)

    def announce_to_all(self) -> None:
        epoch = self._replica.epochs.current
        for member in epoch.members if epoch else ():
            self.announce(member.id)

    def _on_rate(self, message: messages.Rate, reply: Reply[RateOk]) -> None:
        answer_later(self._replica.env, partial(self._adopt, message), reply, "a new limit")

    async def _adopt(self, message: messages.Rate, reply: Reply[RateOk]) -> None:
        async with self._storing:
            if (message.version, message.bytes_per_s) > (self._version, self._bandwidth.bytes_per_s):
                try:
                    await self._replica.notes.keep(_KEY, (message.version, message.bytes_per_s))
                except AtollError as error:
                    return reply(Failed(error.code, str(error)))
                self._version = message.version
                if message.bytes_per_s != self._bandwidth.bytes_per_s:
                    self._bandwidth.change(message.bytes_per_s)
                    self._on_change()
                self.announce_to_all()  # the sender may fail before it has reached all
        return reply(RateOk(self._version))
