"""The pure decisions of a restore, each against a plain statement of what it must give."""

from hypothesis import given
from hypothesis import strategies as st

from peer.services.backup.target.claims import BackupClaim
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.listings import Listing
from peer.services.backup.target.names import Content, Record, Removal, SizeAndHash
from peer.services.backup.target.store import Entry
from tools.restoring.choosing.candidates import Candidate
from tools.restoring.choosing.choice import choose_backup
from tools.restoring.decisions import Conclusion, Result, conclusion_of, exit_code
from tools.restoring.reading.deletions import last_deletion
from tools.restoring.reading.history import History

FOLDER = "docs/a@/"
COUNT = st.integers(0, 2)


def record(time_us, version, is_marker):
    content = None if is_marker else Content(FOLDER, version, "0" * 16, "")
    sent = content and SizeAndHash(1, "0" * 32)
    return Record(
        FOLDER, time_us, f"{version:032}", False, "0" * 16, content, sent, SizeAndHash(1, "0" * 16), ""
    )


@given(st.lists(st.tuples(st.sampled_from(["put", "mark", "remove", "tag"]), st.integers(0, 5)), max_size=12))
def test_a_key_is_deleted_when_users_last_saw_it(steps):
    versions, files, deleted_us, last_seen = {}, [], 0, None
    for time_us, (verb, pick) in enumerate(steps, 1):
        picked = sorted(versions)[pick % len(versions)] if versions else None
        if verb in ("put", "mark"):
            versions[time_us] = verb == "mark"
            files.append(record(time_us, time_us, verb == "mark"))
        elif picked and verb == "tag" and not versions[picked]:
            files.append(record(time_us, picked, False))
        elif picked and verb == "remove":
            del versions[picked]
            files.append(Removal(FOLDER, time_us, f"{picked:032}"))
        if versions and not versions[max(versions)]:
            deleted_us, last_seen = None, max(versions)
        elif deleted_us is None:
            deleted_us = time_us
    history = History(Listing(Folder(FOLDER, [Entry(file.name, 1, 0) for file in files])), None)
    if deleted_us:
        deletion = last_deletion(history, None)
        assert (deletion.time_us, deletion.successor) == (deleted_us, None)
        assert int(deletion.record.version) >= last_seen and not deletion.record.is_marker


def test_a_backup_that_was_taken_over_does_not_pass_for_the_newest():
    taken, left = (
        Candidate(name, BackupClaim(time_us, (), ()), writer=name)
        for name, time_us in (("new", 2), ("old", 1))
    )
    assert choose_backup([taken, left])[1] and not choose_backup([taken, left._replace(writer="new")])[1]


@given(COUNT, COUNT, COUNT, COUNT, st.booleans(), st.booleans())
def test_only_a_flawless_restore_succeeds_and_only_a_whole_one_takes_over(
    others, damaged, unfit, caveats, partial, everything
):
    result = Result(others + damaged + unfit, damaged, unfit, caveats)
    assert (exit_code(result, 5, any_failure_is_partial=partial) == 0) == (not any(result))
    ending = conclusion_of(result, everything=everything)
    assert (ending is Conclusion.FINISHED, ending is Conclusion.UNFINISHED) == (
        everything and not result.failed,
        others > 0,
    )
    assert conclusion_of(result._replace(is_refused=True), everything=everything) is not Conclusion.FINISHED
