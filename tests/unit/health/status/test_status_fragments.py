"""Fragments are acknowledged only if they survive the loss of as many machines as status says may fail (FRAG-2)."""

from dataclasses import replace
from itertools import combinations

from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from peer.health.status.tolerance.spread import Spread
from ring.changes import ChangeRefused
from ring.epoch import Epoch
from tests.support.effort import examples
from tests.support.ring_samples import coded_ring, machines

CODES = ("2+1", "2+2", "3+2", "3+3", "4+2", "4+3", "4+4", "5+4", "6+3")


def may_fail(epoch: Epoch, machine_of: dict[str, str]) -> int:
    """As in status, while no member lacks anything."""
    heads = Spread(epoch.table.all_owners, machine_of)
    seats = Spread(epoch.seats.rows, machine_of, epoch.code.k)
    return min(heads.margin().machines, seats.margin().machines)


def check(epoch: Epoch, machine_of: dict[str, str]) -> None:
    losses, code = may_fail(epoch, machine_of), epoch.code
    layouts = {tuple(sorted(map(machine_of.get, row))): at for at, row in enumerate(epoch.seats.rows)}
    for partition in list(layouts.values())[:8]:
        places = [machine_of[holder] for holder in epoch.seats.rows[partition]]
        assert epoch.enough(partition, range(code.width), machine_of)
        for count in range(code.k, code.width):
            for indexes in combinations(range(code.width), count):
                if epoch.enough(partition, indexes, machine_of):
                    for lost in combinations(sorted(set(places)), losses):
                        assert sum(places[index] not in lost for index in indexes) >= code.k, (indexes, lost)


@settings(max_examples=examples(60), deadline=None)
@given(
    st.lists(st.integers(1, 4), min_size=3, max_size=8), st.sampled_from(CODES), st.sampled_from((3, 5, 7))
)
@example([2, 2, 2, 1, 1], "4+4", 5)
def test_acknowledged_fragments_survive_the_machines_that_may_fail(
    shape: list[int], code: str, replicas: int
) -> None:
    try:
        epoch = coded_ring(machines(*shape), code, replicas)
    except ChangeRefused:
        assume(False)
    check(epoch, {member.id: member.zone for member in epoch.members})


def test_the_real_machines_count_where_the_ring_has_wrong_zones() -> None:
    members = machines(2, 2, 2)
    epoch = coded_ring([replace(member, zone=member.name) for member in members], "4+2")
    machine_of = {member.id: member.zone for member in members}
    assert epoch.enough(0, range(5)) and not epoch.enough(0, range(5), machine_of)


def test_no_machine_may_fail_if_one_has_four_of_six_disks() -> None:
    members = machines(4, 1, 1)
    machine_of = {member.id: member.zone for member in members}
    assert may_fail(coded_ring(members, "4+2"), machine_of) == 0
    assert Spread.after(coded_ring(members, None, 5)).margin().machines == 0
