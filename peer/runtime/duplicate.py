"""Refuses to start on a copy of a running peer's directory: two processes must never act as one member.

The address does not distinguish a copy from the original, because a peer may restart at another address. So before a
process listens or votes, it looks for another running process of its member: at the address that the directory had last,
and at those where other peers see the member.

DUPLICATE-1  This process does not listen yet, so any answer in the name of its member comes from another process.
DUPLICATE-2  The search does not disturb the original. Other peers are asked by gossip exchanges without content, because
    a new link for calls would make them close their links with the original (`rpc.peers`, DIAL-3).
DUPLICATE-3  If an address does not answer, its machine may be gone, or only this process may be unable to reach it. The
    member counts as gone from there unless most of the peers that answer believe it alive.
"""

import asyncio
import logging
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from atoll.base.addresses import address_text
from atoll.errors import AtollError, Refused, StartupError
from gossip.errors import GossipError
from gossip.exchange import STATE, decode, encode_state
from gossip.messages import SUSPECT
from peer.network.rpc.peers import Peers

log = logging.getLogger("atoll.peer")

ASKED_MOST: Final = 16
CALL_S: Final = 2.0
SURE_S: Final = 30.0
"""How long the search waits for other peers to notice that the member is gone. Gossip detects a dead member in less time."""
PAUSE_S: Final = 0.5

Address = tuple[str, int]
Exchange = Callable[[Address, bytes, float], Awaitable[bytes]]
Sight = tuple[Address, bool]
"""What another peer answers: where it saw the member last, and whether it believes the member alive there."""


class Search:
    """The search for another process that runs as member `me` of the cluster."""

    def __init__(self, me: str, cluster_id: str, peers: Peers, exchange: Exchange) -> None:
        """`peers` dials the addresses where the member may run. `exchange` asks other peers about it, by gossip."""
        self._me = me
        self._request = encode_state(cluster_id, me, STATE, ())
        self._cluster_id = cluster_id
        self._peers = peers
        self._exchange = exchange

    async def refuse(self, here: Address, before: Address, others: Sequence[Address]) -> None:
        """Raise StartupError if another process answers as this member. If most of the peers that know the member
        believe it alive at a silent address other than `here`, wait until they no longer do. After SURE_S, raise
        StartupError, too (DUPLICATE-3).

        `here` is the address that this process will have, `before` the last one of its directory, and `others` are
        those of other peers, of which up to ASKED_MOST are asked.
        """
        loop = asyncio.get_running_loop()
        until_s = loop.time() + SURE_S
        others = random.sample(others, min(len(others), ASKED_MOST))
        while True:
            answers = await asyncio.gather(*map(self._ask, others))
            sights = [sight for sight in answers if sight is not None]
            silent = await self._silent({here, before, *(address for address, _ in sights)})
            alive = Counter(address for address, living in sights if living and address != here)
            unsure = [place for place in silent if 2 * alive[place] > len(sights)]
            if not unsure:
                return
            where = address_text(*unsure[0])
            if loop.time() > until_s:
                raise self._refusal(
                    f"is alive at {where} according to the other peers, but this machine cannot reach it"
                )
            log.info("waiting until the other peers are sure that this peer is gone from %s", where)
            await asyncio.sleep(PAUSE_S)

    async def _silent(self, places: set[Address]) -> list[Address]:
        """Dial the member at `places`, and return those that are unreachable, silent or close the connection. An
        address where nothing listens is not returned. Raises StartupError if the member answers at one."""
        ordered = sorted(places)
        answers = await asyncio.gather(*(self._peers.answers(*place, self._me, CALL_S) for place in ordered))
        for place, there in zip(ordered, answers, strict=True):
            if there:
                raise self._refusal(f"is alive at {address_text(*place)}")
        return [place for place, there in zip(ordered, answers, strict=True) if there is None]

    def _refusal(self, why: str) -> StartupError:
        """The error for a start on a copied directory. `why` continues "the peer with member id X"."""
        return StartupError(
            f"the peer with member id {self._me} {why}, so this directory is a copy of that peer's directory. To add a peer,"
            " start it on an empty directory. To move that peer here, stop it there first"
        )

    async def _ask(self, other: Address) -> Sight | None:
        """Ask the peer at `other` about the member. Return (the member's address, whether it is alive or suspect); None
        if that peer does not answer, refuses, or does not know the member. If it is the member itself, return (`other`,
        True)."""
        try:
            reply = decode(self._cluster_id, await self._exchange(other, self._request, CALL_S))
        except Refused as error:
            return (other, True) if error.code == "SameMember" else None
        except AtollError, GossipError, OSError:
            return None
        for entry in reply.entries:
            if entry.record.id == self._me:
                return entry.record.address, entry.state <= SUSPECT
        return None
