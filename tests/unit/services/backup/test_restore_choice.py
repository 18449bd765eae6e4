"""Goal (CHOICE-1): with a kit of several backups that copy different buckets, lag and go missing, a restore is

complete  Exit code 0 means that each bucket is as new as any readable backup has it, and that no bucket is missing.
advised   Otherwise the commands that it prints bring those files.
quiet     A backup that has always copied everything gives exit code 0, whatever the others are.

The command and the copier are the real ones. The reference knows only what each backup was told to copy, and when.
"""

import asyncio
import re
import shlex
import time
from unittest.mock import patch

import pytest
from hypothesis import example, given, seed, settings
from hypothesis import strategies as st

from peer.base.times import SECOND_US, iso_time
from peer.services.backup.target.claims import BackupClaim
from peer.services.backup.target.names import NULL, TRIPWIRES, Removal
from tests.support.effort import SEED, seconds
from tests.support.restore.cluster import Bucket, MemoryCluster
from tests.support.restore.world import Disk, RestoreSim, commands_in_memory
from tools.restoring.caveats import CaveatKind
from tools.restoring.choosing.candidates import Aspect, Candidate, Subject, Summary
from tools.restoring.choosing.choice import better_source, compare_candidates

PLACES, BUCKETS, KEYS = ("/a", "/b", "/c"), ("docs", "photos"), ("x", "y")
PLACE, BUCKET, KEY = map(st.sampled_from, (PLACES, BUCKETS, KEYS))
SCOPE = st.sampled_from([(), ("docs",), ("photos",), BUCKETS])
STEP = st.one_of(
    st.tuples(st.sampled_from(["put", "put", "rm"]), BUCKET, KEY),
    st.tuples(st.just("rb"), BUCKET),
    st.tuples(st.just("policy"), BUCKET),
    st.tuples(st.just("scope"), PLACE, SCOPE),
    st.tuples(st.just("away"), PLACE),
)
CASES = (
    st.tuples(SCOPE, SCOPE, SCOPE),
    st.lists(STEP, min_size=1, max_size=8),
    st.none() | st.integers(0, 8),
    st.none() | BUCKET,
    st.sampled_from([None, None, *PLACES]),
)


class Story:
    def __init__(self, scopes, steps):
        self.world = world = RestoreSim(versioned=False, is_folder=True)
        world.cluster, world.disks = MemoryCluster(world.clock), {}
        for place, scope in zip(PLACES, scopes, strict=True):
            world.disks[place] = Disk(world.clock, True)
            world.disks[place].buckets = scope
        self.times_us, self.states, self.copied, self.whole = [], [], [], set(PLACES)
        for bucket in BUCKETS:
            self._do("put", bucket, "x")
        self._note()
        for step in steps:
            self._do(*step)
            self._note()
        world.burn()

    def _do(self, verb, name, argument=None):
        cluster, disks = self.world.cluster, self.world.disks
        if verb == "scope":
            disks[name].buckets = argument
        elif verb == "away":
            disks[name].is_away ^= True
        elif verb == "put":
            if name not in cluster.buckets:
                cluster.buckets[name] = Bucket(cluster.touch(name), False, public=True)
            cluster.store(name, argument, b"%d" % self.world.clock.true_us)
        elif bucket := cluster.buckets.get(name):
            for key in [key for key in bucket.keys if verb == "rb" or key == argument]:
                cluster.delete(name, key)
            if verb != "rm":
                cluster.touch(name)
                bucket.public = False
            if verb == "rb":
                del cluster.buckets[name]

    def _note(self):
        world = self.world
        world.back_up()
        self.times_us.append(world.clock.tick())
        world.back_up()  # so that a claim follows that time
        world.clock.true_us += SECOND_US
        self.states.append(self.state())
        here = {place: disk for place, disk in world.disks.items() if not disk.is_away}
        self.copied.append({(place, one) for place, disk in here.items() for one in disk.buckets or BUCKETS})
        self.whole &= {place for place, disk in here.items() if not disk.buckets}

    def state(self):
        """The key "" stands for the bucket's policy."""
        cluster = self.world.cluster
        files = {name: version.data for name, version in cluster.objects().items()}
        return files | {(name, ""): bucket.public for name, bucket in cluster.buckets.items()}

    def allowed(self, bucket, key, last, places, is_full=False):
        """What the key has been since one of these backups last copied its bucket, up to the step `last`.

        In a full restore, the later removal of a bucket ends its public access, too."""
        steps = [n for n in range(last + 1) if any((place, bucket) in self.copied[n] for place in places)]
        values = {state.get((bucket, key)) for state in self.states[max(steps, default=0) : last + 1]}
        if key == "" and not all(state.get((bucket, key), not is_full) for state in self.states[last + 1 :]):
            values.add(False)  # public access that was ended later is left out
        return values if steps else {*values, None}


def check(scopes, steps, at, bucket, lost):
    story, last = Story(scopes, steps), len(steps) if at is None else min(at, len(steps))
    world, readable = story.world, set(PLACES) - {lost}
    if lost:
        world.disks[lost].store.files.clear()
    words = [*filter(None, [bucket]), *(() if at is None else ("--at", iso_time(story.times_us[last])))]
    ran = world.atoll("backup", "restore", "--from", "KIT", *words)
    names = [(one, key) for one in BUCKETS if bucket in (None, one) for key in ("", *KEYS)]
    state = story.state()
    for name in names if ran.code == 0 else ():
        assert state.get(name) in story.allowed(*name, last, readable, bucket is None), (
            f"complete: {name}\n{ran.said}"
        )
        if name[1] == "" and story.states[last].get(name) is not None and name not in state:
            is_lost = None not in story.allowed(*name, last, PLACES)
            assert not is_lost or f"{lost} cannot be read" in ran.said, f"complete: {name}\n{ran.said}"
    if story.whole & readable and (bucket is None or (bucket, "") in story.states[last]):
        assert ran.code == 0, f"quiet\n{ran.said}"
    if ran.code == 7 and not re.search("interrupted|after the one up to|before the first", ran.said):
        advice = r"left out, in \d+ buckets?: (.*?)\. .*?`atoll (backup restore BUCKET .*?)`"
        for buckets, command in dict.fromkeys(re.findall(advice, ran.said)):
            for one in buckets.split(", "):
                world.atoll(*shlex.split(command.replace("BUCKET", one)))
        for options in dict.fromkeys(re.findall("repeat this with `(.*?)`", ran.said)):
            world.atoll("backup", "restore", bucket, *shlex.split(options))
        for name in names:
            allowed = story.allowed(*name, last, readable)
            if name[1] and None not in allowed:
                assert story.state().get(name) in allowed, f"advised: {name}\n{ran.said}"


@pytest.fixture(autouse=True)
def in_memory(tmp_path, monkeypatch):
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path))
    with commands_in_memory(PLACES), patch("tools.restoring.lagging_backup.LaggingBackup.confirm_recovery"):
        yield


@settings(max_examples=60)
@given(*CASES)
@example(((), ("photos",), ("photos",)), [("away", "/a"), ("put", "photos", "y")], None, None, None)
@example(((), ("photos",), ("photos",)), [("away", "/a"), ("policy", "photos")], None, None, None)
@example((("docs",), (), ("docs",)), [("scope", "/a", ()), ("away", "/b"), ("rb", "docs")], 0, None, None)
@example(((), (), ()), [("rb", "docs")], 0, None, None)
@example(((), (), ()), [("policy", "docs")], 0, None, None)
@example((("docs",), ("photos",), ("docs",)), [("put", "docs", "y")], None, None, "/b")
def test_a_restore_from_several_backups_is_complete_advised_and_quiet(scopes, steps, at, bucket, lost):
    check(scopes, steps, at, bucket, lost)


@pytest.mark.soak
def test_fresh_cases():
    until_s, batches = time.monotonic() + seconds(5, 600), 0
    while time.monotonic() < until_s:
        seed(SEED + batches)(settings(max_examples=300, database=None)(given(*CASES)(check)))()
        batches += 1
    print(f"{300 * batches:,} cases")


@pytest.mark.parametrize("away", PLACES)
@pytest.mark.parametrize("key", KEYS)
def test_undelete_finds_a_file_that_came_and_went_while_a_disk_was_away(away, key):
    """Goal: the disk that is back has an older deletion, and is as complete as the others."""
    gap = [("put", "photos", key), ("rm", "photos", key)]
    story = Story([()] * 3, [("rm", "photos", "x"), ("away", away), *gap, ("away", away)])
    ran = story.world.atoll("backup", "restore", "photos", "--undelete", "--from", "KIT")
    assert (ran.code, story.state().get(("photos", key))) == (0, story.states[3]["photos", key]), ran.said


def test_a_later_deletion_does_not_hide_a_file_that_only_another_disk_has():
    gap = [("put", "photos", "y"), ("rm", "photos", "y")]
    later = [("put", "photos", "x"), ("rm", "photos", "x")]
    story = Story([()] * 3, [("away", "/c"), *gap, ("away", "/c"), *later])
    ran = story.world.atoll("backup", "restore", "photos", "--undelete", "--from", "KIT")
    assert ran.code == 7 or ("photos", "y") in story.state(), ran.said


def test_undelete_names_the_disk_with_a_file_whose_deletion_no_disk_has_seen():
    """Goal: it was stored while one disk was away, and deleted while the disks were swapped."""
    swap = [("away", "/a"), ("away", "/b"), ("rm", "photos", "y"), ("away", "/c")]
    story = Story([()] * 3, [("away", "/c"), ("put", "photos", "y"), *swap])
    ran = story.world.atoll("backup", "restore", "photos", "--undelete", "--from", "KIT")
    if ran.code == 7:
        options = re.findall("repeat this with `(.*?)`", ran.said)[0]
        story.world.atoll("backup", "restore", "photos", "--undelete", *shlex.split(options))
    assert ("photos", "y") in story.state(), ran.said


@pytest.mark.parametrize("swapped", [True, False])
def test_undelete_of_more_files_than_are_compared_one_by_one(swapped):
    """Goal: as above, but newer files displace that one from the comparison. Equal disks still give exit code 0."""
    away, back = [("away", "/c")] * swapped, [("away", place) for place in PLACES] * swapped
    newer = [("put", "photos", "z"), ("put", "photos", "x")]
    steps = [*away, ("put", "photos", "y"), *newer, *back[:2], ("rm", "photos", "y"), *back[2:]]
    story = Story([()] * 3, steps)
    with patch("tools.restoring.choosing.scanning.MAX_CONTENTS", 1):
        ran = story.world.atoll("backup", "restore", "photos", "--undelete", "--from", "KIT")
        assert ran.code == (7 if swapped else 0), ran.said
        for options in re.findall("repeat this with `(.*?)`", ran.said)[:1]:
            story.world.atoll("backup", "restore", "photos", "--undelete", *shlex.split(options))
    assert ("photos", "y") in story.state(), ran.said


def test_a_full_restore_passes_over_tripwires():
    """The source has one, and another backup has one from after the source's last claim."""
    story = Story([(), ("docs",), ("docs",)], [("put", "docs", "y")])
    for place, time_us in (("/a", story.times_us[0]), ("/b", story.world.clock.tick())):
        asyncio.run(story.world.disks[place].store.put(Removal(f"{TRIPWIRES}1@/", time_us, NULL).name, b""))
    ran = story.world.atoll("backup", "restore", "--from", "KIT")
    assert (ran.code, story.state()) == (0, story.states[-1]), ran.said


def test_only_a_change_of_accounts_counts_and_not_a_later_claim():
    def backup(place, claimed_us, changed_us, *buckets):
        summaries = {Subject(Aspect.ACCOUNTS): Summary(1, changed_us)}
        return Candidate(place, BackupClaim(claimed_us, buckets, ()), summaries=summaries)

    source, idle, revoking = backup("nas", 10, 5), backup("usb", 99, 5, "a"), backup("usb", 12, 11, "a")
    assert compare_candidates(source, [idle]) == ([], []) and better_source(source, [idle]) is None
    assert [caveat.kind for caveat in compare_candidates(source, [revoking]).caveats] == [
        CaveatKind.OTHER_HAS_ACCOUNTS
    ]
    assert better_source(source, [revoking]) is revoking


def test_an_unreadable_backup_is_a_doubt_only_if_the_source_does_not_copy_all_that_is_wanted():
    narrow = Candidate("nas", BackupClaim(1, ("docs",), ()))
    assert (
        compare_candidates(narrow, [], ["usb"]).caveats
        and not compare_candidates(narrow, [], ["usb"], "docs").caveats
    )
    assert not compare_candidates(narrow._replace(claim=BackupClaim(1, (), ())), [], ["usb"]).caveats


def test_a_takeover_does_not_make_stale_files_the_newer_ones():
    def backup(place, claimed_us, changed_us):
        summaries = {Subject(Aspect.FILES, "a"): Summary(changed_us, changed_us)}
        return Candidate(place, BackupClaim(claimed_us, (), ()), writer=place, summaries=summaries)

    taken, left = backup("nas", 99, 5), backup("usb", 12, 11)
    assert compare_candidates(taken, [left]).caveats and not compare_candidates(left, [taken]).caveats
