"""Random histories with rewinds, against a model that remembers every state of the bucket."""

from collections import Counter
from random import Random
from typing import Any

import pytest

from peer.objects.renames import MAX_FORMER_NAMES
from peer.services.rewind.progress import KINDS
from tests.support.api.rewinds import Drive, now, told
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few

KEYS = ("a/", "a/1", "a/2", "a/b/1", "a-old", "b//%2F", "b/2", "c")
RANGES = [{"prefix": one} for one in ("", "", "a/", "a", "a/b/", "b/")] + [
    {"key": one} for one in ("a/", "a/1", "c")
]


class Story:
    def __init__(self, drive: Drive, seed: int) -> None:
        self.drive, self.random = drive, Random(seed)
        self.files: dict[str, str] = {}
        self.states: list[tuple[str, dict[str, str]]] = [(now(), {})]
        self.renames: list[tuple[str, str, str, str]] = []
        """Time, old name, new name, ETag."""

    def note(self) -> None:
        self.states.append((now(), dict(self.files)))

    def rename(self, key: str, to_key: str) -> None:
        self.drive.rename(key, to_key)
        self.files[to_key] = self.files.pop(key)
        self.renames.append((now(), key, to_key, self.files[to_key]))
        self.note()

    def step(self) -> None:
        dice, there = self.random.random(), sorted(self.files)
        key = self.random.choice(KEYS)
        if dice < 0.35 or len(there) < 2:
            self.files[key] = self.drive.put(key, self.random.randbytes(8))
        elif dice < 0.45:
            self.drive.delete(key)
            self.files.pop(key, None)
        elif dice < 0.7:
            self.rename(self.random.choice([one for one in there if one != key]), key)
        elif dice < 0.78:
            one, other = self.random.sample(there, 2)
            for step in ((one, "swap"), (other, one), ("swap", other)):
                self.rename(*step)
        elif dice < 0.85:
            self.check_listing()
        else:
            self.check_rewind()
        self.note()

    def check_listing(self) -> None:
        time, files = self.random.choice(self.states)
        prefix, limit = self.random.choice(("", "a", "a/", "b/")), self.random.choice((1, 2, 1000))
        files = {key: etag for key, etag in files.items() if key.startswith(prefix)}
        assert self.drive.etags(at=time, prefix=prefix, limit=limit) == files
        pages = self.drive.pages(at=time, prefix=prefix, limit=limit, delimiter="/")
        names = [one for page in pages for one in page["prefixes"] + [it["key"] for it in page["objects"]]]
        assert sorted(names) == sorted(
            {prefix + "".join(key[len(prefix) :].partition("/")[:2]) for key in files}
        )

    def check_rewind(self) -> None:
        drive, (time, then), scope = (
            self.drive,
            self.random.choice(self.states[-25:]),
            self.random.choice(RANGES),
        )
        before, versions = self.files, drive.versions()
        as_of, preview = drive.run(time, **scope)
        assert drive.versions() == versions
        changes = told(drive.run(time, as_of=as_of, **scope)[1])
        assert changes == told(preview)
        self.files = after = drive.etags()
        stuck = {key for key, what in changes.items() if what == "RenameNotUndone"}
        since = [one for one in self.renames if one[0] > time]
        for key in (*KEYS, "swap"):
            if key in stuck:
                homes = [old for old, etag in then.items() if any(one[2:] == (key, etag) for one in since)]
                is_long = max(Counter(one[3] for one in since).values()) > MAX_FORMER_NAMES
                assert is_long or any(not covers(scope, old) and after.get(old) != then[old] for old in homes)
                assert after.get(key) == before.get(key)
            elif covers(scope, key) or key in changes:
                assert after.get(key) == then.get(key), (key, scope, changes)
                assert covers(scope, key) or any(key in one[1:3] for one in self.renames)
            else:
                assert after.get(key) == before.get(key), (key, scope)
        written = drive.versions()
        assert written >= versions and len(written - versions) == len(changes) - len(stuck)
        for again in (as_of, now()):
            assert set(told(drive.run(time, as_of=again, **scope)[1])) == stuck
        assert drive.versions() == written
        self.note()
        if self.random.random() < 0.5:
            drive.rewind(as_of, **scope)
            self.files = drive.etags()
            assert self.files == before, (scope, changes)


class ForgetfulStory(Story):
    """Old versions are also removed for good. A file keeps its number through overwrites, renames and rewinds."""

    def __init__(self, drive: Drive, seed: int) -> None:
        super().__init__(drive, seed)
        self.numbers: dict[str, set[int]] = {}
        """By ETag. A file that is stored over another one continues it."""
        self.refusals = Counter[str]()

    def step(self) -> None:
        dice, there = self.random.random(), sorted(self.files)
        key = self.random.choice(KEYS[:5])
        if dice < 0.4 or len(there) < 2:
            earlier = self.numbers.get(self.files.get(key, ""), set())
            self.files[key] = self.drive.put(key, self.random.randbytes(8))
            self.numbers[self.files[key]] = earlier | {len(self.numbers)}
        elif dice < 0.48:
            self.drive.delete(key)
            self.files.pop(key, None)
        elif dice < 0.62:
            self.rename(self.random.choice([one for one in there if one != key]), key)
        elif dice < 0.8:
            self.forget()
        else:
            self.check_rewind()
        self.note()

    def forget(self) -> None:
        """Remove some old versions, as a user does, or all that is older than some entry, as a lifecycle rule does."""
        entries = self.drive.ok("GET", "/versions")["versions"]
        key = self.random.choice(entries)["key"]
        history = [one for one in entries if one["key"] == key]
        if self.random.random() < 0.5:
            gone = [one for one in history[1:] if not one["marker"] and self.random.random() < 0.6]
        else:
            gone = history[self.random.randint(not history[0]["marker"], len(history)) :]
        for one in reversed(gone):
            self.drive.remove(key, one["version"])
        assert self.drive.etags() == self.files

    def check_rewind(self) -> None:
        drive, (time, then) = self.drive, self.random.choice(self.states[-25:])
        before, listed = self.files, drive.etags(at=time)
        as_of, preview = drive.run(time)
        changes = told(drive.run(time, as_of=as_of)[1])
        self.files = after = drive.etags()
        self.refusals.update(changes.values())
        assert all(then.get(key) == etag for key, etag in listed.items()), "a listing shows a wrong version"
        for key, etag in before.items():
            assert after.get(key) in (etag, then.get(key), None), "a key has got a wrong version"
            assert changes.get(key) == told(preview).get(key) or changes[key] == "AdditionFailed"
            homes = [old for old in then if self.numbers[then[old]] <= self.numbers[etag]]
            if homes and key not in after:
                assert any(after.get(old) == then[old] for old in homes), (key, homes, changes)
            if key in homes and after.get(key) != then[key]:
                assert changes[key] not in KINDS, "a file that did not go back is not named"


def covers(scope: dict[str, Any], key: str) -> bool:
    return key == scope["key"] if "key" in scope else key.startswith(scope["prefix"])


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(one, marks=pytest.mark.slow) for one in range(1, few(5, 17)))]
)
def test_a_rewind_makes_its_range_what_the_model_had(cluster: ClusterWorld, bucket: str, seed: int) -> None:
    """Goal: listings and rewinds agree with the model (PAST-1). A rewind does what its preview has said, removes no
    version, adds nothing when repeated, and can be taken back, also outside its range (REWIND-1 to REWIND-4)."""
    story = Story(Drive.versioned(cluster, bucket), seed)
    for _ in range(100 if seed else 60):
        story.step()


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(one, marks=pytest.mark.slow) for one in range(1, few(5, 17)))]
)
def test_a_rewind_removes_no_file_that_existed_then(cluster: ClusterWorld, bucket: str, seed: int) -> None:
    """Goal: whichever old versions are gone, a file of that time is set back, or stays and is named (PAST-2, REWIND-5)."""
    story = ForgetfulStory(Drive.versioned(cluster, bucket), seed)
    for _ in range(200 if seed else 100):
        story.step()
    assert story.refusals["PastUnknown"] and story.refusals["changes"]
