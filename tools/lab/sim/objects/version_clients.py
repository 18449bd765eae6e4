"""Clients of a bucket that keeps versions, in a run of whole peers.

They put, delete, read, tag, remove and restore versions of a few keys, and switch the bucket's versioning. Judged: each
key's history is linearizable (`versioned`), what is read is what was written, and every remaining version can be read
completely.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import product
from typing import Any

from atoll.errors import AtollError
from peer.objects.conditions import Conditions
from peer.objects.copies import Moved
from peer.objects.heads import ENABLED, NULL, SUSPENDED, Head, version_at
from peer.objects.store import DeleteMarker
from peer.objects.versions.listing import Listed
from peer.replication.garbage.attempts import place_of
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.judges import linear
from tools.lab.sim.judges.versioned import (
    NEVER,
    Act,
    Expire,
    Op,
    Read,
    ReadAll,
    Refused,
    Remove,
    Retag,
    State,
    Verdict,
    Version,
    Write,
    check,
    found_by,
)
from tools.lab.sim.objects.clients import ObjectRun
from tools.lab.sim.objects.uploads import SimUploads
from tools.lab.sim.objects.whole_peer import ISSUED, Store


@dataclass
class _Answer[T]:
    """The result of a request: an outcome of `linear`, and the result or the error."""

    client: str
    key: str
    start_s: float
    outcome: str = linear.UNKNOWN
    result: T | None = None
    error: AtollError | None = None
    issued: list[bytes] = field(default_factory=list)
    """The attempts that the peer issued for the request."""


VERSIONED = "versions"
"""The bucket's name."""
MIX = {
    "put": 15, "put_in_parts": 4, "create": 6, "delete": 12, "read": 15, "read_version": 13, "remove": 18, "retag": 8,
    "copy": 5, "move": 4, "list_all": 5, "switch": 1,
}  # fmt: skip
MARKER = Version("", marker=True)
MANY = 8
"""If clients know more versions of a key than this, they remove old ones rather than new ones."""


@dataclass(frozen=True)
class _Listing:
    """The versions of a key as a client has listed them, and those that the listing marked as the latest."""

    client: str
    start_s: float
    end_s: float
    versions: State
    latest: State

    def wrong(self) -> str:
        """What is wrong with the listing by itself, whatever else happened; "" if nothing."""
        ids = [version.id for version in self.versions]
        if ids != sorted(set(ids), reverse=True):
            return f"not each version once, newest first: {self.versions}"
        if self.latest != self.versions[:1]:
            return f"the first version is the latest one, not {self.latest}: {self.versions}"
        return ""


class VersionClients:
    """The clients' operations on the versions of a run's bucket, and their answers."""

    def __init__(self, world: ObjectRun, keys: int, *, switched: bool) -> None:
        """`keys`: how many keys the clients use. `switched`: whether the bucket's versioning changes during the run."""
        self._world = world
        self._rng = world.stream("versions")
        self._keys = [f"v{number}" for number in range(keys)]
        self.known: dict[str, list[str]] = {key: [] for key in self._keys}
        """Version ids that clients have seen and not removed, the oldest first."""
        self._history: dict[str, list[Op]] = {key: [] for key in self._keys}
        self._listings: dict[str, list[_Listing]] = {key: [] for key in self._keys}
        self._guessed: set[str] = set()
        """Ids of versions that may be null versions. Only other operations that saw them can tell."""
        self._unanswered: list[tuple[_Answer[Any], list[Write], str]] = []
        self._switched = switched
        self.uploads = SimUploads(VERSIONED, world.cluster, world.stores, self._rng, world.named)

    async def create_bucket(self, peer: SimPeer) -> None:
        """Create the bucket, retrying until that succeeds. Versioning is enabled now, unless the run switches it."""

        async def create(store: Store) -> None:
            """Create the bucket, and enable versioning unless the run switches it."""
            await store.objects.buckets.create(VERSIONED, shards=2)
            if not self._switched:
                await store.objects.buckets.set_versioning(VERSIONED, ENABLED)

        while (await self._world.ask("first", peer, VERSIONED, create))[0] != linear.OK:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.1)

    async def operate(self, client: str, peer: SimPeer, key: str = "") -> None:
        """Run one random operation through `peer`. An upload in parts uses random peers instead."""
        kind = self._rng.choices(list(MIX), list(MIX.values()))[0]
        await getattr(self, kind)(client, peer, key or self._rng.choice(self._keys))

    # --- operations

    async def _ask[T](
        self, client: str, peer: SimPeer, key: str, work: Callable[[Store], Awaitable[T]]
    ) -> _Answer[T]:
        """Run a request on a peer. An AtollError is returned in the answer, not raised. The answer also includes the
        start time, and the attempts that the peer issued for it."""
        answer = _Answer[T](client, key, self._world.loop.time())

        async def noted(store: Store) -> T:
            """Run `work`, and collect its attempts in `answer.issued`."""
            ISSUED.set(answer.issued)
            return await work(store)

        answer.outcome, answer.result, answer.error = await self._world.ask(client, peer, key, noted)
        return answer

    def _record(self, answer: _Answer[Any], act: Act, key: str = "") -> None:
        """Add an operation to the history of `key`, by default the answer's key. A failed one is only noted in the
        story. If its outcome is unknown, it may take effect at any later time."""
        key = key or answer.key
        if answer.outcome == linear.FAILED:
            self._world.story.note(answer.client, f"{key} {act} failed: {answer.error}")
            return
        end_s = NEVER if answer.outcome == linear.UNKNOWN else self._world.loop.time()
        op = Op(act, answer.start_s, end_s, answer.client)
        self._history[key].append(op)
        if isinstance(act, Remove) or (isinstance(act, Write) and act.version.null):
            self._world.version_changes.append((key, end_s))
        self._world.story.bytes(f"{key}{act}".encode())
        self._world.story.note(answer.client, f"{key} {op}")

    def _perhaps(self, answer: _Answer[Any], writes: list[Write], key: str = "") -> None:
        """If the outcome is unknown, the operation may have made `writes`, under any attempt that it issued. Both lists can
        still grow, because the peer works on after the client has given up. `key` is as for `_record`."""
        if answer.outcome == linear.UNKNOWN:
            self._unanswered.append((answer, writes, key))

    def _record_unanswered(self) -> None:
        for answer, writes, key in self._unanswered:
            for write, attempt in product(writes, answer.issued):
                version = write.version._replace(id=version_at(place_of(attempt)))
                self._guessed.add(version.id)
                self._record(answer, write._replace(version=version), key)
        self._unanswered.clear()

    def _name(self, key: str) -> str:
        """A random version id to ask for: that of the null version, or a known one, in most cases one of the latest
        four."""
        known = self.known[key]
        return self._rng.choice([NULL, *(known if self._rng.random() < 0.2 else known[-4:])])

    async def put(
        self, client: str, peer: SimPeer, key: str, *, create: bool = False, chunks: int | None = None
    ) -> None:
        """Put a new value; with `create` only if there is no object. `chunks`: the number of shared chunks."""
        value = self._world.new_value(chunks)
        conditions = Conditions(if_none_match=frozenset("*")) if create else None
        body = self._world.body(value)
        answer = await self._ask(
            client, peer, key, lambda store: store.objects.put(
                VERSIONED, key.encode(), body, size=None, content_type=value, conditions=conditions
            ),
        )  # fmt: skip
        if answer.outcome == linear.MISMATCH:
            self._record(answer, Refused())
        elif answer.result is not None:
            self._record(answer, Write(self._seen(key, answer.result), create))
        else:
            self._perhaps(answer, [Write(Version("", value), create)])

    async def put_in_parts(self, client: str, peer: SimPeer, key: str) -> None:
        """Upload an object in parts, through random peers. `peer` is not used."""
        value = self._world.new_value()
        answer = _Answer[Head](client, key, self._world.loop.time())
        put = partial(self.uploads.put, key.encode(), self._world.values[value], value, None, answer.issued)
        answer.outcome, answer.result, answer.error = await self._world.outcome(
            client, "several peers", key, put
        )
        if answer.result is not None and not answer.result.upload:
            # The answer says that one of the attempts has made a version, and that this is gone.
            self._perhaps(replace(answer, outcome=linear.UNKNOWN), [Write(Version("", value))])
            afterwards = replace(answer, start_s=self._world.loop.time())
            for attempt in answer.issued:
                self._record(afterwards, Read(version_at(place_of(attempt)), None))
        elif answer.result is not None:
            # A repeated completion returns the object with tags that other clients have set since.
            self._record(answer, Write(self._seen(key, answer.result)._replace(tags=_text_of(None))))
        else:
            self._perhaps(answer, [Write(Version("", value))])

    async def create(self, client: str, peer: SimPeer, key: str) -> None:
        """Put a new value, only if there is no object."""
        await self.put(client, peer, key, create=True)

    async def copy(self, client: str, peer: SimPeer, key: str) -> None:
        """Copy the current or a random version of `key` to a random key, which may be the same one."""
        name = self._name(key) if self._rng.random() < 0.7 else None
        target, source = self._rng.choice(self._keys), list[Write]()

        async def copy(store: Store) -> Head:
            """Find the version, note it in `source`, and copy it to `target`."""
            found = await store.objects.find(VERSIONED, key.encode(), version=name)
            source.append(Write(judged(found.head)))
            return await store.objects.copies.copy(found, VERSIONED, target.encode())

        answer = await self._ask(client, peer, target, copy)
        if answer.result is not None:
            self._record(answer, Write(self._seen(target, answer.result)))
        else:
            self._perhaps(answer, source)

    async def move(self, client: str, peer: SimPeer, key: str) -> None:
        """Move the current object to another key. The source stays if it has changed meanwhile. Otherwise a delete
        marker remains, unless the bucket never kept versions. The outcome, also a failure, is recorded in the history."""
        target, source = self._rng.choice([other for other in self._keys if other != key]), list[Write]()

        async def move(store: Store) -> Moved:
            """Find the current object, note it in `source`, and move it to `target`."""
            found = await store.objects.find(VERSIONED, key.encode())
            source.append(Write(judged(found.head)))
            return await store.objects.copies.move(found, VERSIONED, target.encode())

        answer = await self._ask(client, peer, target, move)
        if answer.result is None:
            self._perhaps(answer, [Write(MARKER)], key)
            if answer.outcome == linear.FAILED:  # the copy may exist: perhaps only the deletion failed
                answer.outcome = linear.UNKNOWN
            self._perhaps(answer, source)
            return
        head, last = answer.result.head, answer.issued[-1]
        self._record(answer, Write(self._seen(target, head)))
        if answer.result.removed and last == head.attempt:
            self._record(answer, Remove(NULL), key)  # the bucket never kept versions
        elif answer.result.removed:
            marker = MARKER._replace(id=version_at(place_of(last)), null=head.is_null)
            self._guessed.add(marker.id)
            self._record(answer, Write(marker), key)

    async def delete(self, client: str, peer: SimPeer, key: str) -> None:
        """Delete the object. A delete marker becomes the current version, unless the bucket never kept versions."""
        answer = await self._ask(
            client, peer, key, lambda store: store.objects.delete(VERSIONED, key.encode())
        )
        name = None if answer.result is None else answer.result.version
        if name is not None:
            self._meet(key, name)
            marker = MARKER._replace(id=version_at(place_of(answer.issued[-1])), null=name == NULL)
            self._record(answer, Write(marker))
        elif answer.result is not None or not answer.issued:
            self._record(answer, Remove(NULL))  # the bucket never kept versions
        self._perhaps(answer, [Write(MARKER)])

    async def remove(self, client: str, peer: SimPeer, key: str, name: str = "") -> None:
        """Remove the version `name` for good. Without a name: the oldest known one if more than MANY are known,
        otherwise a random one."""
        known = self.known[key]
        name = name or (known[0] if len(known) > MANY else self._name(key))
        answer = await self._ask(
            client, peer, key, lambda store: store.objects.delete(VERSIONED, key.encode(), version=name)
        )
        self._record(answer, Remove(name))
        if answer.outcome == linear.OK and name in self.known[key] and self._rng.random() < 0.7:
            self.known[key].remove(name)

    async def retag(self, client: str, peer: SimPeer, key: str) -> None:
        """Replace the tags of the current version or of a random one."""
        name = self._name(key) if self._rng.random() < 0.5 else None
        tags = {"number": str(self._rng.randrange(1000))}
        answer = await self._ask(
            client, peer, key, lambda store: store.objects.retag(VERSIONED, key.encode(), tags, name)
        )
        found = None if answer.outcome == linear.UNKNOWN else answer.outcome == linear.OK
        self._record(answer, Retag(name, _text_of(tags), found))

    async def read(self, client: str, peer: SimPeer, key: str, name: str | None = None) -> None:
        """Read a version completely; without a name the current one."""

        async def read(store: Store) -> Head:
            """Find the version, check its bytes (`read_whole`), and return its head."""
            found = await store.objects.find(VERSIONED, key.encode(), version=name)
            await self._world.read_whole(store, found)
            return found.head

        answer = await self._ask(client, peer, key, read)
        head = answer.result
        if isinstance(answer.error, DeleteMarker) and name is not None:
            head = answer.error.head
        self._record(answer, Read(name, head and self._seen(key, head)))

    async def read_version(self, client: str, peer: SimPeer, key: str) -> None:
        """Read a random version of the key."""
        await self.read(client, peer, key, self._name(key))

    async def list_all(self, client: str, peer: SimPeer, key: str) -> None:
        """List the versions of one key, page by page. If that succeeds, keep the listing for `judge`."""
        limit = self._rng.choice((2, 5, 1000))

        async def read(store: Store) -> list[Listed]:
            """Fetch all pages with `key` as the prefix, and return the entries of exactly this key."""
            page = await store.objects.versions(VERSIONED, prefix=key.encode(), limit=limit)
            found = page.entries
            while page.next is not None:
                after_key, after_version = page.next
                page = await store.objects.versions(
                    VERSIONED,
                    prefix=key.encode(),
                    after_key=after_key,
                    after_version=after_version,
                    limit=limit,
                )
                found += page.entries
            return [one for one in found if one.key == key.encode()]

        answer = await self._ask(client, peer, key, read)
        if answer.result is not None:
            versions = tuple(self._seen(key, one.head) for one in answer.result)
            latest = tuple(judged(one.head) for one in answer.result if one.latest)
            now_s = self._world.loop.time()
            self._listings[key].append(_Listing(client, answer.start_s, now_s, versions, latest))
            self._world.story.note(client, f"{key} [{answer.start_s:g} {now_s:g}] lists {versions}")

    async def switch(self, client: str, peer: SimPeer, key: str) -> None:
        """Switch the bucket's versioning on, or suspend it. Does nothing unless the run is `switched`."""
        if self._switched:
            versioning = self._rng.choice((ENABLED, ENABLED, SUSPENDED))
            await self._ask(
                client, peer, key, lambda store: store.objects.buckets.set_versioning(VERSIONED, versioning)
            )

    def _seen(self, key: str, head: Head) -> Version:
        """Add the head's version id to `known` (`_meet`), and return the head as a `versioned.Version`."""
        self._meet(key, head.version)
        return judged(head)

    def _meet(self, key: str, name: str) -> None:
        """Add a version id to `known`, so that later operations can use it. The null version is not added."""
        if name != NULL and name not in self.known[key]:
            self.known[key].append(name)

    # --- the judgement

    async def read_all(self, standing: dict[str, list[Head]]) -> None:
        """Record `standing` in the histories as the final state, then read each version and each key's current object
        through a random peer. `standing`: the versions of each key that the disks hold, oldest first."""
        now_s = self._world.loop.time()  # versions may expire during the reads
        for key in self._keys:
            versions = standing.get(key, [])
            found = tuple(judged(head) for head in versions)
            self._history[key].append(Op(ReadAll(found), now_s, now_s, "disks"))
            for head in versions:
                peer = self._rng.choice(self._world.cluster.staying())
                await self.read("final", peer, key, head.version)
            await self.read("final", self._rng.choice(self._world.cluster.staying()), key)

    def judge(self) -> list[str]:
        """Check all histories and listings. Returns what is wrong."""
        problems = []
        for key, listings in self._listings.items():
            problems += [f"P4 broken at {key}: {wrong}" for one in listings if (wrong := one.wrong())]
            try:
                verdict = self.check(self.history(key))
            except linear.Undecided as error:
                problems.append(f"undecided: {key}: {error}")
                continue
            if not verdict.ok:
                problems.append(f"P3 broken at {key}: {verdict.explain()}")
        return problems

    def history(self, key: str) -> list[Op]:
        """All operations on a key: those of clients and of lifecycle rules, and listings as reads."""
        self._record_unanswered()
        history = self._history[key] + [op for expired, op in self._world.expiry.removals if expired == key]
        return [*history, *_answers(history, self._listings[key])]

    def check(self, history: list[Op]) -> Verdict:
        """Whether a key's history is linearizable. Raises Undecided."""
        return check(self._resolved(history))

    def _resolved(self, history: list[Op]) -> Iterator[Op]:
        """The history, with the `null` flag decided for writes whose client could not know it (`_guessed`).

        If a read saw the version, the flag is the one that it saw. An unanswered write that no read saw, and no lifecycle
        rule removed, is dropped if versioning is never switched. Otherwise it counts as a null version: only that kind can
        vanish without a removal by its id.
        """
        seen = {version.id: version for op in history for version in found_by(op.act)}
        expired = {op.act.name for op in history if isinstance(op.act, Expire)}
        for op in history:
            if isinstance(op.act, Write) and op.act.version.id in self._guessed:
                version = op.act.version
                if version.id in seen:
                    version = version._replace(null=seen[version.id].null)
                elif op.end == NEVER and version.id not in expired:
                    if not self._switched:
                        continue
                    version = version._replace(null=True)
                op = replace(op, act=op.act._replace(version=version))
            yield op


def _answers(history: list[Op], listings: list[_Listing]) -> Iterator[Op]:
    """The listings as reads: each listing becomes a read of the current version, and a read of each version that it
    shows or that may have existed at that time."""
    written = {op.act.version.id: op.start for op in history if isinstance(op.act, Write)}
    removed = {op.act.name: op.end for op in reversed(history) if isinstance(op.act, Remove)}
    for listing in listings:
        found = {version.id: version for version in listing.versions}
        maybe = (
            name
            for name, start_s in written.items()
            if start_s < listing.end_s and removed.get(name, NEVER) > listing.start_s
        )
        current = next((version for version in listing.latest if not version.marker), None)
        for read in (
            Read(None, current),
            *(Read(name, found.get(name)) for name in sorted({*found, *maybe})),
        ):
            yield Op(read, listing.start_s, listing.end_s, listing.client)


def judged(head: Head) -> Version:
    """The head as a `versioned.Version`. Its id comes from its place, also for a null version."""
    content = "" if head.is_marker else head.content_type
    return Version(version_at(head.place), content, _text_of(head.tags), head.is_marker, head.is_null)


def _text_of(tags: Mapping[str, str] | None) -> str:
    """The tags as "name=value", sorted and joined by spaces; "" if there are none."""
    return " ".join(f"{name}={value}" for name, value in sorted((tags or {}).items()))
