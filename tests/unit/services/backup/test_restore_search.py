"""Goal: however a restore is called, cut and repeated, it is complete, repeatable, harmless and private.

The command and the copier are the real ones; `tests/support/restore` has the models. test_backup_undelete.py runs such
stories on a real peer.
"""

import re
import shlex
import time
from typing import NamedTuple

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from peer.base.times import iso_time
from tests.support.effort import SEED, seconds
from tests.support.restore.reference import BUCKET
from tests.support.restore.world import RestoreSim, commands_in_memory

KEYS = ("w/a", "w/b", "w/sub/c", "x")
KEY, DISK, FLAG = st.sampled_from(KEYS), st.sampled_from(["/a", "/b"]), st.booleans()
RARELY = st.sampled_from([False, False, False, True])


def step(verb, *arguments):
    return st.tuples(st.just(verb), *arguments)


PUT = step("put", KEY, RARELY)
RM = step("rm", st.sampled_from([*KEYS, "w/", ""]), RARELY)
WAIT = step("wait", st.sampled_from([600, 30, 40 * 86_400]))
FEATURES = {
    "renames": [step("mv", KEY, KEY)],
    "access": [step("acl", KEY, FLAG), step("policy", FLAG)],
    "buckets": [step("rb"), step("mb")],
    "lag": [step("away", DISK, FLAG), step("copy", DISK, KEY)],
    "pruning": [step("prune")],
    "clock": [step("clock", st.sampled_from([330, 0]))],
}


class Case(NamedTuple):
    story: list[tuple]
    name: str | None = ""
    """What is restored of the bucket. None: everything, after a fire."""
    option: str = "--undelete"
    at: int | None = None
    """The number of a moment of the story."""
    into: bool = False
    source: str = "/a"
    versioned: bool = False
    is_folder: bool = True
    burns: bool = False
    agrees: bool = True
    cut: int | None = None
    """After how many writes the first run is interrupted."""
    meanwhile: list[tuple] = []  # noqa: RUF012


@st.composite
def cases(draw):
    """Each has only a few features, so that their steps meet."""
    features = draw(st.lists(st.sampled_from(sorted(FEATURES)), max_size=3, unique=True))
    steps = st.one_of(PUT, RM, WAIT, *(one for feature in features for one in FEATURES[feature]))
    story = draw(st.lists(PUT, min_size=1, max_size=4)) + draw(st.lists(steps, min_size=2, max_size=12))
    name = draw(st.sampled_from(["w/", "", "w/a", None]))
    at = draw(st.none() | st.integers(1, len(story)))
    options = ["--undelete", "", *["--delete"] * (at is not None)]
    option = "" if name is None else draw(st.sampled_from(options))
    cut = None if name is None else draw(st.none() | st.integers(0, 4))
    return Case(
        story,
        name,
        option,
        at,
        into=name is not None and option != "--delete" and draw(RARELY),
        source=draw(st.sampled_from(["/a", "KIT"])),
        versioned=draw(FLAG),
        is_folder=draw(FLAG),
        burns=name is None or draw(RARELY),
        agrees=not draw(RARELY),
        cut=cut,
        meanwhile=[]
        if cut is None
        else draw(st.lists(st.one_of(PUT, RM, WAIT, step("away", DISK, FLAG)), max_size=3)),
    )


class Trial:
    def __init__(self, case):
        self.case, self.world = case, RestoreSim(case.versioned, case.is_folder)
        for one in case.story:
            self.world.do(*one)
        self.world.do("clock", 0)
        diary, disks = self.world.diary, self.world.disks
        self.complete_us = max(
            disk.complete_us for name, disk in disks.items() if case.source in (name, "KIT")
        )
        self.is_caught_up = self.complete_us > diary.moments[-1].time_us
        # Just after the backups have followed that step.
        self.at_us = None if case.at is None else diary.moments[case.at].time_us + 1500
        self.prefix, self.destination = case.name or "", "copy" if case.into else BUCKET
        self.words = ["backup", "restore", "--from", case.source, *filter(None, [case.option])]
        self.words += [] if case.name is None else [f"{BUCKET}/{case.name}"]
        self.words += ["--at", iso_time(self.at_us)] if self.at_us else []
        self.words += ["--into", "copy"] if case.into else []
        if case.burns:
            self.world.burn()

    def run(self, words, **how):
        """Run a command, and check that it is harmless and private."""
        cluster = self.world.cluster
        before = cluster.objects()
        ran = self.world.atoll(*words, agrees=self.case.agrees, **how)
        after, asked = cluster.objects(), " ".join(ran.asked) if self.case.agrees else ""
        for name, version in before.items():
            if version.data not in [one.data for one in cluster.buckets[name[0]].keys.get(name[1], ())]:
                assert ("Replace" if name in after else "Delete") in asked, f"harmless: {name}\n{ran.said}"
        for (bucket, key), version in after.items() - before.items():
            if self.is_caught_up and (version.public or cluster.buckets[bucket].public):
                is_allowed = self.world.diary.may_be_public(key, version.data)
                assert is_allowed or re.search("new readers|access|to others", asked), (
                    f"private: {key}\n{ran.said}"
                )
        return ran

    def content(self, key):
        version = self.world.cluster.objects().get((self.destination, key))
        return version and version.data

    def owed(self):
        """For each key, the contents that it may have after a success."""
        diary = self.world.diary
        keys = [key for key in KEYS if key.startswith(self.prefix)]
        owed = {key: diary.contents(key, self.at_us, self.complete_us) for key in keys}
        if self.case.option == "--undelete" and (self.is_caught_up or self.at_us):
            owed |= {key: {data} for key, data in diary.last_deleted(self.prefix, self.at_us).items()}
        return owed

    def check_complete(self, ran, owed):
        for key, contents in owed.items():
            is_required = None not in contents or (self.case.option == "--delete" and self.is_caught_up)
            assert not is_required or self.content(key) in contents, f"complete: {key}\n{ran.said}"
        bucket = self.world.cluster.buckets.get(self.destination)
        assert not (bucket and bucket.closed), f"complete: it is closed\n{ran.said}"

    def check_left_out(self, ran, deletions):
        """The commands that it prints bring back all other deleted files, or say that they do not."""
        for line in re.findall(r"(?m)^\s+atoll (backup restore .*)$", ran.said):
            advised = self.run(shlex.split(line))
            assert not any("Replace" in question for question in advised.asked), (
                f"harmless: {line}\n{advised.said}"
            )
            if advised.code:
                return
        objects = {(key, version.data) for (_, key), version in self.world.cluster.objects().items()}
        for key, deletion in deletions.items():
            assert (key, deletion.data) in objects or "backup ls" in ran.said, f"complete: {key}\n{ran.said}"


def check(case):
    trial = Trial(case)
    world, owed = trial.world, trial.owed()
    deletions = world.diary.deletions(trial.prefix, trial.at_us)
    ran = trial.run(trial.words, writes=case.cut)
    if is_repeated := ran.code == 130:
        if not case.burns:
            world.do("wait", 1)
        for one in () if case.burns else case.meanwhile:
            before = world.cluster.objects()
            world.do(*one)
            for (_, key), _ in before.items() ^ world.cluster.objects().items():
                owed.pop(key, None), deletions.pop(key, None)
        ran = trial.run(trial.words)
    if ran.code == 0:
        has_new_deletions = is_repeated and any(verb == "rm" for verb, *_ in case.meanwhile)
        if case.option == "--undelete" and has_new_deletions:
            owed = {key: contents for key, contents in owed.items() if key not in deletions}
        trial.check_complete(ran, owed)
    if is_repeated and not case.meanwhile:
        whole = Trial(case)
        code = whole.run(whole.words).code
        contents = [[one.content(key) for key in KEYS] for one in (whole, trial)]
        assert code or not ran.code or "dated" in ran.said, f"repeatable\n{ran.said}"
        assert contents[0] == contents[1] or (code and ran.code), f"repeatable\n{ran.said}"
    if ran.code == 0 and case.option == "--undelete" and trial.is_caught_up and not _was_away(case):
        trial.check_left_out(ran, deletions)


def _was_away(case):
    """Without versions, a backup misses a file that comes and goes meanwhile. No restore can know of that."""
    return any(verb == "away" for verb, *_ in (*case.story, *case.meanwhile))


@pytest.fixture(autouse=True)
def in_memory(tmp_path, monkeypatch):
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path))
    with commands_in_memory():
        yield


FILL = [("put", key) for key in KEYS]
STORIES = {
    "a new file arrives in the deleted folder": Case([*FILL[1:], ("rm", "w/"), ("put", "w/a")], "w/"),
    "an undelete is cut and repeated": Case([*FILL, ("rm", "w/")], "w/", cut=0),
    "files are saved between deletions": Case([*FILL[:2], ("rm", "w/a"), *FILL[1:3], ("rm", "w/")], "w/"),
    "only an old version is back when it is cut": Case(
        [*FILL, *FILL, ("rm", "", True)], versioned=True, cut=0
    ),
    "a removed bucket is half back": Case([*FILL, ("rb",)], cut=1),
    "the bucket was created anew": Case([*FILL, ("rb",), ("mb",)], cut=0),
    "a file was made private": Case([("put", "x", True), ("acl", "x", False), ("rm", "x")], "x", "", at=1),
    "a bucket was made private": Case([("policy", True), *FILL, ("policy", False), ("rb",)], "", "", at=5),
    "a wrong clock has dated one target": Case(
        [
            *FILL,
            ("away", "/b", True),
            ("clock", 330),
            ("away", "/a", True),
            ("clock", 0),
            ("away", "/b", False),
            *FILL,
        ],
        option="",
        source="KIT",
        burns=True,
    ),
}


@pytest.mark.parametrize("name", STORIES)
def test_a_known_story(name):
    check(STORIES[name])


@settings(max_examples=120)
@given(cases())
def test_a_restore_is_complete_repeatable_harmless_and_private(case):
    check(case)


@pytest.mark.soak
def test_fresh_cases():
    until_s, batches = time.monotonic() + seconds(5, 1800), 0
    while time.monotonic() < until_s:
        seed(SEED + batches)(settings(max_examples=500, database=None)(given(cases())(check)))()
        batches += 1
    print(f"{500 * batches:,} cases")
