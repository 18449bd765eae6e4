"""Members on real UDP sockets of the loopback interface. Calls replace their TCP exchanges."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from atoll.errors import Unavailable
from gossip.config import Config
from gossip.record import Record
from peer.network.membership.service import Membership, MemberView, Transport
from tests.support.ports import free_port
from tests.support.waiting import until

CLUSTER = "c1" * 16
KEY = bytes(range(32))
# Ten times faster than by default, so that a dead member is noticed within half a second.
FAST = Config(
    probe_interval_s=0.1,
    probe_timeout_s=0.05,
    gossip_interval_s=0.02,
    push_pull_interval_s=1.0,
    push_pull_timeout_s=1.0,
    reconnect_interval_s=0.3,
)
DEADLINE_S = 90.0


class Gossipers:
    """The members in this process, and the exchanges between them."""

    def __init__(self) -> None:
        self.members: dict[tuple[str, int], Membership] = {}
        self.changes: dict[str, list[tuple[str, str]]] = {}
        self.asked: list[tuple[str, int]] = []
        self.cut: set[tuple[str, int]] = set()

    async def exchange(self, address: tuple[str, int], payload: bytes, timeout_s: float) -> bytes:
        self.asked.append(address)
        member = self.members.get(address)
        if member is None or address in self.cut:
            raise Unavailable(f"nobody at {address}")
        return await member.handle_exchange(payload)

    async def add(
        self, number: int, *, boot: int = 1, port: int = 0, keys: Sequence[bytes] = (KEY,), cluster_id: str = CLUSTER,
        **options: Any,
    ) -> Membership:  # fmt: skip
        """Start a member; `options` replace the usual arguments."""
        port = port or free_port()
        me = Record(f"{number:016x}", f"peer-{number}", "127.0.0.1", port, 7400, 7401, boot, 0, "0.1.0", 1)
        heard = self.changes.setdefault(me.id, [])

        def on_change(view: MemberView) -> None:
            heard.append((view.id, view.state))

        arguments: dict[str, Any] = {
            "on_change": on_change,
            "rng": random.Random(number),
            "config": FAST,
            "on_superseded": lambda: None,
        }
        transport = Transport(cluster_id, keys, "127.0.0.1", self.exchange)
        membership = Membership(me, transport, **{**arguments, **options})
        await membership.start()
        self.members["127.0.0.1", port] = membership
        return membership

    async def crash(self, membership: Membership) -> None:
        """Stop a member without telling the others."""
        self.members = {address: other for address, other in self.members.items() if other is not membership}
        await membership.stop(leave=False)


def run(story: Callable[[Gossipers], Awaitable[None]]) -> None:
    async def main() -> None:
        town = Gossipers()
        try:
            await story(town)
        finally:
            for membership in town.members.values():
                await membership.stop(leave=False)

    asyncio.run(main())


def address_of(membership: Membership) -> tuple[str, int]:
    me = membership.members()[0]
    return me.host, me.peer_port


def state(membership: Membership, number: int) -> str:
    """What this membership believes about a member: its state, or `unknown`."""
    view = membership.get(f"{number:016x}")
    return "unknown" if view is None else view.state


async def three(town: Gossipers) -> list[Membership]:
    """Three members, of which two have joined the first, and which all know each other."""
    first = await town.add(1)
    others = [await town.add(2), await town.add(3)]
    for other in others:
        assert await other.join([address_of(first)]) == 1
    everyone = [first, *others]
    await until(lambda: all(len(m.members()) == 3 for m in everyone))
    return everyone
