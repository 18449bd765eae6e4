"""Judges a backup by the files at its target and the answers that clients got. It uses no code of the backup.

BACKUP-1: whatever the target shows of a version, while T is claimed, counts as a read between T and now. So the history of
the key must stay linearizable with it. That is checked for every state of the target, not only when a claim is made.
BACKUP-2: when the last whole copy of a state is deleted, a request that can have replaced it began at least `keep` before,
and no read has found it since.
BACKUP-5: a check names every folder that has lost a file of the inventory, and no other.
HIDDEN-1: with hidden names, no part of a key is a folder's name.
"""

import json
import math
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from tools.lab.sim.backup.target import Change, MemoryStore
from tools.lab.sim.judges import linear
from tools.lab.sim.judges.versioned import (
    NULL_NAME,
    Expire,
    Op,
    Read,
    Remove,
    Retag,
    Version,
    Write,
    found_by,
)

_REMOVAL = re.compile(r"[^_]+_(?:deleted|removed)_([0-9a-v]{32}|null)")
_RECORD_ENDINGS = (".json", ".json.age")
_THINNED = (
    ".atoll/complete/",
    ".atoll/pruned/",
    ".atoll/trial/",
    ".atoll/reserve/",
    ".atoll/inventory/",
    ".atoll/serials/",
    ".atoll/interruptions/",
)


class Sighting(NamedTuple):
    """The latest versions of a key at the target, by id, which must be those of some time between the two."""

    start_s: float
    end_s: float
    versions: dict[str, Version]


class Loss(NamedTuple):
    """The target has no copy of a state any more. That is right if it was replaced by `due_s`."""

    version: Version
    at_s: float
    due_s: float


class BackupJudge:
    """Watches a backup whose files are not really encrypted. Keys are named "bucket/key". Records tell their folders."""

    def __init__(
        self,
        target: MemoryStore,
        now: Callable[[], float],
        bytes_of: Callable[[str, str], bytes],
        *,
        hides_names: bool = False,
    ) -> None:
        """`bytes_of` gives the bytes of an object, by the name that is its content type, and by its ETag."""
        self.problems: list[str] = []
        self.claimed_s = -math.inf
        """The latest claim so far, in true time."""
        self.keep_s: Callable[[], float] = lambda: math.inf
        """The keep that is in force."""
        self._files, self._now, self._bytes_of = target.files, now, bytes_of
        self._hides_names = hides_names
        self._paths: dict[str, str] = {}
        """Each key's folder, without the final "@/"."""
        self._keys: dict[str, str] = {}
        """The inverse."""
        self._written: dict[str, bytes] = {}
        self._sightings: dict[str, list[Sighting]] = defaultdict(list)
        self.losses: dict[str, list[Loss]] = defaultdict(list)
        self.taken: set[str] = set()
        """The folders from which a schedule has taken a file that the inventory has."""
        target.watchers.append(self._changes)

    def _changes(self, change: Change) -> None:
        kind, name, data, _ = change
        if kind == "put" and self._written.setdefault(name, data) != data:
            self.problems.append(f"BACKUP-2 broken: {name} was written again with other bytes")
        path, is_of_key, file = name.partition("@/")
        if not is_of_key:
            if kind == "delete" and not name.startswith(_THINNED):
                self.problems.append(f"BACKUP-2 broken: {name} was deleted")
            return
        if path.startswith("."):
            return
        if kind == "put" and file.endswith(_RECORD_ENDINGS):
            self._learn(path, json.loads(data))
        if (key := self._keys.get(path)) is None:
            return  # the folder has never had a record
        self.look(key)
        if kind == "delete":
            folder, now_s = self._folder(path), self._now()
            before = self._states(folder)
            del folder[file]
            lost = sorted(before - self._states(folder))
            self.losses[key] += [Loss(version, now_s, now_s - self.keep_s()) for version in lost]

    def _learn(self, path: str, record: Mapping[str, str]) -> None:
        key = f"{record['area']}/{record['key']}"
        if (self._paths.setdefault(key, path), self._keys.setdefault(path, key)) != (path, key):
            self.problems.append(f"FILENAME-1 broken: {key} has two folders, or shares {path}")
        if self._hides_names and set(record["key"].split("/")) & set(path.split("/")[1:]):
            self.problems.append(f"HIDDEN-1 broken: {path} shows {key}")

    def look(self, key: str) -> None:
        """Note what the target shows of a key now."""
        if self.claimed_s == -math.inf:
            return
        folder, slots = self._folder(self._paths.get(key, key)), dict[str, Version | None]()
        for file in sorted(
            folder, key=lambda file: (file.partition("_")[0], file.endswith(_RECORD_ENDINGS), file)
        ):
            if removal := _REMOVAL.fullmatch(file):
                slots[removal[1]] = None
            elif file.endswith(_RECORD_ENDINGS):
                version = self._version(folder, file)
                slots[NULL_NAME if version.null else version.id] = version
        found = {version.id: version for version in slots.values() if version is not None}
        self._sightings[key].append(Sighting(self.claimed_s, self._now(), found))

    def _folder(self, path: str) -> dict[str, bytes]:
        prefix = f"{path}@/"
        return {name[len(prefix) :]: one.data for name, one in self._files.items() if name.startswith(prefix)}

    def _version(self, folder: Mapping[str, bytes], file: str) -> Version:
        """What a record says. Its content is "?" unless the right bytes lie beside it."""
        record = json.loads(folder[file])
        state, is_marker = record["state"], "size" not in record
        value = "" if is_marker else state["content_type"]
        if not is_marker and folder.get(record["name"][2]) != self._bytes_of(value, state["etag"]):
            value = "?"
        tags = " ".join(f"{name}={text}" for name, text in sorted((state.get("tags") or {}).items()))
        return Version(record["version"], value, tags, is_marker, record["null"])

    def _states(self, folder: Mapping[str, bytes]) -> set[Version]:
        versions = (self._version(folder, file) for file in folder if file.endswith(_RECORD_ENDINGS))
        return {version for version in versions if version.content != "?"}

    def of_inventory_check(self, named: Collection[str], taken: Collection[str]) -> None:
        """`named`: the folders in which a check has found a loss. `taken`: those that have one."""
        self.problems += [
            f"BACKUP-5 broken: {one} is whole, but called lost" for one in named if one not in taken
        ]
        self.problems += [
            f"BACKUP-5 broken: the loss in {one} is not noticed" for one in taken if one not in named
        ]

    def last_records(self, until_us: int) -> list[str]:
        """Of each key the last file, if that is the only record of its state and was at the target by a time."""
        found = []
        for path in sorted({name.partition("@/")[0] for name in self._files if "@/" in name}):
            files = sorted(file for file in self._folder(path) if "_content_" not in file)
            if (
                files
                and files[-1].endswith(_RECORD_ENDINGS)
                and "".join(files).count(files[-1].split("_")[3]) == 1
            ):
                found.append(f"{path}@/{files[-1]}")
        return [name for name in found if self._files[name].modified_us < until_us]

    # --- the verdict

    def of_plain(self, key: str, history: Sequence[linear.Op]) -> list[str]:
        """What is wrong with a key of a bucket without versions. `history` is linearizable."""
        self.look(key)
        name = key.partition("/")[2]
        shown = _last_of_runs(
            (one, next((version.content for version in one.versions.values()), None))
            for one in self._sightings[key]
        )
        reads = [
            linear.Op("target", linear.GET, name, one.start_s, one.end_s, output=value)
            for one, value in shown
        ]
        verdict = linear.check([*history, *reads])[name] if reads else None
        wrong = [] if verdict is None or verdict.ok else [f"BACKUP-1 broken at {name}: {verdict.explain()}"]
        done = [op for op in history if op.outcome in (linear.OK, linear.UNKNOWN)]
        for loss in self.losses[key]:
            value = loss.version.content
            seen_s = max(op.start for op in (*done, *reads) if value in (op.value, op.output))
            others = (
                op.start
                for op in done
                if op.kind != linear.GET and op.value != value and op.expect in (None, value)
                if op.outcome == linear.UNKNOWN or op.end >= seen_s
            )
            wrong += _too_early(name, loss, seen_s, others)
        return wrong

    def reads_of(self, key: str, history: Sequence[Op]) -> list[Op]:
        """The target's reads of a key with versions: one for each version that it shows, or that may have existed."""
        self.look(key)
        sightings = self._sightings[key]
        written = {op.act.version.id: op.start for op in history if isinstance(op.act, Write)}
        return [
            Op(Read(name, found), one.start_s, one.end_s, "target")
            for name in sorted({*written, *(name for one in sightings for name in one.versions)})
            for one, found in _last_of_runs((one, one.versions.get(name)) for one in sightings)
            if found is not None or written.get(name, 0.0) <= one.start_s
        ]

    def losses_of(self, key: str, history: Sequence[Op]) -> list[str]:
        """What was deleted too early of a key with versions."""
        wrong = []
        for loss in self.losses[key]:
            version = loss.version
            seen_s = max(
                (op.start for op in history if version in found_by(op.act) or _writes(op, version)),
                default=0.0,
            )
            others = (op.start for op in history if op.end >= seen_s and _may_replace(op, version))
            wrong += _too_early(key.partition("/")[2], loss, seen_s, others)
        return wrong


def _last_of_runs[T](shown: Iterable[tuple[Sighting, T]]) -> Iterator[tuple[Sighting, T]]:
    """Of sightings in a row that show the same, the last one, which has the latest claim."""
    for _, run in groupby(shown, key=lambda one: one[1]):
        yield list(run)[-1]


def _writes(op: Op, version: Version) -> bool:
    return isinstance(op.act, Write) and op.act.version.id == version.id


def _may_replace(op: Op, version: Version) -> bool:
    act = op.act
    if isinstance(act, Write):  # a client that got no answer cannot know whether its version is a null one
        return version.null and not _writes(op, version)
    if isinstance(act, Retag):
        return act.found is not False and (act.name is None or version.is_named(act.name))
    return isinstance(act, Remove | Expire) and version.is_named(act.name)


def _too_early(key: str, loss: Loss, seen_s: float, replacing_s: Iterable[float]) -> list[str]:
    """`seen_s`: the state lasted at least until then. `replacing_s`: the starts of requests that may have ended it."""
    replaced_s = max(seen_s, min(replacing_s, default=math.inf))
    if replaced_s <= loss.due_s:
        return []
    when = "never replaced" if replaced_s == math.inf else f"not replaced before {replaced_s:.3f}"
    return [
        f"BACKUP-2 broken at {key}: {loss.version} was deleted at {loss.at_s:.3f}, but {when};"
        f" the keep was {loss.at_s - loss.due_s:g} s"
    ]
