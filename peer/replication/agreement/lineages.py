"""The lineages of members as a peer has last heard them, and how two of them show that a member's history has forked.

A fork means that the member has run from two copies of one directory. Usually the other peers notice the older copy at its
start (`identity`). If all who could notice it were lost, the fork shows only when an original disk returns.
"""

from collections.abc import Mapping, Sequence

import msgpack

from peer.replication import meta

KEY = b"lineages"

Lineage = Sequence[tuple[int, int, int]]
"""A member's starts as (boot, nonce, commit sequence), oldest first. The sequence is a lower bound for the last start, and
an upper bound for earlier ones."""
Lineages = Mapping[str, Lineage]
Heard = dict[str, tuple[int, Lineage]]
"""Member -> this peer's boot at the member's last report, and the member's lineage."""


def stored(rows: meta.Readable) -> Heard:
    """Raises Corrupt."""
    return dict(msgpack.unpackb(meta.load(rows, KEY) or b"\x80", use_list=False))


def continued(known: Lineage, starts: Sequence[tuple[int, int]], before: int, sequence: int) -> Lineage:
    """What is known after a member's report. Its last start began at the commit `before`, and is now at `sequence`."""
    ends = {(boot, nonce): end for boot, nonce, end in known[:-1]}
    return (*((*start, ends.get(start, before)) for start in starts[:-1]), (*starts[-1], sequence))


def without(known: Lineage, withdrawn: tuple[int, int], sequence: int) -> Lineage:
    """What is known after a member has withdrawn its last start, which had come to the commit `sequence` (ID-9)."""
    if not known:
        return known
    boot, nonce, reached = known[-1]
    # A process that was resumed from a snapshot does not know how far its start had come.
    return known[:-1] if (boot, nonce) == withdrawn and reached <= sequence else known


def forks(ours: Lineage, theirs: Lineage) -> bool:
    """Whether `theirs` went on without a start or a commit of `ours`. A lineage that only lags is no fork."""
    nonces = {boot: nonce for boot, nonce, _ in ours}
    if any(nonces.get(boot, nonce) != nonce for boot, nonce, _ in theirs):
        return True
    return any(
        boot == last and end < reached for last, _, reached in ours[-1:] for boot, _, end in theirs[:-1]
    )


def has_diverged(ours: Lineages, answers: Sequence[Lineages]) -> bool:
    """Whether any of the `answers` went on without a part of a member's history that `ours` has."""
    return any(forks(ours.get(member, ()), theirs) for answer in answers for member, theirs in answer.items())
