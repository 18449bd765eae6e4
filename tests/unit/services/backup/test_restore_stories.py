"""What `atoll backup restore` says and asks in single stories, with the models of test_restore_search.py."""

import re
import shlex
from types import SimpleNamespace

import pytest

from atoll.client.model import parse_time
from peer.base.times import iso_time
from peer.services.backup.target.names import Content, parse_name
from tests.support.restore.world import RestoreSim, commands_in_memory
from tools.restoring.command import RestoreCommand
from tools.restoring.reading.lost_files import LostFiles

A, B, C, X = FILL = [("put", key) for key in ("w/a", "w/b", "w/c", "x")]
LATER = "wait", 600
AWAY, BACK = ("away", "/a", True), ("away", "/a", False)
NOW = "now"


@pytest.fixture(autouse=True)
def in_memory(tmp_path, monkeypatch):
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path))
    with commands_in_memory():
        yield


class Story(RestoreSim):
    """NOW among the steps marks the time for `at`."""

    def __init__(self, *steps, versioned=False):
        super().__init__(versioned, is_folder=True)
        self.go_on(*steps)

    def go_on(self, *steps):
        for step in steps:
            if step == NOW:
                self.at = "--at", iso_time(self.clock.true_us)
            self.do(*(("wait", 1) if step == NOW else step))

    def restore(self, *words, **how):
        return self.atoll("backup", "restore", "--from", "/a", *words, **how)

    def undelete(self, **how):
        return self.restore("docs", "--undelete", **how)

    @property
    def keys(self):
        return sorted(key for bucket, key in self.cluster.objects() if bucket == "docs")


@pytest.mark.parametrize(
    ("steps", "code", "keys"),
    [
        ([("rm", "x"), LATER, ("rm", "w/")], 0, "w/a w/b w/c"),
        ([("rm", "w/"), LATER, ("rm", "x")], 7, "x"),
        ([("rm", "w/a"), ("wait", 59), ("rm", "w/b"), ("wait", 59), ("rm", "")], 0, "w/a w/b w/c x"),
        ([("rm", "w/"), LATER, ("rm", "x"), X], 0, "w/a w/b w/c x"),
        ([("clock", 330), ("rm", "x"), ("clock", 0), LATER, ("rm", "w/a")], 7, "w/b w/c x"),
        ([("rm", "w/"), ("rm", "x"), ("rb",), X, ("rm", "x")], 7, "x"),
        (
            [("rm", "w/a"), ("rm", "w/b"), ("rm", "x"), ("rm", "w/c"), ("put", "y"), ("rm", "y")],
            0,
            "w/a w/b w/c x y",
        ),
        ([AWAY, X, ("rm", "x"), LATER, BACK], 7, "w/a w/b w/c x"),
    ],
    ids=["smaller", "larger", "slow", "replaced", "misdated", "namesake", "together", "interrupted"],
)
def test_the_latest_deletions_are_undone_and_doubt_gives_7(steps, code, keys):
    story = Story(*FILL, *steps)
    ran = story.undelete()
    assert (ran.code, story.keys) == (code, keys.split()), ran.said


@pytest.mark.parametrize("versioned", [False, True])
def test_a_deletion_that_reaches_the_backup_during_an_undelete_gives_7(monkeypatch, versioned):
    story, run = Story(*FILL, ("rm", "w/a"), versioned=versioned), RestoreCommand.run

    def late(command, *arguments):
        monkeypatch.setattr(RestoreCommand, "run", run)
        story.cluster.delete("docs", "w/b")
        for disk in story.disks.values():
            disk.catch_up(story.cluster)
        return run(command, *arguments)

    monkeypatch.setattr(RestoreCommand, "run", late)
    ran = story.undelete()
    assert ran.code == 7 and "run this again" in ran.said and "w/b" not in story.keys
    assert (story.undelete().code, story.keys) == (0, ["w/a", "w/b", "w/c", "x"])


def test_a_single_file_of_an_earlier_bucket_is_not_passed_over():
    assert Story(A, ("rb",), X, ("rm", "x")).undelete().code == 7


@pytest.mark.parametrize("versioned", [False, True])
def test_a_finished_undelete_that_is_repeated_goes_no_further_back(versioned):
    story = Story(*FILL, ("rm", "x"), LATER, ("rm", "w/"), versioned=versioned)
    for _ in range(2):
        assert (story.undelete().code, story.keys) == (0, ["w/a", "w/b", "w/c"])
        story.go_on(LATER)


def test_a_half_restored_group_is_pointed_out_after_a_further_deletion():
    story = Story(*FILL, ("rm", "w/a"), ("rm", "w/b"))
    story.undelete(writes=0)
    story.go_on(LATER, ("rm", "x"))
    assert story.undelete().code == 7


def test_the_command_for_earlier_deletions_undoes_no_later_change():
    story = Story(*FILL, ("rm", "w/a"), ("rm", "w/b"), LATER, C, ("rm", "x"))
    newest = story.cluster.objects()["docs", "w/c"]
    ran = story.atoll(*shlex.split(re.search(r"(?m)^  atoll (.*)", story.undelete().said)[1]))
    assert (ran.code, ran.asked, story.cluster.objects()["docs", "w/c"]) == (0, [], newest)
    assert {"w/a", "w/b"} <= {key for _, key in story.cluster.objects()}


@pytest.mark.parametrize(
    ("steps", "versioned"),
    [([("rm", "x"), X], False), ([("rm", "x"), X], True), ([("purge_top", "x")], True)],
)
def test_a_deleted_content_whose_name_is_in_use_is_offered_as_a_copy(steps, versioned):
    story = Story(X, X, versioned=versioned)
    deleted = story.cluster.objects()["docs", "x"].data
    story.go_on(*steps)
    present = story.cluster.objects()["docs", "x"]
    assert story.restore("docs/x", "--undelete").code == 7
    ran = story.undelete()
    assert ran.code == 0 and story.atoll(*shlex.split(re.search(r"(?m)^  atoll (.*)", ran.said)[1])).code == 0
    assert {version.data for version in story.cluster.objects().values()} == {deleted, present.data}


def test_a_group_that_pruning_has_reached_is_not_called_complete():
    story = Story(*FILL, ("rm", "w/a"), ("wait", 50), ("rm", "w/b"), ("wait", 30 * 86_400 - 25))
    story.disks["/a"]._is_folder = False  # so that the long wait counts in full
    story.go_on(("prune",))
    assert (story.undelete().code, story.keys) == (7, ["w/b", "w/c", "x"])


def test_an_undelete_minds_the_loss_of_an_earlier_state(monkeypatch):
    loss = SimpleNamespace(
        line=SimpleNamespace(time_us=5, _replace=lambda **_: SimpleNamespace(spans=bool)), until_us=9
    )
    needed, begin = [], LostFiles._reset
    monkeypatch.setattr(LostFiles, "_reset", lambda self: (needed.append(self._is_needed(loss)), begin(self)))
    story = Story(*FILL, ("rm", "x"))
    story.restore("docs"), story.undelete()
    assert needed == [False, True]


def test_a_removed_bucket_gets_its_policy_also_if_its_folder_took_two_runs():
    story = Story(("policy", True), *FILL, ("rb",))
    story.restore("docs/w/", "--undelete", writes=1)
    story.go_on(LATER)
    assert story.restore("docs/w/", "--undelete").code == 0 and story.cluster.buckets["docs"].public


def test_files_are_not_undeleted_for_the_bucket_s_next_tenant():
    story = Story(*FILL, ("rm", "x"), ("hand_over",))
    assert story.undelete().code == 6 and "x" not in story.keys


@pytest.mark.parametrize(
    "steps",
    [
        [("put", "x", True), NOW, X, ("rm", "x")],
        [("put", "x", True), NOW, ("acl", "x", False), ("put", "x", True)],
        [("policy", True), X, NOW, ("policy", False), ("rb",), ("mb",), ("policy", True)],
    ],
    ids=["replaced", "private in between", "namesake"],
)
def test_revoked_access_is_left_out(steps):
    story = Story(*steps)
    ran = story.restore("docs", *story.at)
    assert "is left out" in ran.said and not story.cluster.objects()["docs", "x"].public


def test_a_public_version_that_replaces_one_that_is_not_copied_yet_is_asked_for():
    story = Story(("put", "x", True), NOW, AWAY, ("acl", "x", False))
    assert "Restore for the new readers?" in story.restore("docs", *story.at).asked


def test_a_file_that_was_deleted_before_its_bucket_was_opened_is_asked_for():
    story = Story(*FILL, ("rm", "x"), ("policy", True))
    assert story.undelete(agrees=False).code == 6 and "x" not in story.keys


def test_a_restore_of_everything_leaves_out_a_revoked_policy():
    story = Story(("policy", True), X, NOW, ("policy", False))
    story.burn()
    ran = story.restore(*story.at)
    assert (ran.code, ran.asked, story.keys) == (0, [], ["x"]) and not story.cluster.buckets["docs"].public


@pytest.mark.parametrize(("step", "question"), [(A, "Delete 1 object?"), (X, "Replace 1 object?")])
def test_nothing_is_destroyed_before_a_yes(step, question):
    story = Story(X, NOW, step)
    before = story.cluster.objects()
    ran = story.restore("docs", *story.at, "--delete", agrees=False)
    assert (ran.code, ran.asked, story.cluster.objects()) == (6, [question], before)


def test_a_later_object_is_not_deleted_if_its_copy_is_damaged():
    story = Story(X, NOW, A, B)
    files = story.disks["/a"].store.files
    del files[next(name for name in files if "w/a" in name and isinstance(parse_name(name), Content))]
    story.restore("docs", *story.at, "--delete")
    assert story.keys == ["w/a", "x"]


def test_no_object_is_deleted_that_only_its_shortened_name_puts_below_the_prefix():
    inside, outside = (f"{'w' * 300}{folder}/file" for folder in "ab")
    story = Story(("put", inside), NOW, ("put", f"{inside}2"), ("put", outside))
    story.restore(f"docs/{inside.removesuffix('file')}", *story.at, "--delete")
    assert story.keys == [inside, outside]


def test_an_object_that_existed_at_that_time_is_not_deleted():
    story = Story(X, NOW, A)
    story.restore("docs", *story.at, "--delete")
    assert story.keys == ["x"]


@pytest.mark.parametrize(
    "steps",
    [
        [AWAY, B, NOW, BACK],
        [AWAY, B, NOW],
        [("clock", 330), ("clock", 0), AWAY, B, NOW],
        [("clock", 330), AWAY, ("clock", 0), B, NOW],
        [("clock", 330), B, ("clock", 0), LATER, NOW],
        [NOW, X, *[("wait", 2 * 86_400)] * 17, ("prune",)],
    ],
    ids=[
        "interrupted",
        "after the claim",
        "claim in the future",
        "last claim in the future",
        "misdated",
        "pruned",
    ],
)
def test_a_doubtful_time_gives_7_and_deletes_nothing(steps):
    story = Story(X, *steps, A)
    assert story.restore("docs", *story.at, "--delete").code == 7 and "w/a" in story.keys


def test_a_wrong_clock_that_was_set_right_leaves_the_choice_certain():
    story = Story(X, ("clock", 330), ("clock", 0), A)
    assert story.atoll("backup", "restore", "docs", "--from", "KIT").code == 0
    story.go_on(("clock", 330), AWAY, ("clock", 0), B)
    ran = story.atoll("backup", "restore", "docs", "--from", "KIT")
    assert ran.code == 7 and "/b is read, but /a is dated" in ran.said


@pytest.mark.parametrize(
    ("state", "ahead_us", "code"), [("complete", 0, 0), ("late", 0, 7), ("complete", 1, 7)]
)
def test_the_cluster_that_writes_the_backup_knows_if_it_is_current(state, ahead_us, code):
    story = Story(X)
    written = parse_time(iso_time(story.disks["/a"].complete_us + ahead_us))
    story.cluster.backups = lambda **_: [SimpleNamespace(to="/a", state=state, copied_up_to=written)]
    assert story.restore("docs").code == code


def test_the_files_of_an_earlier_bucket_stay_out_of_a_new_one_of_its_name():
    story = Story(A, AWAY, ("rb",), X, ("copy", "/a", ""), ("copy", "/a", "x"))
    story.restore("docs")
    assert story.keys == ["x"]
