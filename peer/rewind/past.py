"""Reads how objects were at an earlier time (PAST-1), with the rights of the request's sender."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple, TypeVar

from peer.access.actions import Action
from peer.access.facts import Params
from peer.access.gate import Permit, separate_permits
from peer.base.times import SECOND_US, iso_time
from peer.errors import AtollError, Conflict, Denied, Invalid, NotFound, invalid_argument
from peer.http.context import Call, Context
from peer.objects.heads import NEVER, NULL, Bucket, Destination, Head
from peer.objects.lifecycle import rules as lifecycle
from peer.objects.pages import MAX_LIMIT, PageBuilder
from peer.objects.versions.listing import VersionLister, VersionsPage
from peer.objects.versions.past import UNKEPT, Located, Name, Stop, Timeline, doubts
from peer.replication.replica import Replica

PAGE_S: Final = 3.0
"""After this time a request begins no further key."""
SKEW_S: Final = 2
"""How far a time may be ahead of this peer's clock."""
AT_ONCE: Final = 32
PAGES_MOST: Final = 50
"""How many pages of one key's versions are read."""
RENAMES_MOST: Final = 32
"""Through how many renames a version is followed."""
FEW: Final = 32
"""How many versions are read at first where few will probably do."""
_BEHIND: Final = b"\xff"  # no key contains it

T = TypeVar("T")


class Earlier(NamedTuple):
    """A page of a listing as of a time. Each object has its key and time of then."""

    objects: list[tuple[bytes, int, Located]]
    prefixes: list[bytes]
    missing: list[tuple[bytes, AtollError]]
    next: bytes | None


class Past:
    """The objects at one time, for one request."""

    def __init__(self, call: Call[Context], replica: Replica, at_us: int, time: str) -> None:
        """`time`: `at_us` as the client wrote it."""
        self.call = call
        self._replica, self._env = replica, replica.env
        self._until_s = self._env.now() + PAGE_S
        self.now_us = self._env.wall_us()
        self.at_us = at_us
        self.warnings: list[str] = []
        self._followed: dict[Stop, Located] = {}
        if self.at_us > self.now_us + SKEW_S * SECOND_US:
            raise invalid_argument(
                f"{time} is in the future; the cluster's time is {iso_time(self.now_us)[:19]}Z"
            )

    @property
    def is_late(self) -> bool:
        return self._env.now() >= self._until_s

    def warn(self, sentence: str) -> None:
        if sentence not in self.warnings:
            self.warnings.append(sentence)

    async def open(self, bucket: str, params: Params) -> tuple[Permit, Bucket]:
        """Ask the gate for the versions of a range, and note what speaks against trusting them."""
        permit = await self.call.need(Action.ListBucketVersions, bucket, params=params)
        known = await permit.objects.buckets.find(bucket, fresh=True)
        if known.versioning == NEVER:
            raise Conflict(
                f"bucket {bucket!r} keeps no versions, so its past is not known;"
                f" `atoll bucket versioning {bucket} --enable` keeps them from now on",
                code="InvalidBucketState", status=409,
            )  # fmt: skip
        content = await permit.objects.settings.of(known, lifecycle.SETTING)
        rules = lifecycle.Lifecycle(()) if content is None else lifecycle.Lifecycle.decode(content)
        self.warnings += doubts(known, rules, params.prefix or b"", self.at_us, self.now_us)
        return permit, known

    # --- timelines

    async def timelines(
        self, permit: Permit, prefix: bytes, after: bytes, versions: int = MAX_LIMIT
    ) -> tuple[list[Timeline], bytes | None]:
        """The keys among the next so many versions, and the `after` for those that follow; None at the end."""
        bucket = permit.ask.bucket
        page = await permit.objects.versions(bucket, prefix=prefix, after_key=after, limit=versions)
        lines: list[Timeline] = []
        for one in page.entries:
            if not lines or lines[-1].name.key != one.key:
                lines.append(Timeline(Name(bucket, one.key), self.at_us))
            lines[-1].add(one.head)
        if page.next is None:
            return lines, None
        key, version = page.next
        if version:  # the page may have ended within this key
            lines = [line for line in lines if line.name.key != key]
            lines.append(await self._timeline(permit, Name(bucket, key)))
        return lines, key

    async def timeline(self, name: Name) -> Timeline:
        """That of any name. Raises Denied, or NotFound if its bucket is gone."""
        return await self._timeline(await self._may_list(name), name)

    async def _timeline(self, permit: Permit, name: Name) -> Timeline:
        line, after = Timeline(name, self.at_us), ""
        for _ in range(PAGES_MOST):
            page = await self._versions(permit, name, after)
            for one in page.entries:
                line.add(one.head)
            if page.next is None or line.is_known:
                return line
            after = page.next[1]
        line.is_cut = True
        return line

    async def may_read(self, name: Name, head: Head) -> bool:
        call = self.call
        with separate_permits():
            ask = call.context.gate.offer(
                call.principal, Action.GetObject, *name, head.version, call, Params(head=head)
            )
            return await ask is not None

    def _may_list(self, name: Name) -> Awaitable[Permit]:
        return self.call.need(Action.ListBucketVersions, name.bucket, params=Params(prefix=name.key))

    def _versions(self, permit: Permit, name: Name, after: str) -> Awaitable[VersionsPage]:
        def page(known: Bucket) -> Awaitable[VersionsPage]:
            lister = VersionLister(
                self._replica, known, permit.objects.current, prefix=name.key, delimiter=b"",
                limit=MAX_LIMIT if after else FEW,
            )  # fmt: skip
            return lister.of_key(name.key, after)

        return permit.objects.in_bucket(name.bucket, page)

    # --- through renames

    async def state(self, line: Timeline) -> Located | None:
        """The version that a key had at the time; None if it was absent."""
        if line.is_cut:
            raise Invalid("it has got too many versions since then to look through", code="TooManyVersions")
        if line.has_gap:
            self.warn(UNKEPT)
        if isinstance(line.then, Destination):
            return await self.follow(line.name, line.then)
        return None if line.then is None else Located(line.name, line.then)

    async def follow(self, name: Name, went: Destination) -> Located:
        """Find the version that a rename has taken from `name`. Errors do not tell where it went."""
        stop = Stop(name, went.left)
        if stop not in self._followed:
            self._followed[stop] = await self._follow(name, went)
        return self._followed[stop]

    async def _follow(self, name: Name, went: Destination) -> Located:
        try:
            for _ in range(RENAMES_MOST):
                left, name = Stop(name, went.left), Name(went.bucket, went.key)
                head = await self._trace(name, went.version)
                if head is None:
                    break
                if head.destination is not None:
                    went = head.destination
                elif went.version != NULL or left in Located(name, head).stops():
                    return Located(name, head)
                else:
                    break
            else:
                raise Invalid(f"it was renamed more than {RENAMES_MOST} times since", code="TooManyVersions")
        except Denied:
            raise Denied("it was renamed to a name whose versions you may not list") from None
        except NotFound:  # the bucket
            pass
        raise NotFound("it was renamed, and then removed for good", code="NoSuchVersion")

    async def _trace(self, name: Name, version: str) -> Head | None:
        """A version, or the marker that its rename has left."""
        permit, after = await self._may_list(name), ""
        for _ in range(PAGES_MOST):
            page = await self._versions(permit, name, after)
            for one in page.entries:
                went = one.head.destination
                if (one.head.version if went is None else went.left) == version:
                    return one.head if went or not one.head.is_marker else None
            if page.next is None:
                return None
            after = page.next[1]
        raise Invalid("its new name has got too many versions to look through", code="TooManyVersions")

    async def each(self, items: Sequence[T], work: Callable[[T], Awaitable[None]]) -> int:
        """Do the work for the first items, several at once, until the request is late. Return for how many; at least
        one."""
        begun = 0

        async def worker() -> None:
            nonlocal begun
            while begun < len(items) and not (begun >= AT_ONCE and self.is_late):
                begun += 1
                with separate_permits():
                    await work(items[begun - 1])

        async with asyncio.TaskGroup() as group:
            for _ in range(min(AT_ONCE, len(items))):
                group.create_task(worker())
        return begun

    # --- listing

    async def listing(
        self, bucket: str, prefix: bytes, delimiter: bytes, after: bytes, limit: int
    ) -> Earlier:
        """A page of the objects as they were. It may be empty although more follow."""
        permit, _ = await self.open(bucket, Params(prefix=prefix, delimiter=delimiter, limit=limit))
        page: PageBuilder[Timeline] = PageBuilder(self._env, prefix, delimiter, limit)
        goes_on = await self._fill(page, permit, prefix, after) if limit else None
        found: dict[bytes, Located | AtollError | None] = {}

        async def look(line: Timeline) -> None:
            try:
                found[line.name.key] = await self.state(line)
            except AtollError as error:
                found[line.name.key] = error

        lines, prefixes = page.entries, page.prefixes
        if (done := await self.each(lines, look)) < len(lines):
            lines, goes_on = lines[:done], lines[done - 1].name.key
            prefixes = [one for one in prefixes if one < goes_on]
        told = Earlier([], prefixes, [], goes_on)
        for line in lines:
            key, then = line.name.key, line.then
            if isinstance(state := found[key], Invalid):
                told.missing.append((key, state))
            elif isinstance(state, AtollError):
                raise state
            elif state is not None:
                stored_us = then.left_us if isinstance(then, Destination) else state.head.modified_us
                told.objects.append((key, stored_us, state))
        if told.missing:
            self.warn("Some objects of that time cannot be found or read, and are not listed.")
        return told

    async def _fill(
        self, page: PageBuilder[Timeline], permit: Permit, prefix: bytes, after: bytes
    ) -> bytes | None:
        """Add the keys that had an object. Return the `after` of the next page."""
        versions = max(FEW, 2 * page.left)
        start = after + _BEHIND if after and page.common(after) == after else after
        while True:
            lines, last = await self.timelines(permit, prefix, start, versions)
            for line in lines:
                if line.has_gap:
                    self.warn(UNKEPT)
                if (line.then is not None or line.is_cut) and not page.add(line.name.key, line):
                    return page.next[0] if page.next else None
            if last is None:
                return None
            if last < page.behind:  # the rest of this folder need not be read
                last = page.prefixes[-1]
                start, versions = last + _BEHIND, FEW
            else:
                start, versions = last, min(4 * versions, MAX_LIMIT)
                if page.common(last) == last:  # as `after`, this key would stand for its whole folder
                    continue
            if self.is_late:
                return page.end_at((last, ""))[0]
