"""Restores objects to their state at an earlier time (PAST-1).

REWIND-1  A rewind only adds versions and delete markers, each with a version id, as the sender and through the gate.
REWIND-2  A name is written only if it differs from its past, has no version from after the preview, and still has the
    object that was checked. So a repeated request adds nothing, and what clients store meanwhile stays.
REWIND-3  If a file was renamed since that time, its new name is deleted only after its old name has been restored.
REWIND-4  A name outside the range is written only if its only changes since then are renames that passed through the range,
    and rewinds of those. The written version records its key in the range (`fields.PAIRED`), so that a rewind of the same
    range can undo it.
REWIND-5  A key whose state is lost (PAST-2) stays as it is, and so does a file that may have come from such a key. Nor is
    a key deleted if it has received a null version since, which may have replaced the one of that time.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from atoll.errors import AtollError, Conflict, Denied, Invalid, NotFound
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.public import is_public_object
from peer.objects.conditions import Conditions, undecided
from peer.objects.encryption.customer import STORED
from peer.objects.heads import NEVER, Head
from peer.objects.versions.past import Located, Name, Stop, Timeline, is_same
from peer.services.rewind.past import MAX_RENAMES, Past, past_unknown
from peer.services.rewind.progress import KINDS, Kind, Progress

_IF_ABSENT: Final = Conditions(if_none_match=frozenset("*"))
_RACE_CODES: Final = ("ChangedMeanwhile", Conflict.code, "NoSuchKey")
"""The codes of errors which mean that another request has written the name."""
_PRIVATE: Final = "Some objects were public by their own ACL. They come back private."
_UNVERSIONED: Final = "Some objects were moved to a bucket that keeps no versions. They also stay there."
_EDITED: Final = "Some renamed objects have been changed under their new names. Those stay, too."
_DUPLICATED: Final = (
    "Some renamed objects also stay under their new names, which a rewind or a client has written since."
)


@dataclass(slots=True)
class Change:
    name: Name
    kind: Kind
    size: int
    renamed: Name | None = None
    """The other name, if this undoes a rename."""
    error: AtollError | None = None
    """Why the name is left as it is."""


class Rewinder:
    """Does one request's share of one pass of a rewind (REWIND-6). Without `as_of_us` it is a preview."""

    def __init__(
        self,
        past: Past,
        start: Name,
        is_prefix: bool,
        as_of_us: int | None,
        lines: list[Timeline],
        progress: Progress | None,
        log_change: Callable[[tuple[str, bytes, None], int], None],
    ) -> None:
        """`log_change` gets the bucket and key of each object that is changed, and a status for the access log."""
        self.changes: dict[Name, Change] = {}
        self._past = past
        self._call = past.call
        self._log_change = log_change
        self._start = start
        self._is_prefix = is_prefix
        self._as_of_us = as_of_us
        self._progress = progress or Progress(measuring=False)
        self._due = progress.due(acts=as_of_us is not None) if progress else KINDS
        self._writes = as_of_us is not None and not self._progress.measuring
        self._lines = {line.name: line for line in lines}
        self._locks: defaultdict[Name, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._settled: dict[Name, Change | None] = {}

    def _covers(self, name: Name) -> bool:
        start = self._start
        return name == start or (
            self._is_prefix and name.bucket == start.bucket and name.key.startswith(start.key)
        )

    async def rewind(self, line: Timeline) -> None:
        """Rewind a key of the range, and the names outside it that are related to it by renames."""
        try:
            await self._settle_if_due(line, line.name)
            for name in await self._related_names(line):
                if (other := await self._writable_outside(name)) is not None:
                    await self._settle_if_due(other, line.name)
        except AtollError as error:
            failed = self.changes.setdefault(line.name, _change(line, None))
            failed.error = failed.error or error
            self._progress.failed = True  # a name outside the range may have needed restoring
            if self._progress.measuring:
                self._progress.kinds.update(KINDS)

    async def _settle_if_due(self, line: Timeline, key: Name) -> None:
        kinds: tuple[Kind, ...] = (_change(line, None).kind,)
        if self._writes and kinds != ("goes",) and self._is_written_since(line):
            kinds = ("returns", "changes")  # it may have been measured as either
        if set(kinds).isdisjoint(self._due) or not (change := await self._settle(line, key)):
            return
        if self._progress.kinds.intersection(kinds).difference(self._due):
            return  # the next pass reports it
        is_new = line.name not in self.changes
        self.changes[line.name] = change
        if self._progress.measuring:
            self._progress.kinds.add(change.kind)
        if self._progress.measuring and is_new and not change.error:
            then = await self._past.state(line)
            self._progress.measure(line.name.bucket, line.now, then and then.head)

    def _is_written_since(self, line: Timeline) -> bool:
        return (
            self._as_of_us is not None
            and line.newest is not None
            and line.newest.modified_us > self._as_of_us
        )

    # --- renames

    async def _related_names(self, line: Timeline) -> list[Name]:
        """The names outside the range that this key's files had earlier or later. If a file passed through several keys of
        the range, the last one handles them. Renames from before the time lead to what an earlier rewind wrote."""
        others: dict[Name, None] = {}
        for head in (*line.later, *line.earlier):
            names = [stop.name for stop in await self._name_history(line, head)]
            if next(filter(self._covers, names), line.name) == line.name:
                others.update((name, None) for name in reversed(names) if not self._covers(name))
        return list(others)

    async def _name_history(self, line: Timeline, head: Head) -> list[Stop]:
        """The names that the file of this version or marker has had, latest first; empty if it cannot be found."""
        try:
            moved_to = head.destination
            return (
                Located(line.name, head) if moved_to is None else await self._past.follow(line.name, moved_to)
            ).stops()
        except Invalid:  # reported if a key's past needs it
            return []

    async def _belongs_to_range(self, line: Timeline, head: Head) -> bool:
        """Whether a version comes from a rewind of the range, or belongs to a file that has entered or left it since."""
        if head.paired is not None:
            return self._covers(Name(*head.paired))
        for stop in await self._name_history(line, head):
            if self._covers(stop.name):
                inside = await self._timeline(stop.name)
                if stop in map(inside.stop_of, inside.later):
                    return True
        return False

    async def _timeline(self, name: Name) -> Timeline:
        line = self._lines.get(name) or await self._past.timeline(name)
        return self._lines.setdefault(name, line)

    async def _writable_outside(self, name: Name) -> Timeline | None:
        """The timeline of a name outside the range, or None if it has unrelated changes or may not be written (REWIND-4)."""
        try:
            line = await self._timeline(name)
            permit = await self._call.need(
                Action.ListBucketVersions, name.bucket, params=Params(prefix=name.key)
            )
            known = await permit.objects.buckets.find(name.bucket, cached=True)
        except Denied, NotFound:
            return None
        if line.was_written or line.is_cut or not line.later:
            return None
        for head in line.later:
            if not await self._belongs_to_range(line, head):
                return None
        if known.versioning == NEVER:
            self._past.warn(_UNVERSIONED)
            return None
        return line

    async def _restore_old_names(self, line: Timeline, key: Name) -> None:
        """Restore the old names of the files that were renamed to this name. Raise if one is not restored (REWIND-3)."""
        for head in line.later:
            if head.origin is None or head.stored_us > line.at_us:
                continue
            old = await self._old_name(Located(line.name, head))
            if self._covers(old.name) or await self._writable_outside(old.name):
                change = await self._settle(old, key)
                is_restored = change is None or not change.error
            else:
                is_restored = is_same(old.now, head)
            if not is_restored:
                path = f"{old.name.bucket}/{old.name.key.decode(errors='replace')}"
                raise _not_undone(
                    f"{path!r}, which has been written since or cannot be restored; rewind that name first"
                )

    async def _old_name(self, renamed: Located) -> Timeline:
        """The timeline of the name that a renamed file had at the time."""
        for stop in renamed.stops()[1:]:
            with contextlib.suppress(Denied, NotFound):
                if (line := await self._timeline(stop.name)).held(stop):
                    return line
        raise _not_undone("which is no longer known, or which you may not list")

    async def _is_accounted_for(self, line: Timeline) -> bool:
        """Whether the versions tell where a key's file was at the time, if it is that old (REWIND-5)."""
        if line.now is None or line.now.born_us > line.at_us:
            return True
        lines, unread = {line.name: line}, [line]
        while unread and len(lines) <= MAX_RENAMES:
            reading = unread.pop()
            for head in reading.later:
                if (former := await self._former_lines(reading, head)) is None:
                    return False
                unread += [one for one in former if one.name not in lines]
                lines |= {one.name: one for one in former}
        return any(one.is_known for one in lines.values()) and not any(one.is_lost for one in lines.values())

    async def _former_lines(self, line: Timeline, head: Head) -> list[Timeline] | None:
        """The timelines of the names that a version has had since the time; None if one has no trace of it."""
        stops, here = await self._name_history(line, head), line.stop_of(head)
        if line.held(here) or here not in stops:
            return []
        lines: list[Timeline] = []
        for stop in stops[stops.index(here) + 1 :]:
            try:
                lines.append(former := await self._timeline(stop.name))
            except Denied, NotFound:
                return None
            if former.held(stop):
                break
            if stop not in map(former.stop_of, former.later):
                return None
        return lines

    # --- one name

    async def _settle(self, line: Timeline, key: Name) -> Change | None:
        """Rewind a name once per request; None if it is unchanged. `key` is the key in the range that led here.

        The locks cannot deadlock: a deletion waits only for names that are restored, and those wait for no other name.
        """
        async with self._locks[line.name]:
            if line.name not in self._settled:
                self._settled[line.name] = await self._apply(line, key)
        return self._settled[line.name]

    async def _apply(self, line: Timeline, key: Name) -> Change | None:
        change, then = _change(line, None), None
        try:
            then = await self._past.state(line)
            if is_same(line.now, then and then.head):
                return None
            if then is None and line.now is not None and line.now.marks_shared_folder(line.name.key):
                return None
            change = _change(line, then)
            change.renamed = await self._other_name(line, then, key)
            if self._is_written_since(line):
                raise _changed()
            if change.kind not in self._due:  # its own pass has failed, and reported why
                return replace(change, error=_kept())
            paired = None if self._covers(line.name) else key
            if then is None and line.has_gap:
                raise past_unknown(
                    "it stays, because it was stored while no versions were kept, and may have existed then"
                )
            if then is None:
                await self._restore_old_names(line, key)
                if not await self._is_accounted_for(line):
                    raise past_unknown(
                        "it stays, because it is older than that time, and its versions of then are gone"
                    )
                await self._delete(line, paired)
            else:
                await self._restore(line, then, paired)
                await self._warn_if_it_stays(then)
        except AtollError as error:
            lost_race = error.code in _RACE_CODES
            if (lost_race or error.code == undecided().code) and await self._is_restored(line.name):
                return None
            change.error = _changed() if lost_race else error
            if then is not None:
                self._progress.miss(then.head.content_checksum)
            if line.is_lost:
                self._keep_copies_of(line)
            elif change.kind != "goes" and not lost_race:  # a client's write would have replaced the addition
                self._progress.failed = True
        return change

    def _keep_copies_of(self, lost: Timeline) -> None:
        """The file may live on under another name: S3 clients move by a copy and a deletion. Other deletions go on."""
        assert lost.first_after is not None
        born_us, deleted = lost.first_after.born_us, lost.deleted_checksums
        is_still_here = lost.now is not None and lost.now.born_us == born_us and not deleted
        for mark in () if is_still_here else (born_us, *deleted):
            self._progress.lose(mark)
        self._progress.failed |= lost.was_moved

    def _check_replaceable(self, line: Timeline, then: Head | None) -> None:
        if line.now is not None and self._progress.keeps(line.now, then):
            raise _kept()

    async def _warn_if_it_stays(self, source: Located) -> None:
        """Warn if a renamed file also keeps its new name. Compare contents, as an earlier rewind looks like a client."""
        if self._covers(source.name):
            return
        with contextlib.suppress(AtollError):
            line = await self._timeline(source.name)
            is_unchanged = isinstance(line.then, Head) and is_same(line.now, line.then)
            if line.was_written and line.now is not None and not is_unchanged:
                self._past.warn(_DUPLICATED if is_same(line.now, source.head) else _EDITED)

    async def _is_restored(self, name: Name) -> bool:
        """Whether a name equals its past by now. A request of an interrupted rewind may still be writing it."""
        with contextlib.suppress(AtollError):
            line = await self._past.timeline(name)
            then = await self._past.state(line)
            return is_same(line.now, then and then.head)
        return False

    async def _other_name(self, line: Timeline, then: Located | None, key: Name) -> Name | None:
        if then is not None and then.name != line.name:
            return then.name
        for head in reversed(line.later):
            if head.origin is not None:
                with contextlib.suppress(Invalid):
                    return (await self._old_name(Located(line.name, head))).name
        return None if key == line.name or self._covers(line.name) else key

    async def _delete(self, line: Timeline, paired: Name | None) -> None:
        permit = await self._call.need(Action.DeleteObject, *line.name)
        self._check_replaceable(line, None)
        if self._writes:
            batch = f"rewind-{self._as_of_us}"
            same = Conditions(judged=line.now)
            await permit.objects.rewinding.hide(*line.name, same, batch, paired, passed=_uncovers(line))
            self._log_change((*line.name, None), 204)

    async def _restore(self, line: Timeline, then: Located, paired: Name | None) -> None:
        call, version = self._call, then.head.version
        source = await call.need(Action.GetObject, *then.name, version)
        if is_public_object(source.rights, then.name.bucket, then.head):
            self._past.warn(_PRIVATE)
        obj = (
            await source.objects.find(*then.name, version=version, customer=STORED) if self._writes else None
        )
        head = then.head if obj is None else obj.head
        params = Params(source=then.name, tags=head.tags or {}, copied=head)
        target = await call.need(Action.PutObject, *line.name, params=params)
        self._check_replaceable(line, head)
        if obj is None:
            return
        if head.attempt != then.head.attempt:  # another null version
            raise _changed()
        conditions = _IF_ABSENT if line.now is None else Conditions(judged=line.now)
        await target.objects.rewinding.restore(obj, *line.name, conditions, paired)
        self._log_change((*line.name, None), 200)


def _change(line: Timeline, then: Located | None) -> Change:
    """`then` is None if the key was absent, and also if its past was not found."""
    kind: Kind = "returns" if line.now is None else "changes"
    head: Head | None = then and then.head
    if line.then is None and not (line.is_cut or line.is_lost) and line.now is not None:
        kind, head = "goes", line.now
    return Change(line.name, kind, 0 if head is None else head.size)


def _uncovers(line: Timeline) -> bool:
    """Whether the key's deletion undoes a rename onto the name of a file that was deleted before the time (RENAME-6)."""
    now, before = line.now, line.last_before
    assert now is not None
    is_renamed = now.origin is not None and now.stored_us <= line.at_us
    return is_renamed and before is not None and not before.ends_history


def _not_undone(why: str) -> Conflict:
    return Conflict(f"it stays, because it had another name then, {why}", code="RenameNotUndone")


def _kept() -> Conflict:
    return Conflict(
        "it stays, because another file cannot come back, and this may be its only current copy;"
        " solve that and go back again, or go back for this name or its folder alone",
        code="AdditionFailed",
    )


def _changed() -> Conflict:
    return Conflict("it was changed after the preview, so it is left alone", code="ChangedMeanwhile")
