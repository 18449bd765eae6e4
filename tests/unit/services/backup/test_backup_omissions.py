"""Which buckets no backup copies, and what is said about them."""

from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

from hypothesis import given, settings
from hypothesis import strategies as st

from peer.services.backup.catalog.areas import Catalog
from peer.services.backup.omissions import omission_of
from peer.services.backup.records import Backup
from tools.cli.backup.text import narrowing

STUB = MagicMock()
NAMES = st.sampled_from("abcd")
SELECTIONS = st.lists(NAMES, unique=True).map(tuple)
BUCKETS = st.dictionaries(NAMES, st.booleans()).map(
    lambda encrypted: [SimpleNamespace(name=name, key_number=int(is_so)) for name, is_so in encrypted.items()]
)
BACKUPS = st.lists(st.tuples(st.sampled_from(["", "age1x"]), SELECTIONS), min_size=1, max_size=3).map(
    lambda drawn: [
        Backup(f"usb-{number}", "", "", "", b"", False, recipient, 1, buckets, 0, 0, 0)
        for number, (recipient, buckets) in enumerate(drawn)
    ]
)


def copied(backups: list[Backup], buckets: list[Any]) -> set[str]:
    """By the rule that the peers copy by."""
    catalogs = [Catalog(STUB, STUB, STUB, plain=not one.recipient, wanted=one.buckets) for one in backups]
    return {bucket.name for bucket in buckets for catalog in catalogs if catalog.covers(bucket)}


@settings(max_examples=100, deadline=None)
@given(BACKUPS, BUCKETS)
def test_each_bucket_is_copied_or_named_and_the_advice_copies_all(
    backups: list[Backup], buckets: list[Any]
) -> None:
    every, omission = {bucket.name for bucket in buckets}, omission_of(backups, buckets)
    assert (omission and omission.buckets) == (sorted(every - copied(backups, buckets)) or None)
    if omission and omission.widen:
        widened = [one._replace(buckets=()) if one.name == omission.widen else one for one in backups]
        assert copied(widened, buckets) == every
    elif omission:
        assert not any(one.recipient for one in backups)


@settings(max_examples=100, deadline=None)
@given(SELECTIONS, SELECTIONS.filter(bool))
def test_a_change_warns_if_a_present_or_future_bucket_drops_out(
    before: tuple[str, ...], after: tuple[str, ...]
) -> None:
    backup: Any = {"name": "usb", "buckets": list(before)}
    assert bool(narrowing(backup, after)) == bool(set(before or "abcde") - set(after))
