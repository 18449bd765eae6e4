"""Goal (CHOICE-1): each rule that ranks a kit's backups, or warns of one, decides the case that it was made for."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest

from peer.services.backup.catalog.areas import MAX_NAMED_BUCKETS, Catalog
from peer.services.backup.target.claims import BackupClaim
from tools.restoring.caveats import Caveat
from tools.restoring.caveats import CaveatKind as Kind
from tools.restoring.choosing.candidates import Aspect, Candidate, Subject, Summary, find_gaps
from tools.restoring.choosing.choice import Verdict, better_source, choose_backup, compare_candidates
from tools.restoring.wording import caveat_text
from tools.setup.left_out import update_warnings

SUBJECTS = {
    "accounts": Subject(Aspect.ACCOUNTS),
    "settings": Subject(Aspect.SETTINGS, "docs"),
    "files": Subject(Aspect.FILES, "docs"),
}
GONE = Summary(0, 15)


def backup(place, claimed_us, buckets=(), left_out=(), **changed) -> Candidate:
    """`changed` has the summary of a subject, or the time of its last change. The others were last changed at 1."""
    given = {subject: changed.get(name, 1) for name, subject in SUBJECTS.items()}
    summaries = {key: it if isinstance(it, Summary) else Summary(it, it) for key, it in given.items()}
    return Candidate(place, BackupClaim(claimed_us, buckets, left_out), summaries=summaries)


def omissions(*, plain, encrypted=(), being_restored=()) -> tuple[str, ...]:
    """What the real catalog puts into a claim."""

    async def buckets():
        for name in encrypted:
            yield SimpleNamespace(name=name, key_number=1)

    catalog = Catalog(AsyncMock(), AsyncMock(), AsyncMock(), plain=plain)
    catalog.buckets = buckets
    with patch("peer.services.backup.catalog.areas.closed_buckets", AsyncMock(return_value=being_restored)):
        return tuple(asyncio.run(catalog.left_out()))


def wins(best, other, *arguments) -> bool:
    return all(choose_backup(both, *arguments)[0] is best for both in ([best, other], [other, best]))


def kinds(source, *others, bucket=None) -> list[Kind]:
    return [caveat.kind for caveat in compare_candidates(source, others, bucket=bucket).caveats]


@pytest.mark.parametrize("being_restored", [[], ["photos"]])
def test_a_full_restore_reads_the_backup_with_the_secrets_and_names_a_newer_plain_one(being_restored):
    encrypted = backup("nas", 10, left_out=omissions(plain=False, being_restored=being_restored))
    plain = backup("usb", 20, left_out=omissions(plain=True, being_restored=being_restored), files=15)
    assert wins(encrypted, plain) and wins(plain, encrypted, "docs")
    assert kinds(encrypted, plain) == [Kind.OTHER_HAS_FILES_IN_BUCKETS]


@pytest.mark.parametrize("others", [0, MAX_NAMED_BUCKETS])
def test_an_encrypted_bucket_does_not_count_as_deleted_because_a_newer_plain_backup_lacks_it(others):
    names = [f"a{number}" for number in range(others)]
    encrypted, left_out = backup("nas", 10), omissions(plain=True, encrypted=[*names, "docs"])
    plain = backup("usb", 20, left_out=left_out, settings=Summary(), files=Summary())
    assert wins(encrypted, plain, "docs") and not kinds(encrypted, plain, bucket="docs")
    assert kinds(plain, encrypted, bucket="docs") == [Kind.OTHER_HAS_REQUESTED_FILES]
    assert wins(backup("usb", 20, left_out=omissions(plain=True, encrypted=[*names, "x"])), encrypted, "docs")


def test_the_order_of_backups():
    old, new = backup("nas", 10), backup("usb", 20)
    assert wins(new, old)
    assert wins(old, backup("usb", 20, ["docs"])), "it copies all"
    assert wins(old, backup("usb", 20, ["photos"], files=Summary(1, 15)), "docs"), "it copies the bucket"
    assert wins(old._replace(future_us=99), old)
    narrow, locked = backup("usb", 20, ["docs"], files=15), backup("s3", 30, files=25)
    assert wins(narrow, old), "it lacks nothing"
    assert wins(old, narrow, None, [locked]), "both lack what a backup without its private key has"


def test_a_backup_that_cannot_be_compared_is_named_unless_it_excludes_the_bucket():
    def warned(loser):
        return [caveat.kind for caveat in choose_backup([backup("nas", 20), loser], "docs")[1]]

    future = backup("usb", 10)._replace(future_us=99)
    assert warned(future) == warned(future._replace(claim=None)) == [Kind.OTHER_IN_FUTURE]
    assert not warned(backup("usb", 10, ["photos"])._replace(future_us=99))


def test_a_caveat_says_what_the_other_backup_has_and_how_to_read_it():
    source, other = backup("nas", 10), backup("usb", 20, settings=15)._replace(at_us=17)
    assert compare_candidates(source, [other], ["s3"]) == (
        [Caveat(Kind.OTHER_HAS_SETTINGS, [17], ["usb", "docs"])],
        [Caveat(Kind.OTHER_UNREADABLE, names=["s3"])],
    )
    assert kinds(backup("nas", 10, settings=Summary()), other) == [Kind.OTHER_HAS_FILES_IN_BUCKETS]
    assert kinds(source, backup("usb", 20, settings=GONE, files=GONE)) == [Kind.OTHER_HAS_SETTINGS]
    pruned = backup("usb", 20, files=Summary(0, 0))  # no trace of the deletion is left
    assert kinds(source, pruned) == [Kind.OTHER_HAS_FILES_IN_BUCKETS]
    plain = backup("nas", 10, left_out=omissions(plain=True))
    assert compare_candidates(plain, [], ["s3"]).caveats == [Caveat(Kind.OTHER_UNKNOWN, names=["s3"])]


def test_a_backup_is_no_gap_if_it_adds_nothing():
    source, newest = backup("nas", 10), backup("s3", 30, files=25)
    gaps = find_gaps(source, [source, backup("usb", 20, files=15), newest])
    assert [other.place for other, _ in gaps] == ["s3"]
    assert not kinds(backup("nas", 10, accounts=Summary()), backup("usb", 20, accounts=GONE))
    assert not kinds(source, backup("usb", 20, accounts=Summary(None, 1))), "a plain backup has fewer"
    assert not kinds(backup("nas", 20, files=15), backup("usb", 10)), "it differs because it is older"


def test_the_gaps_do_not_depend_on_the_order_of_equally_complete_backups():
    source, usb, s3 = backup("nas", 10), backup("usb", 10, files=15), backup("s3", 5, files=Summary(15, 12))
    assert list(find_gaps(source, [usb, source, s3])) == list(find_gaps(source, [source, usb, s3]))


def test_a_restore_into_another_cluster_changes_the_times_of_files_and_that_is_no_gap():
    again = Summary(1, 15)
    restored = backup("usb", 20, files=again, accounts=again)._replace(writer="new")
    assert kinds(backup("nas", 10), restored) == [Kind.OTHER_HAS_ACCOUNTS], "a key may have been revoked"


def test_a_bucket_too_large_to_compare_gets_one_caveat_if_the_other_backup_has_other_files():
    def large(place, digest, omitted_up_to="5", **versions):
        return backup(place, 10, files=Summary(1, 1, versions, omitted_up_to, digest))

    source = large("nas", 1)
    assert kinds(source, large("usb", 2), bucket="docs") == [Kind.OTHER_NOT_COMPARED]
    assert kinds(source, large("usb", 2, x="6"), bucket="docs") == [Kind.OTHER_HAS_REQUESTED_FILES]
    assert not kinds(source, large("usb", 1, x="4"), large("s3", 0, ""), bucket="docs")


def test_a_better_source_copies_everything_and_lacks_nothing():
    source, newer = backup("nas", 10), backup("usb", 20, files=15)
    assert better_source(source, [newer]) is newer
    assert better_source(source, [backup("usb", 20)]) is None
    assert better_source(source, [newer, backup("s3", 30, ["docs"], files=25)]) is None


def test_setup_keeps_the_warnings_that_a_new_comparison_cannot_disprove():
    writer, files = Caveat(Kind.OTHER_WRITER, names=["nas", "usb"]), Kind.OTHER_HAS_FILES_IN_BUCKETS
    usb, s3 = (Caveat(files, names=[place, "docs"]) for place in ("usb", "s3"))
    saved = update_warnings({}, Verdict([writer, usb, s3], []))
    warnings = update_warnings(saved, Verdict([], [Caveat(Kind.OTHER_UNREADABLE, names=["usb"])]))
    assert list(warnings.values()) == [[caveat_text(writer)], [caveat_text(usb)]]
    assert update_warnings(saved, Verdict([writer, usb, s3], [])) == saved
