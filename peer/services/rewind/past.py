"""Reads how objects were at an earlier time (PAST-1), with the rights of the request's sender."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple, Protocol

from atoll.errors import AtollError, Conflict, Denied, Invalid, NotFound, invalid_argument
from peer.base.times import SECOND_US, iso_time
from peer.identity.access.actions import Action
from peer.identity.access.facts import Facts, Params
from peer.identity.access.gate import Gate, Permit, separate_permits
from peer.identity.accounts.principal import Principal
from peer.objects.heads import NEVER, NULL, Bucket, Destination, Head
from peer.objects.lifecycle import rules as lifecycle
from peer.objects.pages import MAX_LIMIT, PageBuilder
from peer.objects.versions.listing import VersionLister, VersionsPage
from peer.objects.versions.past import Located, Name, Stop, Timeline, doubts
from peer.replication.replica import Replica

PAGE_S: Final = 3.0
"""After this time a request starts on no further key."""
SKEW_S: Final = 2
"""How far a time may be ahead of this peer's clock."""
CONCURRENCY: Final = 32
MAX_PAGES: Final = 50
"""Limits the pages that are read of one key's versions."""
MAX_RENAMES: Final = 32
"""Limits the renames through which a version is followed."""
SMALL_PAGE: Final = 32
"""The size of the first page of versions, where a few will probably suffice."""
_SKIP_PREFIX: Final = b"\xff"  # no key contains it


class Earlier(NamedTuple):
    """A page of a listing as of a time. Each object has the key and the modification time that it had then."""

    objects: list[tuple[bytes, int, Located]]
    prefixes: list[bytes]
    missing: list[tuple[bytes, AtollError]]
    next: bytes | None


class Request(Facts, Protocol):
    """The client's request, with whose rights the past is read and restored."""

    principal: Principal

    def need(
        self, action: Action, bucket: str = "", key: bytes = b"", version: str | None = None, params: Params = ...
    ) -> Awaitable[Permit]: ...  # fmt: skip


def past_unknown(why: str) -> Conflict:
    return Conflict(why, code="PastUnknown")


class Past:
    """The objects at one time, for one request."""

    def __init__(self, call: Request, gate: Gate, replica: Replica, at_us: int, time: str) -> None:
        """`time` is `at_us` as the client wrote it."""
        self.call = call
        self._gate = gate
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
        if sentence and sentence not in self.warnings:
            self.warnings.append(sentence)

    async def open(self, bucket: str, params: Params) -> tuple[Permit, Bucket]:
        """Authorize listing the versions of a range, and collect warnings about why they may be incomplete."""
        permit = await self.call.need(Action.ListBucketVersions, bucket, params=params)
        known = await permit.objects.buckets.find(bucket)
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
        """Read the next `versions` versions. Return their keys' timelines, and the next `after`, or None at the end."""
        bucket = permit.ask.bucket
        page = await permit.objects.versions(bucket, prefix=prefix, after_key=after, limit=versions)
        lines: list[Timeline] = []
        for entry in page.entries:
            if not lines or lines[-1].name.key != entry.key:
                lines.append(Timeline(Name(bucket, entry.key), self.at_us))
            lines[-1].add(entry.head)
        if page.next is None:
            return lines, None
        key, version = page.next
        if version:  # the page may have ended within this key
            lines = [line for line in lines if line.name.key != key]
            lines.append(await self._timeline(permit, Name(bucket, key)))
        return lines, key

    async def timeline(self, name: Name) -> Timeline:
        """Read the timeline of any name. Raises Denied, or NotFound if its bucket is gone."""
        return await self._timeline(await self._list_permit(name), name)

    async def _timeline(self, permit: Permit, name: Name) -> Timeline:
        line, after = Timeline(name, self.at_us), ""
        for _ in range(MAX_PAGES):
            page = await self._versions(permit, name, after)
            for entry in page.entries:
                line.add(entry.head)
            if page.next is None or line.is_known:
                return line
            after = page.next[1]
        line.is_cut = True
        return line

    async def may_read(self, name: Name, head: Head) -> bool:
        call = self.call
        with separate_permits():
            ask = self._gate.offer(
                call.principal, Action.GetObject, *name, head.version, call, Params(head=head)
            )
            return await ask is not None

    def _list_permit(self, name: Name) -> Awaitable[Permit]:
        return self.call.need(Action.ListBucketVersions, name.bucket, params=Params(prefix=name.key))

    def _versions(self, permit: Permit, name: Name, after: str) -> Awaitable[VersionsPage]:
        def page(known: Bucket) -> Awaitable[VersionsPage]:
            lister = VersionLister(
                self._replica, known, permit.objects.current, prefix=name.key, delimiter=b"",
                limit=MAX_LIMIT if after else SMALL_PAGE,
            )  # fmt: skip
            return lister.of_key(name.key, after)

        return permit.objects.in_bucket(name.bucket, page)

    # --- through renames

    async def state(self, line: Timeline) -> Located | None:
        """The version that a key had at the time; None if it was absent."""
        if line.is_cut:
            raise Invalid("it has got too many versions since then to look through", code="TooManyVersions")
        self.warn(line.doubt)
        if line.is_lost:
            raise past_unknown(
                "its versions of that time were removed for good, so it is not known what it was"
            )
        if isinstance(line.then, Destination):
            return await self.follow(line.name, line.then)
        return None if line.then is None else Located(line.name, line.then)

    async def follow(self, name: Name, moved_to: Destination) -> Located:
        """Find the version that was renamed from `name`. Errors do not reveal its new name."""
        stop = Stop(name, moved_to.left)
        if stop not in self._followed:
            self._followed[stop] = await self._follow(name, moved_to)
        return self._followed[stop]

    async def _follow(self, name: Name, moved_to: Destination) -> Located:
        try:
            for _ in range(MAX_RENAMES):
                origin, name = Stop(name, moved_to.left), Name(moved_to.bucket, moved_to.key)
                head = await self._find_version(name, moved_to.version)
                if head is None:
                    break
                if head.destination is not None:
                    moved_to = head.destination
                elif moved_to.version != NULL or origin in Located(name, head).stops():
                    return Located(name, head)
                else:
                    break
            else:
                raise Invalid(f"it was renamed more than {MAX_RENAMES} times since", code="TooManyVersions")
        except Denied:
            raise Denied("it was renamed to a name whose versions you may not list") from None
        except NotFound:  # the bucket is gone
            pass
        raise NotFound("it was renamed, and then removed for good", code="NoSuchVersion")

    async def _find_version(self, name: Name, version: str) -> Head | None:
        """Find a version, or the marker that its rename left behind."""
        permit, after = await self._list_permit(name), ""
        for _ in range(MAX_PAGES):
            page = await self._versions(permit, name, after)
            for entry in page.entries:
                moved_to = entry.head.destination
                if (entry.head.version if moved_to is None else moved_to.left) == version:
                    return entry.head if moved_to or not entry.head.is_marker else None
            if page.next is None:
                return None
            after = page.next[1]
        raise Invalid("its new name has got too many versions to look through", code="TooManyVersions")

    async def each[T](self, items: Sequence[T], work: Callable[[T], Awaitable[None]]) -> int:
        """Run `work` concurrently on the items, in order, until the request runs out of time. Return how many were done."""
        started = 0

        async def worker() -> None:
            nonlocal started
            while started < len(items) and not (started >= CONCURRENCY and self.is_late):
                started += 1
                with separate_permits():
                    await work(items[started - 1])

        async with asyncio.TaskGroup() as group:
            for _ in range(min(CONCURRENCY, len(items))):
                group.create_task(worker())
        return started

    # --- listing

    async def listing(
        self, bucket: str, prefix: bytes, delimiter: bytes, after: bytes, limit: int
    ) -> Earlier:
        """A page of the objects as they were. It may be empty although more follow."""
        permit, _ = await self.open(bucket, Params(prefix=prefix, delimiter=delimiter, limit=limit))
        page: PageBuilder[Timeline] = PageBuilder(self._env, prefix, delimiter, limit)
        next_after = await self._fill(page, permit, prefix, after) if limit else None
        states: dict[bytes, Located | AtollError | None] = {}

        async def resolve(line: Timeline) -> None:
            try:
                states[line.name.key] = await self.state(line)
            except AtollError as error:
                states[line.name.key] = error

        lines, prefixes = page.entries, page.prefixes
        if (done := await self.each(lines, resolve)) < len(lines):
            lines, next_after = lines[:done], lines[done - 1].name.key
            prefixes = [folder for folder in prefixes if folder < next_after]
        result = Earlier([], prefixes, [], next_after)
        for line in lines:
            key, then = line.name.key, line.then
            if isinstance(state := states[key], Invalid):
                result.missing.append((key, state))
            elif isinstance(state, AtollError):
                raise state
            elif state is not None:
                stored_us = then.left_us if isinstance(then, Destination) else state.head.modified_us
                result.objects.append((key, stored_us, state))
        if result.missing:
            self.warn("Some objects of that time cannot be found or read, and are not listed.")
        return result

    async def _fill(
        self, page: PageBuilder[Timeline], permit: Permit, prefix: bytes, after: bytes
    ) -> bytes | None:
        """Add the keys that had an object. Return the `after` of the next page."""
        versions = max(SMALL_PAGE, 2 * page.left)
        start = after + _SKIP_PREFIX if after and page.common(after) == after else after
        while True:
            lines, last = await self.timelines(permit, prefix, start, versions)
            for line in lines:
                self.warn(line.doubt)
                may_have_existed = line.then is not None or line.is_cut or line.is_lost
                if may_have_existed and not page.add(line.name.key, line):
                    return page.next[0] if page.next else None
            if last is None:
                return None
            if last < page.behind:  # the rest of this folder need not be read
                last = page.prefixes[-1]
                start, versions = last + _SKIP_PREFIX, SMALL_PAGE
            else:
                start, versions = last, min(4 * versions, MAX_LIMIT)
                if page.common(last) == last:  # as `after`, this key would stand for its whole folder
                    continue
            if self.is_late:
                return page.end_at((last, ""))[0]
