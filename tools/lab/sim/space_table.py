"""`atoll sim ring --space`: what typical clusters hold with copies and under the code that `auto` chooses."""

from collections.abc import Iterator, Sequence
from itertools import chain

from ring.changes import joined, rebalanced, with_code
from ring.epoch import Epoch
from ring.levels import CODES_LEVEL
from ring.members import Member
from ring.placement import place
from ring.space import choose_code, survives, usable_bytes, with_five_replicas

TERABYTE = 10**12
CLUSTERS = (
    ((8,), (8,), (8,)),
    ((4, 4, 8, 16), (8, 8, 8, 8), (2, 6, 12, 16)),
    ((4, 4), (4, 8), (8, 8), (8, 12), (12, 12), (4, 16)),
    ((8, 8, 8, 8),),
    ((8, 8, 8, 8, 8, 8, 8, 8),),
)
"""For each machine the sizes of its disks in TB."""

ADDED_TB = 8
HEADINGS = (
    "machines × disks, TB",
    "raw",
    "copies",
    "auto",
    "coded",
    "survives the loss of",
    "with 5 replicas",
    "a new disk moves",
)


def space_rows(replicas: int, partition_power: int) -> Iterator[list[str]]:
    """One row under HEADINGS for each of CLUSTERS. The last cell: the fragments that move when the first machine gets
    another disk, against those that this disk takes."""
    for machines in CLUSTERS:
        sizes = sorted(chain(*machines))
        plain = _ring(machines, replicas, partition_power)
        code = choose_code(plain) if replicas >= 3 else None
        coded = with_code(plain, code)
        span = f"{sizes[0]}" if sizes[0] == sizes[-1] else f"{sizes[0]} to {sizes[-1]}"
        yield [
            f"{len(machines)} × {len(machines[0])} of {span}",
            str(sum(sizes)),
            f"{usable_bytes(plain) / TERABYTE:.0f}",
            str(code or "off"),
            f"{usable_bytes(coded) / TERABYTE:.0f}",
            str(survives(coded)),
            str(with_five_replicas(coded) or "-"),
            "-" if code is None else f"{moved_by(coded, _disk(0, len(sizes), ADDED_TB)):.2f}",
        ]


def moved_by(base: Epoch, member: Member) -> float:
    """The seats that change their holder in all steps of a join, against those that the new member has in the end."""
    moved, after = 0, joined(base, member)
    while after is not base:
        assert base.seats is not None and after.seats is not None
        moved += sum(
            old != new for old, new in zip(chain(*base.seats.rows), chain(*after.seats.rows), strict=True)
        )
        base, after = after, rebalanced(after)
    assert after.seats is not None
    return moved / max(1, after.seats.seats_of(member.id))


def _disk(machine: int, disk: int, size_tb: int) -> Member:
    name = f"m{machine}-{disk}"
    return Member(
        f"{machine:08x}{disk:08x}", name, "localhost", 7402, 7400, 7401, f"m{machine}", size_tb * TERABYTE
    )


def _ring(machines: Sequence[Sequence[int]], replicas: int, partition_power: int) -> Epoch:
    members = tuple(
        _disk(at, disk, size) for at, sizes in enumerate(machines) for disk, size in enumerate(sizes)
    )
    return Epoch(
        generation=0, number=1, kind="final", cluster_id="0" * 32, members=members, replicas=replicas,
        partition_power=partition_power, format_level=CODES_LEVEL, chunk_bytes=4 << 20,
        table=place(None, members, replicas, partition_power), previous=None, root_access_key="", root_secret_key="",
    )  # fmt: skip
