"""Changes of the ring by operators while a peer dies. Peers run on virtual time, and the test sets what gossip says."""

import asyncio
from dataclasses import replace
from functools import partial
from typing import Any, cast
from unittest.mock import Mock, patch

import pytest

from atoll.errors import AtollError, Invalid, NotFound, Unavailable, UnknownOutcome
from peer.gateway.api.arguments import decode
from peer.gateway.api.operators.admin import NodeChange, abort
from peer.health.status.cluster import ClusterView
from peer.health.status.placement.ringadmin import SUSPECT_S, RingAdmin
from peer.replication.agreement.proposals import RingRefused
from peer.replication.healing import former
from ring.changes import aborted, completed, joined, retired, revised
from ring.epoch import Epoch
from ring.members import ACTIVE, DRAINING, LEAVING, Member
from tests.support.replication import world as replication_world
from tests.support.replication.healed import Healed
from tests.support.replication.world import Peer, SimPeers, error_of, member, simulate
from tests.support.waiting import until


class Gossip:
    """The part of a `ClusterView` that a RingAdmin uses. `states` has the members that are not alive."""

    def __init__(self, peer: Peer) -> None:
        self.states: dict[str, str] = {}
        self.used_bytes = 1000
        self._replica = peer.replica

    def state(self, who: str) -> str:
        return self.states.get(who, "alive")

    def is_living(self, who: str) -> bool:
        return self.state(who) in ("alive", "suspect")

    def find(self, name: str) -> Member:
        found = next((one for one in self._replica.epoch.members if name in (one.id, one.name)), None)
        if found is None:
            raise NotFound(name)
        return found

    find_all = ClusterView.find_all

    def _own_report(self) -> dict[str, object]:
        return {}

    def describe_tolerance_after(self, wanted: object) -> str:
        return ""

    def snapshot(self) -> Mock:
        epoch, report = self._replica.epoch, {"used_bytes": self.used_bytes}
        return Mock(epoch=epoch, answering=epoch.members, info=lambda _: report, backups=[], reports=[])

    async def refresh(self) -> None:
        return

    async def poll_snapshot(self) -> Mock:
        return self.snapshot()

    async def nodes(self) -> list[object]:
        await self.refresh()
        return []


def admin_of(peer: Peer) -> tuple[RingAdmin, Gossip]:
    gossip = Gossip(peer)
    return RingAdmin(peer.replica, cast(ClusterView, gossip)), gossip


def state_of(peer: Peer, who: Peer) -> str | None:
    """The state of the member `who` in the epoch of `peer`; None if it is no member."""
    known = peer.replica.epoch.member(who.id)
    return known.state if known is not None else None


@pytest.mark.parametrize("lives", [False, True])
def test_a_removal_waits_until_gossip_knows_whether_a_suspect_lives(lives: bool) -> None:
    """Goal: the removal of a suspected peer waits for gossip. If the peer is dead it is removed at once; if it lives it
    first moves its data away."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        admin, gossip = admin_of(a)
        gossip.states[d.id] = "suspect"
        asked = asyncio.ensure_future(admin.remove("p4", plan=False))
        await asyncio.sleep(5)
        assert not asked.done() and state_of(a, d) == ACTIVE
        gossip.states[d.id] = "alive" if lives else "dead"
        answer: dict[str, Any] = await asked
        assert answer["applied"] and answer["epoch"]["kind"] == "joint" and answer["copies"] > 0
        assert state_of(a, d) == (LEAVING if lives else None)

    simulate(scenario, 4)


def test_a_removal_treats_a_peer_that_stays_suspect_as_alive() -> None:
    """Goal: a peer that stays suspect for SUSPECT_S is asked to leave as if it lived."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        admin, gossip = admin_of(a)
        gossip.states[d.id] = "suspect"
        begun_s = world.now
        await admin.remove("p4", plan=False)
        assert state_of(a, d) == LEAVING and SUSPECT_S <= world.now - begun_s < SUSPECT_S + 5

    simulate(scenario, 4)


def test_a_peer_that_dies_while_leaving_is_removed_without_another_command() -> None:
    """Goal: a peer that dies while it leaves is removed without another command, although automatic removal is off."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        healed = Healed(world, 0)
        admin, _ = admin_of(a)
        await admin.remove("p4", plan=False)
        healed.dies(d)
        await until(lambda: healed.members(a, b, c) == [{a.id, b.id, c.id}] * 3)
        assert [peer.holds() for peer in (a, b, c)] == [b"value"] * 3

    simulate(scenario, 4)


def test_a_drained_peer_that_dies_stays_a_member() -> None:
    """Goal: a drained peer that dies stays a member, as it was not asked to leave. An operator can still remove it."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        healed = Healed(world, 0)
        admin, gossip = admin_of(a)
        await admin.drain("p4", plan=False)
        healed.dies(d)
        gossip.states[d.id] = "dead"
        await until(lambda: a.replica.epoch.kind == "final")
        await asyncio.sleep(60)
        assert state_of(a, d) == "draining" and [peer.holds() for peer in (a, b, c)] == [b"value"] * 3
        assert (await admin.remove("p4", plan=False))["epoch"]["kind"] == "final"

    simulate(scenario, 4)


def test_more_replicas_are_refused_while_too_few_peers_live() -> None:
    """Goal: a number of replicas above that of living peers is refused, as the change would wait for the dead one. The
    message names that peer, and the ring stays as it was. With a further peer the change is accepted."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer, e: Peer) -> None:
        await world.found(a, b, c, d)
        await a.put(b"value")
        admin, gossip = admin_of(a)
        gossip.states[d.id] = "dead"
        before = a.replica.epoch
        for plan in (True, False):
            error = await error_of(admin.set_replicas(4, plan=plan))
            assert isinstance(error, RingRefused) and error.code == "TooFewPeers"
            assert "4 replicas need 4 living peers, and there are 3: start p4" in str(error)
        assert a.replica.epoch is before
        healed = Healed(world, 0)
        await e.join(a)
        healed.heal(e)
        await until(lambda: a.replica.epoch.kind == "final")
        assert (await admin.set_replicas(4, plan=False))["epoch"]["kind"] == "joint"

    simulate(scenario, 5, founded=False)


def test_removing_a_dead_peer_cancels_an_increase_of_replicas_that_needs_it() -> None:
    """Goal: a peer dies while the replicas are raised to the number of peers. Its removal also restores the former number of
    replicas. A plan of the removal changes nothing and counts the copies to make."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        admin, gossip = admin_of(a)
        joint = (await admin.set_replicas(4, plan=False))["epoch"]
        gossip.states[d.id] = "dead"
        healed = Healed(world, 0)
        healed.dies(d)
        planned = await admin.remove("p4", plan=True)
        assert not planned["applied"] and planned["epoch"] == joint and planned["copies"] == 192
        assert (await admin.remove("p4", plan=False))["applied"]
        await until(lambda: healed.members(a, b, c) == [{a.id, b.id, c.id}] * 3)
        assert a.replica.epoch.replicas == 3 and [peer.holds() for peer in (a, b, c)] == [b"value"] * 3

    simulate(scenario, 4)


def test_a_removal_that_another_change_overtakes_is_refused() -> None:
    """Goal: if another change of the ring comes first, a removal raises ChangeUnderWay, and the peer stays a member."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        admin, gossip = admin_of(a)
        gossip.states[d.id] = "dead"

        async def overtaken() -> None:
            await b.replica.change_ring(lambda base: revised(base, b.id, capacity=2 * b.member.weight))
            await until(lambda: a.replica.tag == b.replica.tag)

        gossip.refresh = overtaken  # type: ignore[method-assign]
        error = await error_of(admin.remove("p4", plan=False))
        assert isinstance(error, RingRefused) and error.code == "ChangeUnderWay" and "try again" in str(error)
        assert state_of(a, d) == ACTIVE

    simulate(scenario, 4)


@pytest.mark.parametrize(
    ("meanwhile", "refusal"),
    [
        ("nothing", None),
        ("aborted", None),
        ("aborted, then another change", None),
        ("completed", "NoChangeUnderWay"),
        ("completed, then another change", "ChangeUnderWay"),
    ],
)
def test_an_abort_is_applied_only_if_the_change_was_given_up(meanwhile: str, refusal: str | None) -> None:
    """Goal: an abort is refused if the change completes first, and succeeds if another peer aborts it first. It never
    gives up a later change."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        admin, gossip = admin_of(a)
        await admin.drain("p4", plan=False)
        joint = a.replica.epoch

        async def overtaken() -> None:
            if meanwhile != "nothing":
                end = aborted if meanwhile.startswith("aborted") else completed
                await b.replica.change_ring(lambda base: end(base) if base == joint else base)
            if meanwhile.endswith("another change"):
                await b.replica.change_ring(lambda base: joined(base, member(9)))
            await until(lambda: a.replica.tag == b.replica.tag)

        gossip.refresh = overtaken  # type: ignore[method-assign]
        if refusal is None:
            assert (await admin.abort())["applied"] and state_of(a, d) == ACTIVE
        else:
            error = await error_of(admin.abort())
            assert isinstance(error, RingRefused) and error.code == refusal and state_of(a, d) == "draining"
        assert (a.replica.epoch.kind == "joint") == meanwhile.endswith("another change")

    simulate(scenario, 4)


def test_a_removal_is_refused_if_a_majority_of_owners_is_dead() -> None:
    """Goal: a removal is refused if a majority of owners is dead, as their data could not be copied. A dead peer that was
    still joining can be removed."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        a = peers[0]
        await a.put(b"value")
        admin, gossip = admin_of(a)
        gossip.states = {peers[2].id: "dead", peers[3].id: "dead"}
        error = await error_of(admin.remove("p4", plan=False))
        assert isinstance(error, RingRefused) and error.code == "MajorityLost"
        assert "have lost their majority, from which what p4 held would have to be copied" in str(error)
        gossip.states = {peers[2].id: "dead"}
        await a.replica.change_ring(lambda base: joined(base, member(9)))
        gossip.states |= {peers[3].id: "dead", member(9).id: "dead"}
        assert (await admin.remove("p9", plan=False))["epoch"]["kind"] == "final"

    simulate(scenario, 4)


def test_a_removal_that_would_undo_another_is_refused() -> None:
    """Goal: two dead disks of one machine cost no majority, but only one can go."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        admin, gossip = admin_of(a)
        gossip.states = {c.id: "dead", d.id: "dead"}
        await admin.remove("p4", plan=False)
        error = await error_of(admin.remove("p3", plan=False))
        assert isinstance(error, RingRefused) and "would undo the removal of p4" in str(error)
        assert (state_of(a, c), state_of(a, d)) == (ACTIVE, None)
        await admin.abort()
        assert state_of(a, d) == ACTIVE

    with patch("peer.health.status.placement.ringadmin.lost_majorities", return_value=""):
        simulate(scenario, 4)


def test_a_zone_that_is_not_unicode_is_invalid() -> None:
    """Goal: a zone with half of a surrogate pair, which JSON can contain, is refused as invalid."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        admin, _ = admin_of(a)
        with pytest.raises(Invalid, match="zone is not valid Unicode"):
            decode({"zone": "rack\ud800"}, NodeChange, "the body")
        zone = decode({"zone": "Zürich"}, NodeChange, "the body").zone
        assert (await admin.change_member("p2", None, zone, plan=False))["applied"]

    simulate(scenario, 3)


@pytest.mark.parametrize(
    ("kind", "code"),
    [(RingRefused, "abort_refused"), (Unavailable, "abort_unknown"), (UnknownOutcome, "abort_unknown")],
)
def test_a_change_that_may_take_effect_is_not_logged_as_refused(kind: type[AtollError], code: str) -> None:
    """Goal: the journal calls a change refused only if it cannot take effect. It has the error in either case."""
    call = Mock(audited=("cluster.abort", "/v1/cluster/ring/abort"), audit_detail="")
    call.context.ring.abort.side_effect = kind("the cause")
    with pytest.raises(kind):
        asyncio.run(abort(call))
    _, _, noted, message = call.context.journal.note.call_args.args
    assert noted == code and "the cause" in message
    assert ("was refused" in message) == (kind is RingRefused)


@pytest.mark.parametrize(
    ("body", "says"),
    [
        ({}, "give capacity_bytes, zone or both"),
        ({"zone": "é" * 128}, "1 to 255 bytes"),
        ({"zone": ""}, "1 to 255 bytes"),
        ({"capacity_bytes": 0}, "capacity_bytes is a whole number"),
        ({"capacity_bytes": True}, "capacity_bytes is a whole number"),
        ({"zone": "a", "rack": 1}, "unknown field 'rack'"),
    ],
)
def test_an_invalid_change_of_a_node_is_refused(body: dict[str, Any], says: str) -> None:
    with pytest.raises(Invalid, match=says):
        decode(body, NodeChange, "the body")


# --- machines


def test_a_machine_is_drained_and_undrained_in_one_change_each_but_its_dead_disk_gets_nothing() -> None:
    async def scenario(world: SimPeers, one: Peer, two: Peer, a: Peer, *rest: Peer) -> None:
        await a.put(b"value")
        healed, (admin, gossip) = Healed(world), admin_of(a)
        planned = await admin.drain("zone-1", plan=True)
        assert planned["change"] == "drain machine zone-1 (p1, p2)" and state_of(a, one) == ACTIVE
        await admin.drain("zone-1", plan=False)
        assert (a.replica.epoch.number, state_of(a, one), state_of(a, two)) == (2, DRAINING, DRAINING)
        await until(lambda: all(healed.members(a)))
        gossip.states[two.id] = "dead"
        assert (await admin.undrain("zone-1", plan=False))["change"] == "undrain machine zone-1 (p1)"
        assert (state_of(a, one), state_of(a, two)) == (ACTIVE, DRAINING)

    simulate(scenario, 8, disks=2)


@pytest.mark.parametrize("dead", [0, 1, 2])
def test_a_machine_is_removed_with_its_living_and_its_dead_disks(dead: int) -> None:
    """Goal: the data moves in one change, and the living hand theirs over before they go."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        a = peers[2]
        await a.put(b"value")
        healed, (admin, gossip) = Healed(world, 0), admin_of(a)
        for peer in peers[:dead]:
            healed.dies(peer)
            gossip.states[peer.id] = "dead"
        healed.to_fetch = lambda gone: 1
        await admin.remove("zone-1", plan=False)
        assert [state_of(a, peer) for peer in peers[:2]] == [None] * dead + [LEAVING] * (2 - dead)
        healed.to_fetch = lambda gone: 0
        await until(lambda: healed.members(a) == [{peer.id for peer in peers[2:]}])
        assert a.replica.epoch.number == 3 + (dead < 2)
        assert await peers[-1].get() == b"value"

    simulate(scenario, 8, disks=2)


def test_a_name_of_a_peer_and_of_a_machine_means_the_peer_and_the_plan_says_so() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, *rest: Peer) -> None:
        admin, _ = admin_of(a)
        for peer in (a, b):
            await a.replica.change_ring(partial(revised, member_id=peer.id, zone="p1"))
        said = [(await admin.drain(name, plan=True))["change"] for name in ("p1", "machine:p1", "p2", a.id)]
        assert said == [
            "drain peer p1 (not the machine of that name, which is machine:p1)",
            "drain machine p1 (p1, p2)",
            "drain p2",
            "drain p1",
        ]
        assert isinstance(await error_of(admin.drain("zone-1", plan=True)), NotFound)

    simulate(scenario, 5)


@pytest.fixture
def large_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """The world's chunks are too small for a code."""
    monkeypatch.setattr(
        replication_world, "Epoch", lambda **fields: Epoch(**fields | {"chunk_bytes": 4 << 20})
    )


def test_a_code_is_planned_then_set_and_a_refused_one_changes_nothing(large_chunks: None) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        admin, gossip = admin_of(a)
        before = a.replica.epoch
        gossip.states[c.id] = "dead"
        outlook = (await admin.set_code("auto", plan=True))["outlook"]
        assert (outlook["before"]["code"], outlook["after"]["code"], outlook["stored_bytes"]) == (
            None,
            "2+1",
            1000,
        )
        assert outlook["after"]["usable_bytes"] == 2 * outlook["before"]["usable_bytes"]
        assert "loss of 2 disks can then destroy stored objects" in outlook["afterwards"]
        assert "destroyed only if 3 disks are lost" in outlook["afterwards"]
        assert "Recoding cannot end without p3" in outlook["afterwards"]
        for code, refusal in (("4+2", "TooFewPeers"), ("EC:2", "InvalidArgument")):
            assert (await error_of(admin.set_code(code, plan=False))).code == refusal
        assert a.replica.epoch is before

        assert (await admin.set_code("2 + 1", plan=False))["fragments"] == 3 * before.table.partitions
        coded = a.replica.epoch
        assert str(coded.code) == "2+1"
        assert (await admin.set_code("auto", plan=False))["bytes"] == 0
        assert "shrinks" not in outlook["afterwards"]
        assert (
            "Usable space shrinks by 50 %."
            in (await admin.set_code("off", plan=True))["outlook"]["afterwards"]
        )
        gossip.used_bytes = coded.members[0].weight
        assert (await error_of(admin.set_code("off", plan=False))).code == "NoRoom"
        assert a.replica.epoch is coded
        # It gains nothing, as each peer holds everything, but what it has would not fit.
        assert (await admin.change_member("p2", gossip.used_bytes // 4, None, plan=True))["outlook"][
            "fills"
        ] == {b.id: 2}

    simulate(scenario, 3)


def test_the_removal_of_a_dead_peer_warns_if_its_fragments_are_needed(large_chunks: None) -> None:
    async def scenario(world: SimPeers, a: Peer, *others: Peer) -> None:
        admin, gossip = admin_of(a)
        await admin.set_code("4+1", plan=False)
        gossip.states[others[0].id] = "dead"
        assert "lost for good" not in (await admin.remove("p2", plan=True))["outlook"]["afterwards"]
        lacking = Mock(
            epoch=a.replica.epoch, backups=[], answering=[a], info=lambda _: {"healing": {"missing": 1}}
        )
        with patch.object(admin._view, "snapshot", return_value=lacking):
            assert "Chunks are missing" in (await admin.remove("p2", plan=True))["outlook"]["afterwards"]
        gossip.states[others[1].id] = "dead"
        admin._refuse_lost_majority = Mock()
        assert (
            "without p2, large objects may be lost"
            in (await admin.remove("p2", plan=True))["outlook"]["afterwards"]
        )

    simulate(scenario, 5)


@pytest.mark.parametrize("name", ["p4", "zone-4", "machine:zone-4"])
def test_an_evicted_peer_can_be_removed_by_its_name_or_its_machines(name: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        healed, (admin, _) = Healed(world), admin_of(a)
        healed.dies(d)
        await until(lambda: healed.members(a, b, c) == [{a.id, b.id, c.id}] * 3, 3600)
        await admin.remove(name, plan=True)
        assert not await former.was_removed(b.replica, d.id)
        assert (await admin.remove(name, plan=False))["applied"]
        assert await former.was_removed(b.replica, d.id)

    simulate(scenario, 4)


def test_an_eviction_undoes_only_the_record_of_an_earlier_removal() -> None:
    """Goal (FORMER-2): a removal in the same epoch stays, and one that was cancelled does not count any more."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"value")
        base = a.replica.epoch
        await former.record(a.replica, base, [c.member], on_request=True)
        for epoch, stays_out in ((base, True), (replace(base, number=base.number + 1), False)):
            await former.record(b.replica, epoch, [c.member], on_request=False)
            assert await former.was_removed(a.replica, c.id) == stays_out

    simulate(scenario)


@pytest.mark.parametrize("what", ["drain", "remove", "capacity", "replicas"])
def test_the_reverse_of_the_change_under_way_aborts_it(what: str) -> None:
    """Goal: the ring is at once as before, and the plan says that nothing moves. Requests about anything else leave the
    change alone, also those that have nothing to do."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        admin, _ = admin_of(a)
        before = a.replica.epoch
        weight = before.members[0].weight
        capacity = partial(admin.change_member, "p4", zone=None)
        undrain = partial(admin.undrain, "p4")
        forth, back = {
            "drain": (partial(admin.drain, "p4"), undrain),
            "remove": (partial(admin.remove, "p4"), undrain),
            "capacity": (partial(capacity, weight // 10), partial(capacity, weight)),
            "replicas": (partial(admin.set_replicas, 4), partial(admin.set_replicas, 3)),
        }[what]
        await forth(plan=False)
        joint = a.replica.epoch
        await admin.undrain("p3", plan=False)
        error = await error_of(admin.change_member("p3", weight * 2, None, plan=False))
        assert isinstance(error, RingRefused) and error.code == "ChangeUnderWay"
        assert (await back(plan=True))["copies"] == 0 and a.replica.epoch is joint
        await back(plan=False)
        assert a.replica.epoch == replace(before, number=joint.number + 1)

    simulate(scenario, 4)


def test_undrain_does_not_abort_the_drain_of_another_peer() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer, e: Peer) -> None:
        admin, _ = admin_of(a)
        await a.put(b"value")
        await admin.drain("p4", plan=False)
        await a.replica.change_ring(lambda base: completed(base) if base.kind == "joint" else base)
        await admin.drain("p5", plan=False)
        error = await error_of(admin.undrain("p4", plan=False))
        assert isinstance(error, RingRefused) and error.code == "ChangeUnderWay"
        assert (state_of(a, d), state_of(a, e)) == (DRAINING, DRAINING)

    simulate(scenario, 5)


@pytest.mark.parametrize("other_lives", [True, False])
def test_undrain_of_one_peer_keeps_the_rest_of_the_change(other_lives: bool) -> None:
    """Goal: two peers are removed in one change, and one is taken back. The other still leaves."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer, e: Peer) -> None:
        admin, _ = admin_of(a)
        await a.put(b"value")
        living, dead = ([d.id, e.id], []) if other_lives else ([d.id], [e.id])
        await a.replica.change_ring(lambda base: retired(base, living, dead))
        await admin.undrain("p4", plan=False)
        assert (state_of(a, d), state_of(a, e)) == (ACTIVE, LEAVING if other_lives else None)
        healed = Healed(world, 0)
        await until(lambda: healed.members(a, b, c, d) == [{a.id, b.id, c.id, d.id}] * 4)

    simulate(scenario, 5)


def test_the_present_number_of_replicas_does_not_abort_a_step_towards_balance() -> None:
    """Goal: such a step keeps members and replicas, so no request is its reverse."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        admin, _ = admin_of(a)
        await a.put(b"value")
        before = a.replica.epoch
        moved = revised(before, d.id, capacity=before.members[0].weight // 10)
        step = replace(moved, members=before.members, wanted_replicas=3)
        joint = await a.replica.change_ring(lambda base: step if base == before else base)
        assert joint.kind == "joint"
        error = await error_of(admin.set_replicas(3, plan=False))
        assert isinstance(error, RingRefused) and error.code == "ChangeUnderWay"
        assert a.replica.epoch == joint

    simulate(scenario, 4)
