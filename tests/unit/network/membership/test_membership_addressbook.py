"""The book of members' addresses: it keeps the latest address of each member, in whatever order records arrive, and survives
a restart."""

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.record import Record
from peer.network.membership.addressbook import AddressBook
from peer.runtime.cluster_file import address_book, joined_at, note_cluster
from peer.storage.datadir import CLUSTER_FILE, DataDir
from tests.support.replication.world import member, ring_of

ONE, TWO = member(1).id, member(2).id
RING = {ONE: ("10.0.0.1", 7402), TWO: ("10.0.0.2", 7402)}


def said(who: str, host: str, boot: int, incarnation: int = 0) -> Record:
    return Record(who, "peer", host, 7402, 7400, 7401, boot, incarnation, "1", 1)


def book_of(*records: Record) -> AddressBook:
    """An address book that knows the ring and has heard these records."""
    book = AddressBook()
    book.ring(RING)
    for record in records:
        book.heard(record)
    return book


@given(
    st.permutations([(boot, incarnation) for boot in (1, 2, 3) for incarnation in (0, 4)]), st.integers(0, 6)
)
def test_the_address_of_the_highest_boot_and_incarnation_wins_in_any_order(
    lives: list[tuple[int, int]], restart: int
) -> None:
    """Goal (ADDR-1): the address with the highest (boot, incarnation) counts, in whatever order a member's addresses are
    learnt, also if this peer restarts in between."""
    book = book_of()
    for number, (boot, incarnation) in enumerate(lives):
        if number == restart:
            before, book = book, AddressBook()
            book.restore(json.loads(json.dumps(before.kept())))
            book.ring(RING)
        book.heard(said(ONE, f"host-{boot}-{incarnation}", boot, incarnation))
        newest = max(lives[: number + 1])
        assert book.of(ONE) == ("host-{}-{}".format(*newest), 7402)
    assert book.of(TWO) is None


def test_latest_addresses_are_listed_before_those_with_which_members_joined() -> None:
    """Goal: `places` returns the latest addresses first, then those with which members joined, and only those of the wanted
    members."""
    book = book_of(said(TWO, "moved", 2), said("f" * 16, "stranger", 1))
    assert book.latest() == [RING[ONE], ("moved", 7402)]
    assert book.places() == [RING[ONE], ("moved", 7402), RING[TWO]]
    assert book.places(lambda member: member == TWO) == [("moved", 7402), RING[TWO]]
    book.ring({ONE: RING[ONE]})
    assert book.places() == [RING[ONE], RING[TWO]], "which has been left: another one may be there"
    assert book.of(TWO) is None


def test_after_a_swap_of_addresses_a_member_is_sought_at_former_addresses_of_others() -> None:
    """Goal (ADDR-3): if two members swapped addresses and a peer knows the new address of one, it looks for the other at
    that one's former address. In a ring of two, where each peer holds the other's address, it looks at its own former
    addresses. A peer never calls itself."""
    book = book_of(said(ONE, "a", 2), said(TWO, "b", 2), said(ONE, "b", 3))
    missing = book.places(lambda member: member == TWO)
    assert missing[:3] == [("b", 7402), RING[TWO], ("a", 7402)]
    assert book.places(lambda member: False) == []
    book = book_of(said(TWO, "b", 2))
    book.be_at(("a", 7402))
    again = AddressBook()
    again.restore(json.loads(json.dumps(book.kept())))
    again.ring({TWO: RING[TWO]})
    again.be_at(("b", 7402))
    assert again.places() == [RING[TWO], ("a", 7402)]
    for number in range(100):
        again.be_at((f"host-{number}", 7402))
    assert len(again.places()) < 20 and again.places()[2] == ("host-98", 7402)


def test_only_a_new_address_or_boot_of_a_member_marks_the_book_as_changed() -> None:
    """Goal: only a new address or a new boot of a member of the ring marks the book as changed, which causes a write."""
    changes = 0
    book = book_of()
    for record, writes in (
        (said(ONE, "here", 1), 1), (said(ONE, "here", 1, 7), 1), (said(ONE, "there", 2), 2), (said(ONE, "there", 3), 3),
        (said(ONE, "here", 2), 3), (said("f" * 16, "stranger", 1), 3),
    ):  # fmt: skip
        book.changed.clear()
        book.heard(record)
        changes += book.changed.is_set()
        assert changes == writes


def test_addresses_and_seeds_are_restored_from_the_data_directory(tmp_path: Path) -> None:
    """Goal: after a restart the book has its addresses and seeds, also if the ring was noted without them meanwhile. The
    list for a peer that lost its database begins with the seeds, followed by the members' last addresses."""
    directory = DataDir.open(tmp_path / "data")
    epoch = ring_of(member(1), member(2), member(3))
    book = AddressBook()
    book.seeds = (("seed.example", 7402),)
    book.ring(joined_at(epoch, member(3).id))
    book.heard(said(ONE, "moved", 5, 2))
    note_cluster(directory, member(3).id, epoch, book.kept())
    note_cluster(directory, "", ring_of(member(1), member(2)))
    again = address_book(directory)
    again.ring(joined_at(epoch, member(3).id))
    assert (again.of(ONE), again.seeds) == (("moved", 7402), book.seeds)
    kept = directory.read_json(CLUSTER_FILE)
    assert kept["peers"][:2] == [["seed.example", 7402], ["moved", 7402]], (
        "members come in the order of the ring"
    )
    directory.close()


@pytest.mark.parametrize(
    "book", [None, 7, {}, {"members": {"a": 1}, "seeds": []}, {"members": [], "seeds": [1]}]
)
def test_a_damaged_or_missing_book_is_read_as_empty(tmp_path: Path, book: object) -> None:
    """Goal: a damaged or missing book, or one in an earlier format, is read as an empty one and raises nothing."""
    directory = DataDir.open(tmp_path / "data")
    for content in ({"id": "c", "peers": [["a", 1]], "book": book}, [], {"id": "c", "peers": [["a", 1]]}):
        directory.write_json(CLUSTER_FILE, content)
        assert address_book(directory).kept() == AddressBook().kept()
    directory.close()
