"""Brings one key at the target up to date: its versions in their order, or its deletion."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import NamedTuple

from peer.errors import AtollError, Conflict, Denied, Invalid, NotFound, Unavailable
from tools.importing.copying import Copier, Progress
from tools.importing.descriptions import ETAG, META, Reader
from tools.importing.histories import Version, history
from tools.importing.matching import Matching
from tools.importing.report import Report

TRIES = 4
"""How often copying a key is tried if it changes meanwhile."""
CHANGED = frozenset(("PreconditionFailed", "412", "NoSuchKey", "NoSuchVersion", "404"))
"""Error codes for an object that was changed or deleted since it was listed."""
NULL = "null"
ONLY_HERE = "differs: the source does not have this key; it is kept"
GAP = "not copied: an old version"


class Pass(NamedTuple):
    """How one pass copies."""

    copier: Copier
    writing: Callable[[bool], AbstractContextManager[None]]
    """`Setup.writing`."""
    versions: bool
    """Whether to copy old versions and delete markers, too."""
    exists: bool
    """Whether the target has the bucket."""
    hides: bool
    """Whether the source is known not to list `a/b` while it has `a`."""
    dry: bool


class Task(NamedTuple):
    """A key whose versions may differ between source and target."""

    key: str
    source: list[Version]
    target: list[Version]
    known: str | None = None
    """The ETag of the source's current version in the last pass, None if the key was not there."""


def report_hiding(key: str, how: Pass, report: Report) -> None:
    """Report each key of the source that has the name of one of this key's folders. Raises AtollError."""
    source = how.copier.source
    for folder in (key[:at] for at, character in enumerate(key) if character == "/" and at):
        if history(source.place, source.bucket, folder, versions=how.versions):
            report.key(folder, "the source does not list the keys below this one, so some may be missing")


class Key:
    """The work on one key in one pass."""

    def __init__(
        self, task: Task, how: Pass, report: Report, note: Callable[[str | None], None], progress: Progress, *,
        thorough: bool,
    ) -> None:  # fmt: skip
        """`note` gets the ETag of the source's version whose copy is current, and None after the source's 404."""
        self._task = task
        self._how = how
        self._copier = how.copier
        self._report = report
        self._note = note
        self._progress = progress
        self._thorough = thorough
        self._matching = Matching(how.copier.source, how.copier.target)
        self._changed = False

    def bring(self) -> bool:
        """Returns whether anything was changed. If the key changes meanwhile, list it again and retry, up to TRIES tries
        in all. Raises AtollError."""
        for left in reversed(range(TRIES)):
            try:
                self._try(last=not left)
                break
            except AtollError as error:
                if error.code not in CHANGED or not left:
                    raise
            source, target = map(self._listed, (self._copier.source, self._copier.target))
            self._task = self._task._replace(source=source, target=target)
            self._matching = Matching(self._copier.source, self._copier.target)
        return self._changed

    def _listed(self, side: Reader) -> list[Version]:
        if side is self._copier.target and not self._how.exists:
            return []
        return history(side.place, side.bucket, self._task.key, versions=self._how.versions)

    def _try(self, *, last: bool) -> None:
        _, source, target, _ = self._task
        if not source and target:
            source = self._unlisted()
            if not source:
                self._delete(target[-1])
            target = target[-1:]
        if not source:
            return
        copies = self._matching.pairs(source, target, thorough=self._thorough)
        others = [one for one in target if one not in copies]
        if self._store_missing(source, target, copies, last=last) and others:
            # A new version replaces an old one unless the bucket keeps versions.
            there = target if self._how.dry else self._listed(self._copier.target)
            left = {(one.id, one.modified) for one in there if source[-1].id}
            others = [one for one in others if (one.id, one.modified) in left]
        if others:
            kind = "differs: the source does not have all versions that are here; they are kept"
            self._report.key(self._task.key, kind, " ".join(one.id or "" for one in others[-10:]))
        for version, copy in zip(source, copies, strict=True):
            if self._thorough and copy is not None and not version.marker:
                self._align(version, copy)

    # --- a key that the source does not list

    def _unlisted(self) -> list[Version]:
        """Ask the source for the key. Returns its current version; [] after a 404."""
        key, _, _, known = self._task
        source = self._copier.source
        if known is not None:
            self._note(known)  # so that the next pass asks again
        try:
            head = source.place.ask("head_object", Bucket=source.bucket, Key=key)
        except NotFound:
            return []
        except (Denied, Invalid):
            if known is not None:
                raise
            return []  # nothing will be deleted; the source may refuse the name of a client's object
        report_hiding(key, self._how, self._report)
        version = Version(key, head["ETag"].strip('"'), head["ContentLength"], head["LastModified"])
        if known is None and self._matching.is_copy(self._task.target[-1], version.etag):
            self._note(version.etag)
        return [version]

    def _delete(self, current: Version) -> None:
        """Delete the key if it is the copy of what this run saw at the source (IMPORT-5)."""
        deletes = not current.marker and self._matching.is_copy(current, self._task.known)
        if deletes:
            self._store(current._replace(marker=True), current.etag)
        self._note(None)
        if not deletes or self._how.versions:
            self._report.key(current.key, ONLY_HERE)

    # --- versions

    def _store_missing(
        self, source: list[Version], target: list[Version], copies: list[Version | None], *, last: bool
    ) -> bool:
        """Copy the versions that have no copy, and the current one if its copy is not current. Returns whether it stored
        any. Sets the entries of `copies` to None that it has stored again.

        A version can only be added on top. So a gap is closed by copying all later versions again, which only a thorough
        pass does. `last`: an old version is skipped even if it seems to have changed.
        """
        copied = max((at + 1 for at, copy in enumerate(copies) if copy is not None), default=0)
        start = copies.index(None) if None in copies else len(copies)
        if start < copied and not self._thorough:
            self._report.key(self._task.key, GAP, source[start].id or "")
            start = copied
        rolled_back = copies[-1] is not None and copies[-1] != target[-1]
        if (start == len(source) and not rolled_back) or not self._may_replace(source, target, copies):
            return False
        current, stored = target[-1].etag if target else "", False
        for at in range(min(start, len(source) - 1), len(source)):
            version, copy = source[at], copies[at]
            is_current = at == len(source) - 1
            if copy is not None and not stored and not (is_current and rolled_back):
                continue
            etag = (
                self._store(version, current) if is_current else self._store_old(version, current, last=last)
            )
            if etag is None:
                continue
            garbled = (one for one in target if one not in copies and self._matching.is_garbled(version, one))
            if version.id and (earlier := next(garbled, None) if copy is None else copy if stored else None):
                self._remove(earlier, version)
            copies[at], current, stored = None, etag, True
        return stored

    def _may_replace(
        self, source: list[Version], target: list[Version], copies: list[Version | None]
    ) -> bool:
        """Whether a version may be stored on top of the target's current one (IMPORT-4). False if that is a client's, and
        the source's current version has been copied. Raises Conflict if it has not, or if either side may have changed."""
        if not target or target[-1] in copies or self._matching.is_copy(target[-1], self._task.known):
            return True
        current, into = target[-1], self._copier.target.bucket
        imported = bool(self._matching.origin(current))
        newer = (
            current.modified.replace(microsecond=0) > source[-1].modified
        )  # some stores give whole seconds
        if (not newer and (imported or current.marker)) or self._matching.is_garbled(source[-1], current):
            return True
        if copies[-1] is None:
            raise Conflict(
                f"{into} has an object of its own, which is kept; to get the source's, "
                "delete it there, with its versions if they are imported, and run the command again"
            )
        if imported:  # the source has removed that version, or a client has restored it here
            raise Conflict(
                f"{into} has a later version, which is kept; to get the source's, delete that version there by its id"
            )
        return False

    def _store(self, version: Version, replaces: str) -> str:
        """Copy one version; see `Copier.copy`."""
        if self._how.dry:
            self._copier.look(version)
            return version.etag
        with self._how.writing(version.id == NULL):
            etag = self._copier.copy(version, replaces, self._progress)
        self._changed = True
        self._task = self._task._replace(known=version.etag)
        self._note(version.etag)
        return etag

    def _store_old(self, version: Version, replaces: str, *, last: bool) -> str | None:
        """Copy an old version. If it fails twice while both stores answer, report it and return None (IMPORT-6)."""
        for again in (True, False):
            try:
                return self._store(version, replaces)
            except AtollError as error:
                if error.code in CHANGED and not last:
                    raise
                if isinstance(error, Unavailable):
                    for side in (self._copier.source, self._copier.target):
                        self._listed(side)
                if not again:
                    self._report.key(version.key, GAP, f"{version.id}: {error}")
        return None

    def _remove(self, earlier: Version, version: Version) -> None:
        """Remove the earlier copy of a version that was just copied again (IMPORT-5). A locked one stays."""
        if self._how.dry or earlier.id == version.id == NULL:  # the new one may have that id now
            return
        with suppress(Denied):
            if earlier.marker or self._matching.origin(earlier):
                self._copier.target.ask("delete_object", earlier)
                return
        self._report.key(version.key, "differs: a version is here twice", earlier.id or "")

    def _align(self, version: Version, copy: Version) -> None:
        """Give a copy the tags, ACL and lock that its original has now. A client's object keeps its own."""
        described, found = self._matching.at_source(version), self._matching.at_target(copy)
        requests = self._copier.align(version, described, copy, found)
        if requests and not found.origin and META + ETAG in described.of_copy(version):
            self._report.key(
                version.key, "differs: a client's object has other tags, ACL or lock; it is kept"
            )
            return
        for operation, arguments in requests.items():
            what = operation.removeprefix("put_object_").replace("_", " ").replace("tagging", "tags")
            # Nothing tells which side has changed them.
            self._report.mention(version.key, f"gets the source's {what} in place of its own")
            if not self._how.dry:
                try:
                    self._copier.target.ask(operation, copy, **arguments)
                    self._changed = True
                except (Denied, Invalid) as error:
                    self._report.key(version.key, f"not copied: its {what}", str(error))
