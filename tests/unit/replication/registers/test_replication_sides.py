"""Damaged inline bytes on one owner's disk are neither returned nor copied (ACC-4 of acceptor.py)."""

from peer.replication.messages import ABSTAIN, OK
from peer.replication.registers.coordinator import Keep
from peer.replication.value import decode_side
from tests.support.replication.owner import Owner
from tests.support.replication.world import KEY, Peer, SimPeers, ballot_at, simulate
from tests.support.waiting import until
from tools.lab.sim.machine.disk import SimDisk


def rot_sides(disk: SimDisk) -> None:
    """Flip the last bit of all inline bytes on this disk."""
    sides = disk.tables["side"]
    for number, stored in list(sides.items()):
        sides[number] = stored[:-1] + bytes((stored[-1] ^ 1,))


def test_an_owner_abstains_if_asked_for_damaged_inline_bytes() -> None:
    """Goal (ACC-4, P5): an owner abstains if it is asked for damaged inline bytes. It still answers requests that do not
    need them."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(10), b"a", side=b"one") == (OK,)
        rot_sides(owner.disk)
        assert (await owner.read(side=True))[0] == ABSTAIN
        assert (await owner.prepare(ballot_at(20), side=True))[0] == ABSTAIN
        assert (await owner.read())[:2] == (OK, ballot_at(10))
        assert await owner.accept(ballot_at(30), b"a", side=b"one") == (OK,)
        assert (await owner.read(side=True))[3] == b"one"

    owner.run(scenario())


def test_a_repair_never_spreads_damaged_inline_bytes() -> None:
    """Goal (P2, P5): one owner's inline bytes are damaged and another owner missed the write. The repair copies the bytes of
    the third."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(c)
        await a.put(b"v", side=b"bytes")
        await until(lambda: world.holding(b"v") == 2)
        world.join_up()
        rot_sides(a.disk)
        await c.change(lambda _: Keep)
        for peer in (c, a, b):
            current = await peer.replica.registers.read(KEY, want_side=True)
            assert (current.payload, current.side) == (b"v", b"bytes")
        good = [peer for peer in (b, c) if peer.stored().side_id in peer.disk.tables["side"]]
        assert good == [b, c]
        for peer in good:
            assert decode_side(KEY, peer.disk.tables["side"][peer.stored().side_id]) == b"bytes"

    simulate(scenario)
