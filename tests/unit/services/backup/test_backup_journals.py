"""Journals, and when they hold every acknowledged change (JOURNAL-1, JOURNAL-2); the rows of backups."""

import random
from dataclasses import replace
from itertools import combinations, product
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.identity.accounts.records import decode, encode
from peer.services.backup.journal import ENTRY_BYTES, PAGE, Cursor, Journal, split_entry
from peer.services.backup.leader.continuity import (
    TRUST_AFTER_S,
    Continuity,
    may_be_far_apart,
    unobserved_partitions,
)
from peer.services.backup.leader.events import EVERYTHING, FillGap, RoundEnded
from peer.services.backup.leader.gaps import GapTracker
from peer.services.backup.options import DEFAULT
from peer.services.backup.records import LISTING_KEY, Backup, Progress, Restored
from peer.services.backup.target.names import TRIPWIRES
from ring.epoch import Epoch
from tests.support.ring_samples import ids, members, ring_of

BALLOT = bytes(20)
EVERYBODY = members(6)


def journal_of(entries: int) -> Journal:
    env: Any = SimpleNamespace(rng=random.Random(1))
    return Journal(env, entries * (ENTRY_BYTES + len(BALLOT) + 4))


@settings(max_examples=30, deadline=None)
@given(st.lists(st.integers(0, 3 * PAGE), max_size=4))
def test_a_reader_gets_every_entry_in_order_or_is_told_of_the_break(bursts: list[int]) -> None:
    journal, written = journal_of(2 * PAGE), 0
    cursor = journal.pull(Cursor()).next
    for burst in bursts:
        rows = [(written + number).to_bytes(4) for number in range(burst)]
        written += burst
        for row in rows:
            journal.note(row, BALLOT)
        entries, cursor, end = journal.pull(cursor)
        assert (entries is None) == (burst > 2 * PAGE)
        while entries is not None and cursor.number < end:
            more, cursor, end = journal.pull(cursor)
            entries += more or []
        assert cursor.number == written
        assert entries is None or [split_entry(entry) for entry in entries] == [(row, BALLOT) for row in rows]


def test_a_journal_that_was_stopped_does_not_go_on() -> None:
    journal = journal_of(10)
    cursor = journal.pull(Cursor()).next
    journal.stop()
    assert journal.pull(cursor).entries is None


@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(st.integers(0, 8), st.integers(0, 4)), max_size=8))
def test_a_cursor_continues_exactly_in_the_runs_that_descend_from_it(runs: list[tuple[int, int]]) -> None:
    """Goal (JOURNAL-3): each run starts from any earlier snapshot, and goes on after its own snapshot was taken."""
    env: Any = SimpleNamespace(rng=random.Random(2))
    first = journal_of(6)
    start = first.pull(Cursor()).next
    cursors, snapshots = [start], [(first.summary(), [], {start: 0})]
    for run, (parent, count) in enumerate(runs):
        saved, rows, positions = snapshots[parent % len(snapshots)]
        journal = Journal(env, 6 * (ENTRY_BYTES + len(BALLOT) + 4))
        journal.resume(saved)
        for number in range(count):
            rows = [*rows, b"%2d%2d" % (run, number)]
            journal.note(rows[-1], BALLOT)
            cursors.append(journal.pull(Cursor()).next)
            positions = positions | {cursors[-1]: len(rows)}
        for cursor in cursors:
            is_known = cursor in positions and len(rows) - positions[cursor] <= 6
            expected = [BALLOT + row for row in rows[positions[cursor] :]] if is_known else None
            assert journal.pull(cursor).entries == expected
        snapshots.append((journal.summary(), rows, positions))
        journal.note(b"lost", BALLOT)
        cursors.append(journal.pull(Cursor()).next)
    assert len(set(cursors)) == len(cursors), "a cursor stands for one history"


def test_a_journal_that_is_off_saves_nothing_and_forgets_earlier_runs() -> None:
    journal = journal_of(10)
    cursor = journal.pull(Cursor()).next
    journal.resume(journal.summary())
    journal.stop()
    assert journal.summary() is None and journal.pull(cursor).entries is None


def joint(old: Epoch, new: Epoch) -> Epoch:
    return replace(new, kind="joint", number=old.number + 1, previous=old.table, previous_members=old.members)


@settings(max_examples=40, deadline=None)
@given(st.integers(1, 4), st.booleans(), st.sets(st.sampled_from(ids(EVERYBODY))))
def test_a_partition_is_unmet_exactly_if_a_quorum_avoids_the_members(
    replicas: int, changes: bool, present: set[str]
) -> None:
    epoch = ring_of(EVERYBODY[:5], replicas)
    if changes:
        epoch = joint(epoch, ring_of(EVERYBODY[1:], 3))
    tables = [table for table in (epoch.table, epoch.previous) if table is not None]

    def is_avoided(partition: int) -> bool:
        majorities = [combinations(table.owners(partition), table.width // 2 + 1) for table in tables]
        return any(present.isdisjoint(sum(quorum, ())) for quorum in product(*majorities))

    assert unobserved_partitions(epoch, present) == list(filter(is_avoided, range(epoch.table.partitions)))


def followed(epoch: Epoch) -> Continuity:
    continuity = Continuity(Progress())
    for member in epoch.members:
        continuity.record_break(member.id, Cursor(1, 0), 0.0)
    continuity.advance(epoch, TRUST_AFTER_S)
    return continuity


def test_a_new_journal_counts_only_after_the_accepts_before_it_have_ended() -> None:
    epoch, (first, second, _) = ring_of(EVERYBODY[:3]), ids(EVERYBODY[:3])
    continuity = followed(epoch)
    continuity.record_break(first, Cursor(2, 0), 10.0)
    continuity.advance(epoch, 10.0 + TRUST_AFTER_S / 2)
    assert continuity.has_all_changes(epoch, continuity.trusted())
    assert not continuity.has_all_changes(epoch, continuity.trusted() - {second})
    continuity.advance(epoch, 10.0 + TRUST_AFTER_S)
    assert continuity.has_all_changes(epoch, continuity.trusted() - {second})


def test_the_next_leader_does_not_take_a_new_journal_for_a_trusted_one() -> None:
    first, *others = ids(EVERYBODY[:3])
    continuity = followed(ring_of(EVERYBODY[:3]))
    continuity.record_break(first, Cursor(2, 0), 10.0)
    assert Continuity(Progress(**continuity.progress_fields())).trusted() == set(others)


def test_the_epochs_since_the_last_round_must_be_met_too() -> None:
    before = ring_of(EVERYBODY[:3], 1)
    after = ring_of(EVERYBODY[:3], 3, number=before.number + 1)
    everybody = set(ids(EVERYBODY[:3]))
    two = set(ids(EVERYBODY[:2]))
    same, later = followed(before), Continuity(Progress(**followed(before).progress_fields()))
    for continuity in (same, later):
        assert not unobserved_partitions(after, two) and not continuity.has_all_changes(after, two)
        assert continuity.has_all_changes(after, everybody)
        assert not continuity.has_all_changes(replace(after, number=before.number + 3), everybody)
        assert not continuity.has_all_changes(replace(after, generation=after.generation + 1), everybody)


ROWS: dict[str, Any] = {
    "9f01a3757362a26964a42f6d6e74a4686f7374c40173c3a4616765313c91a162050701c2c0":
        Backup("usb", "id", "/mnt", "host", b"s", True, "age1", 60, ("b",), 5, 7, 1, False),
    "9f0103a5372031206409020391a16d9193a16d04050608c381a5666f756e640091a1789192a16691a16ec0":
        Progress(3, "7 1 d", 9, 2, 3, ("m",), (["m", 4, 5],), 6, 8, True, {"found": 0}, ("x",), (["f", ["n"]],)),
    "9701a2696409c40173c3c2c0":
        Restored("id", 9, b"s", True),
}  # fmt: skip


def test_the_rows_are_read_as_they_were_released() -> None:
    for row, record in ROWS.items():
        assert decode(type(record), bytes.fromhex(row)) == record
        assert encode(record).hex() == row


def test_a_withdrawn_claim_is_stored_beside_other_optional_fields() -> None:
    stored = "9f0107a631203020616200000090900000c2c0909081af7761735f636f6d706c6574655f7573cf0006651728988000"
    progress = decode(Progress, bytes.fromhex(stored))
    assert (progress.complete_us, progress.was_complete_us) == (0, 1_800_000_000_000_000)
    assert progress.more_with(0) is None and progress.more_with(progress.was_complete_us) == progress.more
    assert Progress(more={"later": 1, "was_complete_us": 2}).more_with(0) == {"later": 1}


def test_a_member_that_has_not_answered_counts_as_far() -> None:
    """Goal (JOURNAL-2): the leader may never have measured it."""
    assert not may_be_far_apart("abc", "abc", lambda _: 0.001)
    assert may_be_far_apart("abc", "ab", lambda _: 0.0)
    assert may_be_far_apart("abc", "abc", lambda member: 0.003 if member == "c" else 0.001)


@pytest.mark.parametrize(("listing_s", "wait_s"), [(0, 15), (100, 100), (9000, 300)])
@pytest.mark.parametrize("arrives", [False, True])
def test_a_new_leader_with_saved_journals_waits_for_the_last_peer_and_then_compares(
    listing_s: int, wait_s: int, arrives: bool
) -> None:
    """Goal: JOURNAL-4."""
    epoch, everybody, two = ring_of(EVERYBODY[:3], 3), set(ids(EVERYBODY[:3])), set(ids(EVERYBODY[:2]))
    stored = Progress(**followed(epoch).progress_fields(), more={LISTING_KEY: [listing_s, 0, 0]})
    gaps = GapTracker(DEFAULT, stored)
    gaps.journals.cursors |= dict.fromkeys(two, Cursor(77, 0))
    for now_s in (0, wait_s - 1):
        assert gaps.end_round(RoundEnded(epoch, two, now_s, 0)) == (False, [])
    result = gaps.end_round(RoundEnded(epoch, everybody if arrives else two, wait_s, 0))
    assert result.counts and (FillGap(EVERYTHING) in result.actions) != arrives


def test_the_made_up_record_of_a_stored_claim_is_no_damage() -> None:
    real = ["bucket/key@/", ["a file"]]
    assert Progress(damaged=([f"{TRIPWIRES}0000000000000001@/", ["made up"]], real)).real_damage == (real,)
