"""Syncs one key: copies its missing versions in order, or deletes it."""

from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from datetime import datetime
from typing import NamedTuple

from atoll.errors import AtollError, Conflict, Denied, Invalid, NotFound, Unavailable
from tools.importing.checkpoints import NEVER
from tools.importing.copying import Copier, Progress
from tools.importing.descriptions import ETAG, META, Reader
from tools.importing.histories import NULL, Version, history
from tools.importing.matching import Matcher
from tools.importing.report import Report

MAX_ATTEMPTS = 4
CHANGED = frozenset(("PreconditionFailed", "412", "NoSuchKey", "NoSuchVersion", "404"))
"""Error codes for an object that was changed or deleted since it was listed."""
ONLY_AT_TARGET = "differs: the source does not have this key; it is kept"
DELETED_HERE = "differs: the copy was deleted or replaced here, and stays so"
GAP = "not copied: an old version"


class PassContext(NamedTuple):
    copier: Copier
    writing: Callable[[bool], AbstractContextManager[None]]
    """`Versioning.writing`."""
    versions: bool
    """Whether to copy old versions and delete markers, too."""
    exists: bool
    """Whether the target has the bucket."""
    hides_keys: bool
    """Whether the source omits `a/b` from listings while the key `a` exists, as MinIO does."""
    dry: bool
    checkpoints: dict[str, str]


class Task(NamedTuple):
    """A key whose versions may differ between source and target."""

    key: str
    source: list[Version]
    target: list[Version]
    last_etag: str | None = None
    """The ETag of the source's current version in the last pass, None if the key was not there."""
    copied_until: datetime = NEVER
    """The source's versions up to this time have been copied before."""


def report_hidden_keys(key: str, context: PassContext, report: Report) -> None:
    """Report each source key that is named like a parent folder of `key`, and so hides the keys below it."""
    source = context.copier.source
    for folder in (key[:index] for index, character in enumerate(key) if character == "/" and index):
        if history(source.place, source.bucket, folder, versions=context.versions):
            report.key(folder, "the source does not list the keys below this one, so some may be missing")


class KeySync:
    def __init__(
        self, task: Task, context: PassContext, report: Report, record: Callable[[str | None], None], progress: Progress, *,
        thorough: bool,
    ) -> None:  # fmt: skip
        """`record` is called with the source's ETag of the current copy, or with None once the source has answered 404."""
        self._task = task
        self._context = context
        self._copier = context.copier
        self._report = report
        self._record = record
        self._progress = progress
        self._thorough = thorough
        self._matching = Matcher(context.copier.source, context.copier.target)
        self._changed = False
        self.has_gap = False
        """Whether an old version was left out."""

    def sync(self) -> bool:
        """Return whether the target was changed. If the key changes during the copy, list it again and retry."""
        for retries in reversed(range(MAX_ATTEMPTS)):
            try:
                self._attempt(last=not retries)
                break
            except AtollError as error:
                if error.code not in CHANGED or not retries:
                    raise
            source, target = map(self._list_versions, (self._copier.source, self._copier.target))
            self._task = self._task._replace(source=source, target=target)
            self._matching = Matcher(self._copier.source, self._copier.target)
        return self._changed

    def _list_versions(self, side: Reader) -> list[Version]:
        if side is self._copier.target and not self._context.exists:
            return []
        return history(side.place, side.bucket, self._task.key, versions=self._context.versions)

    def _attempt(self, *, last: bool) -> None:
        source, target = self._task.source, self._task.target
        if not source and target:
            source = self._probe_source()
            if not source:
                self._delete(target[-1])
            target = target[-1:]
        if not source:
            return
        copies = self._matching.pairs(source, target, thorough=self._thorough)
        # Without versions, a copy that differs from its original is outdated, not deleted.
        if source[-1].id or not target or not self._matching.origin(target[-1]):
            source, copies = self._without_deleted(source, copies)
        if not source:
            return
        extras = [extra for extra in target if extra not in copies]
        if self._store_missing(source, target, copies, last=last) and extras:
            # A new version replaces an old one unless the bucket keeps versions.
            listed = target if self._context.dry else self._list_versions(self._copier.target)
            remaining = {(extra.id, extra.modified) for extra in listed if source[-1].id}
            extras = [extra for extra in extras if (extra.id, extra.modified) in remaining]
        if extras:
            kind = "differs: the source does not have all versions that are here; they are kept"
            self._report.key(self._task.key, kind, " ".join(extra.id or "" for extra in extras[-10:]))
        for version, copy in zip(source, copies, strict=True):
            if self._thorough and copy is not None and not version.marker:
                self._sync_attributes(version, copy)

    # --- a key that the source does not list

    def _probe_source(self) -> list[Version]:
        """HEAD the key at the source. Return its current version, or [] after a 404."""
        key, last_etag = self._task.key, self._task.last_etag
        source = self._copier.source
        if last_etag is not None:
            self._record(last_etag)  # so that the next pass asks again
        try:
            head = source.place.ask("head_object", Bucket=source.bucket, Key=key)
        except NotFound:
            return []
        except Denied, Invalid:
            if last_etag is not None:
                raise
            return []  # nothing will be deleted; the source may refuse the name of a client's object
        report_hidden_keys(key, self._context, self._report)
        version = Version(key, head["ETag"].strip('"'), head["ContentLength"], head["LastModified"])
        if last_etag is None and self._matching.is_copy(self._task.target[-1], version.etag):
            self._record(version.etag)
        return [version]

    def _delete(self, current: Version) -> None:
        """Delete the key if it is the copy of what this run saw at the source (IMPORT-5)."""
        deletes = not current.marker and self._matching.is_copy(current, self._task.last_etag)
        if deletes:
            self._store(current._replace(marker=True), current.etag)
        self._record(None)
        if not deletes or self._context.versions:
            self._report.key(current.key, ONLY_AT_TARGET)

    # --- versions

    def _without_deleted(
        self, source: list[Version], copies: list[Version | None]
    ) -> tuple[list[Version], list[Version | None]]:
        """Leave out the versions that an earlier pass has copied, and whose copies are gone (IMPORT-11)."""
        key, until = self._task.key, self._task.copied_until
        kept = [index for index, copy in enumerate(copies) if copy or source[index].modified > until]
        if len(kept) < len(source):
            name = f"{self._copier.source.bucket}/{key}"
            self._report.key(key, DELETED_HERE, f"to copy it again, import {name} by its name")
        return [source[index] for index in kept], [copies[index] for index in kept]

    def _store_missing(
        self, source: list[Version], target: list[Version], copies: list[Version | None], *, last: bool
    ) -> bool:
        """Copy the missing versions, and the current one if its copy is not current. Return whether any was stored.

        A version can only be added on top. So a gap is closed by copying all later versions again, which only a
        thorough pass does. Their entries in `copies` become None. On the `last` attempt, an old version that seems to
        have changed is skipped.
        """
        copied = max((index + 1 for index, copy in enumerate(copies) if copy is not None), default=0)
        start = copies.index(None) if None in copies else len(copies)
        if start < copied and not self._thorough:
            self.has_gap = True
            self._report.key(self._task.key, GAP, source[start].id or "")
            start = copied
        rolled_back = copies[-1] is not None and copies[-1] != target[-1]
        if (start == len(source) and not rolled_back) or not self._may_replace(source, target, copies):
            return False
        current, stored = target[-1].etag if target else "", False
        for index in range(min(start, len(source) - 1), len(source)):
            version, copy = source[index], copies[index]
            is_current = index == len(source) - 1
            if copy is not None and not stored and not (is_current and rolled_back):
                continue
            etag = (
                self._store(version, current) if is_current else self._store_old(version, current, last=last)
            )
            if etag is None:
                continue
            garbled = (old for old in target if old not in copies and self._matching.is_garbled(version, old))
            if version.id and (earlier := next(garbled, None) if copy is None else copy if stored else None):
                self._remove(earlier, version)
            copies[index], current, stored = None, etag, True
        return stored

    def _may_replace(
        self, source: list[Version], target: list[Version], copies: list[Version | None]
    ) -> bool:
        """Whether a version may be stored on top of the target's current one (IMPORT-4).

        False if a client has written over an up-to-date copy. Raises Conflict if a client's version is in the way of
        the source's current one, or if it is unclear which side has changed.
        """
        if not target or target[-1] in copies or self._matching.is_copy(target[-1], self._task.last_etag):
            return True
        current, into = target[-1], self._copier.target.bucket
        imported = bool(self._matching.origin(current))
        newer = current.modified.replace(microsecond=0) > source[-1].modified  # listings may round
        is_outdated = copies[-1] is None and not newer and (imported or current.marker)
        if is_outdated or self._matching.is_garbled(source[-1], current):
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
        if self._context.dry:
            self._copier.preview(version)
            return version.etag
        previous = next((copy for copy in reversed(self._task.target) if not copy.marker), None)
        with self._context.writing(version.id == NULL):
            etag = self._copier.copy(version, replaces, self._progress, previous)
        self._changed = True
        self._task = self._task._replace(last_etag=version.etag)
        self._record(version.etag)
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
                        self._list_versions(side)
                if not again:
                    self.has_gap = True
                    self._report.key(version.key, GAP, f"{version.id}: {error}")
        return None

    def _remove(self, earlier: Version, version: Version) -> None:
        """Remove the earlier copy of a version that was just copied again (IMPORT-5). A locked one stays."""
        if self._context.dry or earlier.id == version.id == NULL:  # the new one may have that id now
            return
        with suppress(Denied):
            if earlier.marker or self._matching.origin(earlier):
                self._copier.target.ask("delete_object", earlier)
                return
        self._report.key(version.key, "differs: a version is here twice", earlier.id or "")

    def _sync_attributes(self, version: Version, copy: Version) -> None:
        """Give a copy the tags, ACL and lock that its original has now. A client's object keeps its own."""
        at_source, at_target = self._matching.at_source(version), self._matching.at_target(copy)
        requests = self._copier.attribute_updates(version, at_source, copy, at_target)
        if requests and not at_target.origin and META + ETAG in at_source.copy_headers(version):
            self._report.key(
                version.key, "differs: a client's object has other tags, ACL or lock; it is kept"
            )
            return
        for operation, arguments in requests.items():
            what = operation.removeprefix("put_object_").replace("_", " ").replace("tagging", "tags")
            self._report.mention(version.key, f"gets the source's {what} in place of its own")
            if not self._context.dry:
                try:
                    self._copier.target.ask(operation, copy, **arguments)
                    self._changed = True
                except (Denied, Invalid) as error:
                    self._report.key(version.key, f"not copied: its {what}", str(error))
