"""Goal: the running totals of an owner are those of its rows, while these are counted and after every later commit."""

import asyncio

from hypothesis import example, given, settings
from hypothesis import strategies as st

from atoll.errors import Corrupt
from peer.replication.keys import partition_in
from peer.replication.registers.sums import Sums, Weight
from peer.replication.value import decode_row, payload_of
from tests.support.effort import examples
from tests.support.replication.owner import Owner
from tests.support.replication.world import SPACE, ballot_at
from tools.lab.sim.machine.disk import DiskTraits

KEYS = [SPACE.row_key(b"%d" % number) for number in range(8)]
PARTITION = partition_in(KEYS[0])
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("put"), st.sampled_from(KEYS), st.integers(0, 5)),
        st.tuples(st.just("delete"), st.sampled_from(KEYS), st.just(0)),
        st.tuples(st.sampled_from(["count", "full", "roomy", "damage", "drop"]), st.sampled_from(KEYS), st.integers(0, 5)),
    ),
    max_size=40,
)  # fmt: skip


def weigh(key: bytes, value: bytes) -> Weight | None:
    """The weight of a row under two labels: b"all", and the last byte of its key. None if the row was deleted."""
    payload = payload_of(value)
    return None if payload is None else Weight((b"all", key[-1:]), len(payload), 1)


def is_damaged(key: bytes, row: bytes) -> bool:
    """Whether the row's checksum is wrong."""
    try:
        decode_row(key, row)
    except Corrupt:
        return True
    return False


@settings(deadline=None, max_examples=examples(300))
@given(STEPS, st.integers(0, 10))
@example([("put", KEYS[0], 1), ("delete", KEYS[0], 0), ("full", KEYS[0], 1), ("damage", KEYS[0], 0)], 0)
@example([("put", KEYS[0], 4), ("full", KEYS[0], 0), ("put", KEYS[0], 5), ("count", KEYS[0], 0)], 1)
def test_running_totals_match_the_rows_after_any_writes_damage_and_failed_commits(
    steps: list[tuple[str, bytes, int]], before: int
) -> None:
    """Goal (SUM-1, SUM-2): rows are written, overwritten, deleted and damaged while they are counted two at a time. Some
    commits wait for others, and some fail. In the end the sums are those of the rows."""
    owner = Owner()
    owner.rows.traits = DiskTraits(notice_s=0.02)  # commits are visible for a while before the owner is told

    async def scenario() -> None:
        sums: Sums | None = None
        for number, (what, key, size) in enumerate(steps):
            if number == before:
                sums = owner.acceptor.weigh(weigh)
                sums.ring_changed({PARTITION: ("me",)})
            if what in ("put", "delete"):
                owner.accept(ballot_at(number + 1), b"x" * size if what == "put" else None, key)
            elif what in ("full", "roomy"):
                owner.disk.full = what == "full"
            elif what == "damage" and key in owner.disk.tables["rows"]:
                owner.rot(key)
                owner.disk.full = False
                owner.accept(ballot_at(number + 1), b"anew", key)
            elif sums is not None and what == "count" and sums.todo:
                sums.build(PARTITION, 2)
            elif sums is not None and what == "drop":
                sums.drop(PARTITION)
            await asyncio.sleep(0.002 * size)
        owner.disk.full = False
        await asyncio.sleep(5)
        # The write after a damage has failed if it was queued behind one that found the disk full.
        for key in [key for key, row in owner.disk.tables["rows"].items() if is_damaged(key, row)]:
            owner.accept(ballot_at(len(steps) + 1), b"anew", key)
        await asyncio.sleep(5)
        if sums is None:
            return
        while sums.todo:
            sums.build(PARTITION, 2)
        expected: dict[bytes, list[int]] = {}
        for key, row in owner.disk.tables["rows"].items():
            weight = weigh(key, decode_row(key, row).value)
            for label in () if weight is None else weight.labels:
                total = expected.setdefault(label, [0, 0])
                total[0] += weight.size if weight is not None else 0
                total[1] += 1
        assert sums.held(PARTITION) == expected
        assert sums.of([b"all"], lambda owners: owners == ("me",)) == [tuple(expected.get(b"all", (0, 0)))]

    owner.run(scenario())
