"""Splits a request about many rows into messages that meet their deadline, even if each row costs the receiver a seek."""

from collections.abc import Awaitable, Callable, Sequence

from peer.base.jobs.env import Env

MIN_ITEMS = 16
MAX_TIMEOUTS = 3  # in a row


class Batches:
    """Learns for each member how many items fit into one kind of message."""

    def __init__(self, env: Env, max_items: int, deadline_s: float) -> None:
        self._env = env
        self._max_items = max_items
        self._deadline_s = deadline_s
        self._sizes: dict[str, int] = {}

    async def send[T](
        self, member: str, items: Sequence[T], request: Callable[[Sequence[T]], Awaitable[bool]]
    ) -> bool:
        """Call `request` for one batch after another, and return whether all succeeded. It must be idempotent: a batch
        that times out is repeated in smaller ones. After any other failure the rest is not sent."""
        sent = timeouts = 0
        while sent < len(items):
            size, began_s = self._sizes.get(member, self._max_items), self._env.now()
            batch = items[sent : sent + size]
            succeeded = await request(batch)
            used = (self._env.now() - began_s) / self._deadline_s
            if succeeded:
                sent, timeouts = sent + len(batch), 0
                if used > 1 / 2:
                    size //= 2
                elif used < 1 / 4 and len(batch) == size:
                    size *= 2
            else:
                timeouts += 1
                if used < 1 / 2 or len(items) <= MIN_ITEMS or timeouts == MAX_TIMEOUTS:
                    return False  # the size is not the reason
                size = len(batch) // 4
            self._sizes[member] = max(MIN_ITEMS, min(size, self._max_items))
        return True
