"""A peer asks to be admitted in the place of another peer, or of its own former id. A living peer is never replaced
(REJOIN-3)."""

import asyncio
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from typing import Any

import pytest

from peer.replication.healing.former import record
from peer.replication.messages import FAILED, OK, Join, decode
from peer.runtime.join import JOIN_LEVEL, admit, request
from ring.changes import Arrival, aborted, admitted, completed, drained, joined
from ring.epoch import Epoch
from tests.support.replication.world import Peer, SimPeers, member, ring_of, simulate


@dataclass
class Surroundings:
    """What the admitting peer learns of the former one: `there`, the result of `Peers.answers`, and what gossip believes.
    With `only_at`, the result is False at every other address."""

    there: bool | None = False
    believed: bool = False
    silent: tuple[str, ...] = (member(3).id,)
    seen_at: tuple[str, int] | None = None
    only_at: tuple[str, int] | None = None
    asked: list[tuple[str, int]] = field(default_factory=list)

    async def answers(self, host: str, port: int, member_id: str, timeout_s: float) -> bool | None:
        self.asked.append((host, port))
        return self.there if self.only_at in (None, (host, port)) else False

    def get(self, member_id: str) -> Any:
        return SimpleNamespace(host=self.seen_at[0], peer_port=self.seen_at[1]) if self.seen_at else None

    def is_alive(self, member_id: str) -> bool:
        return self.believed or member_id not in self.silent


async def ask(
    through: Peer, former: str, back: int, around: Surroundings, again: bool = True
) -> tuple[Any, ...]:
    """Have member number `back` ask to return as `former`, or to replace it if `again` is false. Return the answer."""
    one = member(back)
    answer: asyncio.Future[tuple[Any, ...]] = asyncio.get_running_loop().create_future()
    message = Join(0, JOIN_LEVEL, one, former, again)
    gossip: Any = around
    await admit(
        through.replica,
        through.replica.epoch,
        gossip,
        gossip,
        message,
        answer.set_result,
        forgot=lambda _: None,
    )
    return await answer


def ids(epoch: Epoch) -> list[str]:
    return [one.id for one in epoch.members]


def test_a_returning_peer_replaces_its_former_id_only_if_that_is_dead() -> None:
    """Goal: if the former id still answers, at the ring's address or at gossip's, the request is refused for good. If it is
    silent but alive by gossip, the request can be retried later. If it is dead, the new id takes its place, weight and zone
    in one change."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"data")
        before = a.replica.epoch
        in_ring, moved = (c.member.host, c.member.peer_port), ("10.0.0.9", 7)
        for seen_at, alive_at in ((None, in_ring), (moved, in_ring), (moved, moved)):
            around = Surroundings(there=True, seen_at=seen_at, only_at=alive_at)
            answer = await ask(a, c.id, 9, around)
            assert answer[:2] == (FAILED, "StillAlive") and "is a copy of" in answer[2]
            assert alive_at in around.asked and f"is alive at {alive_at[0]}:{alive_at[1]}," in answer[2]
        answer = await ask(a, c.id, 9, Surroundings(there=None, believed=True, seen_at=("10.0.0.9", 7)))
        assert answer[:2] == (FAILED, "ServiceUnavailable")
        assert a.replica.epoch is before
        c.crash()
        answer = await ask(a, c.id, 9, Surroundings(there=None, seen_at=("10.0.0.9", 7)))
        assert answer[0] == OK
        epoch = Epoch.decode(answer[1])
        assert epoch.kind == "joint" and ids(epoch) == [a.id, b.id, member(9).id]
        (new, old) = (epoch.member(member(9).id), before.member(c.id))
        assert new is not None and old is not None and (new.zone, new.weight) == (old.zone, old.weight)
        again = await ask(b, c.id, 9, Surroundings())
        assert Epoch.decode(again[1]) == epoch  # asked again, after a crash: nothing more changes

    simulate(scenario)


def test_a_ring_change_waiting_for_a_peer_that_lost_its_database_is_redone() -> None:
    """Goal: a peer loses its database while a change of the ring waits for it. The change is made again with its new id."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await world.found(a, b, c)
        await a.put(b"data")
        joint = await a.replica.change_ring(lambda base: joined(base, d.member))
        assert joint.kind == "joint"
        await d.start(joint)
        c.crash()
        answer = await ask(b, c.id, 9, Surroundings())
        assert answer[0] == OK, answer
        epoch = Epoch.decode(answer[1])
        assert epoch.kind == "joint" and sorted(ids(epoch)) == sorted([a.id, b.id, d.id, member(9).id])
        assert epoch.number == joint.number + 2  # the join was given up and then made again

    simulate(scenario, 4, founded=False)


def test_a_member_that_was_leaving_leaves_under_its_new_id() -> None:
    """Goal: a member that was asked to leave, and then lost its database, returns with the same state, weight and zone. A
    repeated request changes nothing."""
    base = ring_of(*(replace(member(n), weight=10**12 * n) for n in range(1, 5)))
    former = member(4).id
    leaving = completed(replace(drained(base, former, leave=True), kind="joint", previous=base.table))
    back = [Arrival(member(9), former, same=True)]
    wanted = admitted(leaving, back)
    new = wanted.member(member(9).id)
    assert new is not None and (new.state, new.weight, new.zone) == ("leaving", 4 * 10**12, "zone-4")
    assert new.id not in wanted.table.member_ids and wanted.member(former) is None
    assert admitted(wanted, back) is wanted
    joint = replace(wanted, kind="joint", previous=base.table, previous_members=base.members)
    assert aborted(joint).member(former) is not None


def test_a_peer_that_is_alive_or_unknown_is_not_replaced() -> None:
    """Goal: `--replace` is refused for an unknown name, for a peer that answers, for the peer that is asked, and for one
    that may still be alive. Each error has its reason, and the ring does not change."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"data")
        before = a.replica.epoch
        for name in ("p7", "f" * 16, "p1 "):
            answer = await ask(a, name, 9, Surroundings(), again=False)
            assert answer[:2] == (FAILED, "NoSuchNode") and "only p1, p2, p3;" in answer[2]
        for name in ("p3", c.id):
            answer = await ask(a, name, 9, Surroundings(there=True), again=False)
            assert answer[:2] == (FAILED, "StillAlive")
            assert answer[2].startswith("p3 is alive at 127.0.0.1:") and "without --replace" in answer[2]
        answer = await ask(a, "p1", 9, Surroundings(), again=False)
        # A peer does not call itself to find out whether it is alive.
        assert answer[:2] == (FAILED, "StillAlive")
        silent = Surroundings(there=None, believed=True, seen_at=("10.0.0.9", 7))
        answer = await ask(a, "p3", 9, silent, again=False)
        assert answer[:2] == (FAILED, "ServiceUnavailable") and "may still be alive" in answer[2]
        assert a.replica.epoch is before

    simulate(scenario)


def test_a_dead_peer_is_replaced_in_one_change() -> None:
    """Goal: one change adds the new peer, with its own weight and zone, and removes the dead one. A repeated request through
    any peer changes nothing."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"data")
        c.crash()
        answer = await ask(a, "p3", 9, Surroundings(there=None), again=False)
        epoch = Epoch.decode(answer[1])
        assert epoch.kind == "joint" and ids(epoch) == [a.id, b.id, member(9).id]
        new = epoch.member(member(9).id)
        assert new is not None and (new.zone, new.weight) == ("zone-9", member(9).weight)
        for through in (a, b):
            again = await ask(through, "p3", 9, Surroundings(), again=False)
            assert Epoch.decode(again[1]) == epoch

    simulate(scenario)


@pytest.mark.parametrize(
    ("is_same_place", "successor_answers", "is_admitted"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_a_replaced_disk_returns_only_if_it_is_put_back_in_the_place_of_its_successor(
    is_same_place: bool, successor_answers: bool, is_admitted: bool
) -> None:
    """Goal (REJOIN-5): one start with an empty directory does not shut the real disk out."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        original, successor = member(8), c.member
        await record(a.replica, a.replica.epoch, [original], on_request=True)
        c.crash()
        back = replace(successor, id=member(9).id) if is_same_place else member(9)
        around, answers = Surroundings(there=successor_answers), []
        message = Join(0, JOIN_LEVEL, back, original.id, True)
        await admit(
            a.replica, a.replica.epoch, around, around, message, answers.append, forgot=lambda _: None
        )
        if is_admitted:
            assert ids(Epoch.decode(answers[0][1])) == [a.id, b.id, back.id]
            await admit(
                a.replica, a.replica.epoch, around, around, message, answers.append, forgot=lambda _: None
            )
            assert answers[1] == answers[0], "asked again, after a lost answer"
        else:
            assert "was removed from the cluster on request" in answers[0][2]

    simulate(scenario)


def test_a_ring_change_waiting_for_a_dead_peer_continues_with_its_replacement() -> None:
    """Goal: one of three members dies while a fourth joins. If another machine replaces the dead one, one change does
    both."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await world.found(a, b, c)
        await a.put(b"data")
        joint = await a.replica.change_ring(lambda base: joined(base, d.member))
        await d.start(joint)
        c.crash()
        answer = await ask(b, "p3", 9, Surroundings(), again=False)
        epoch = Epoch.decode(answer[1])
        assert epoch.kind == "joint" and sorted(ids(epoch)) == sorted([a.id, b.id, d.id, member(9).id])
        new = epoch.member(member(9).id)
        assert new is not None and new.zone == "zone-9"

    simulate(scenario, 4, founded=False)


@pytest.mark.parametrize(("both", "same"), [(False, False), (True, False), (False, True)])
def test_no_member_is_replaced_while_its_partitions_lack_a_majority(both: bool, same: bool) -> None:
    """Goal: the change could end only if one of the dead came back, and `atoll serve` starts no disk that was replaced."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer, e: Peer) -> None:
        await a.put(b"data")
        before, answers = a.replica.epoch, list[Any]()
        message = decode(
            request(
                [Arrival(member(8), d.id if same else "p4", same), Arrival(member(9), "p5" if both else "")]
            )
        )
        assert isinstance(message, Join)
        around: Any = Surroundings(silent=() if both else (e.id,))
        d.crash()
        e.crash()
        await admit(a.replica, before, around, around, message, answers.append, forgot=lambda _: None)
        assert answers[0][:2] == (FAILED, "ServiceUnavailable") and "lost their majority" in answers[0][2]
        assert a.replica.epoch is before

    simulate(scenario, 5)


def test_several_disks_join_and_replace_in_one_change() -> None:
    """Goal: one living member among those to replace refuses the whole request. A repeated request changes nothing."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"data")
        before, answers = a.replica.epoch, list[Any]()
        message = decode(request([Arrival(member(7)), Arrival(member(8), "p3"), Arrival(member(9))]))
        assert isinstance(message, Join)
        c.crash()
        for there in (True, False, False):
            around: Any = Surroundings(there=there)
            await admit(
                a.replica, a.replica.epoch, around, around, message, answers.append, forgot=lambda _: None
            )
        assert answers[0][:2] == (FAILED, "StillAlive") and answers[1] == answers[2]
        epoch = Epoch.decode(answers[1][1])
        assert epoch.number == before.number + 1 and ids(epoch) == [member(n).id for n in (1, 2, 7, 8, 9)]

    simulate(scenario)


def test_a_disk_replaces_the_copy_of_it_that_has_rejoined_meanwhile() -> None:
    """Goal: the returning disk's former id has left the ring, and a dead member has its name and address."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"data")
        c.crash()

        async def comes_back(as_member: Any, around: Any) -> Any:
            answers: list[Any] = []
            message = Join(0, JOIN_LEVEL, as_member, "f" * 16, True)
            await admit(
                a.replica, a.replica.epoch, around, around, message, answers.append, forgot=lambda _: None
            )
            return answers[0]

        original = replace(c.member, id=member(9).id)
        assert (await comes_back(original, Surroundings(there=True)))[:2] == (FAILED, "StillAlive")
        assert (await comes_back(replace(original, peer_port=1), Surroundings()))[0] == FAILED
        for _ in range(2):
            answer = await comes_back(original, Surroundings())
            assert ids(Epoch.decode(answer[1])) == [a.id, b.id, original.id]

    simulate(scenario)
