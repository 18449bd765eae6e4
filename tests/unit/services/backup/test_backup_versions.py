"""Versions out of a bucket and back in, on virtual time, while garbage is collected."""

import asyncio
import base64
import contextlib
import random
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

import msgpack
import pytest
from blake3 import blake3

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from atoll.errors import AtollError, Invalid, Lost, NotFound, Unavailable
from peer.base.times import DAY_US
from peer.objects import callers
from peer.objects.encryption.customer import CustomerKey
from peer.objects.encryption.masters import Masters
from peer.objects.events import events_space
from peer.objects.fields import PART_LISTS
from peer.objects.heads import CHUNKS, ENABLED, NEVER, NULL, SUSPENDED, Bucket, Head, place_in, version_at
from peer.objects.layout import named_in
from peer.objects.multipart.completion import RequestedPart
from peer.objects.notifications import RULES, Rule, stored
from peer.objects.references import NAMING
from peer.objects.store import Objects
from peer.objects.upload import Sealed
from peer.objects.versions.from_backup import Content, Result, _RestoreHistory
from peer.objects.versions.history import History, Row
from peer.objects.versions.locks import COMPLIANCE, GOVERNANCE, UNLOCKED, Lock
from peer.replication.chunks.rows import split_names
from peer.replication.garbage.attempts import OVER
from peer.replication.messages import ACCEPT, DROP, NO_GATE
from peer.services.backup.copier import Copier
from peer.services.backup.items import Item, VersionChanged
from peer.services.backup.objects import BucketArea, key_of_row
from peer.services.backup.target.ciphers import PLAIN
from peer.services.backup.version_states import LAST_US, parse_state, state_of
from peer.services.bucketsettings import table
from tests.support.backup.copier_world import SALT, restored
from tests.support.backup.windows import tiny_windows
from tests.support.bare_parts import bare_objects
from tests.support.effort import few, only
from tests.support.objects.encrypted import SECRET, Encrypted
from tests.support.objects.told import ALL
from tests.support.objects.world import Body, configure, whole
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.collected import PASS_S, collected
from tests.support.replication.purging import purging
from tests.support.replication.world import POWER, SimPeers, rot
from tests.support.waiting import until
from tools.lab.sim.backup.target import MemoryStore

KEY = b"a/key"
CHUNKED = 1000  # times a word, more than lies beside a head


def large(word: str) -> bytes:
    return word.encode().ljust(30) * CHUNKED


class Copy(NamedTuple):
    """A version as a backup holds it."""

    key: bytes
    version: str
    null: bool
    state: dict[str, Any]
    content: bytes | None


class GcPeers(Encrypted):
    """Three peers that collect garbage, and a bucket."""

    def __init__(self, world: SimPeers, stores: tuple[Store, ...]) -> None:
        self.collectors = collected(*stores, naming=NAMING)
        super().__init__(world, stores)

    def gateway(self, number: int, *masters: bytes) -> Objects:
        one, garbage = self.stores[number], self.collectors[number].garbage
        return bare_objects(one.peer.replica, one.chunks, one.pool, garbage=garbage, masters=Masters(masters))

    def area(self, bucket: str = "bucket") -> BucketArea:
        return BucketArea(self.c._replica, self.c, bucket)

    async def store(self, content: bytes, key: bytes = KEY, **more: Any) -> Head:
        return await self.a.put("bucket", key, Body(content), size=len(content), content_type="x/y", **more)

    async def backup(self, bucket: str = "bucket") -> list[Copy]:
        """Oldest first. A scan and the reads of its keys must agree."""
        area = self.area(bucket)
        scanned = [(key, item) async for key, item in area.scan()]
        read = [(key, item) for key in dict(scanned) for item in await area.read(key)]
        assert sorted(map(_facts, scanned)) == list(map(_facts, read))
        return [Copy(key, one.version, one.null, one.state, await _bytes_of(one)) for key, one in read]

    async def restore_one(
        self, one: Copy, *, current: bool = False, by: Objects | None = None, bucket: str = "bucket",
        sends: bool = True, dry: bool = False, only_mend: bool = False,
    ) -> Result:  # fmt: skip
        size = None if one.content is None else len(one.content)
        saved = parse_state(
            one.version, one.null, size, one.state, self.b.chunk_bytes, elsewhere=bucket != "bucket"
        )
        content = (
            Content(Body(one.content), blake3(one.content).hexdigest()) if one.content and sends else None
        )
        return await (by or self.b).restoring.put(
            bucket, one.key, saved, content, current=current, dry=dry, only_mend=only_mend
        )

    async def restore(self, copies: list[Copy], order: list[Copy] | None = None, **more: Any) -> list[Result]:
        newest = {one.key: one for one in copies}
        return [
            await self.restore_one(one, current=one is newest[one.key], **more) for one in order or copies
        ]

    async def purge(self) -> None:
        for one in (await self.a.versions("bucket")).entries:
            await self.a.delete("bucket", one.key, version=one.head.version, bypass=True)

    async def contents(self) -> list[bytes | None]:
        return [one.content for one in await self.backup()]

    async def current(self, key: bytes = KEY) -> bytes | None:
        with contextlib.suppress(NotFound):
            return b"".join([piece async for piece in whole(self.c, await self.c.find("bucket", key))])
        return None

    async def is_tidy(self) -> None:
        """After garbage collection, the disks hold the references that the versions need, and no others."""
        await asyncio.sleep(4 * PASS_S)
        heads = [one.head for one in (await self.a.versions("bucket")).entries]
        needed = {
            name + head.holder for head in heads for names, _ in named_in(head) for name in split_names(names)
        }
        await until(
            lambda: all({row[2:] for row in one.peer.disk.tables["refs"]} >= needed for one in self.stores)
        )
        keys = {row[2:] for row in self.stores[0].peer.disk.tables["refs"] if row[2:] in self.lasting}
        await until(
            lambda: all(
                {row[2:] for row in one.peer.disk.tables["refs"]} == needed | keys for one in self.stores
            ),
            300,
        )

    lasting: set[bytes]
    """The references of buckets' keys."""


def _facts(pair: tuple[bytes, Item]) -> tuple[Any, ...]:
    key, item = pair
    return key, item.version, item.null, item.modified_us, item.size, item.state


async def _bytes_of(item: Item) -> bytes | None:
    return None if item.content is None else b"".join([block async for block in item.content()])


def simulate(
    scenario: Callable[[GcPeers], Awaitable[None]], versioning: int = ENABLED, *, encrypted: bool = False
) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        it = GcPeers(world, stores)
        if encrypted:
            await it.a.keys.set_policy(True)
        await it.a.buckets.create("bucket", 2)
        if versioning != NEVER:
            await it.a.buckets.set_versioning("bucket", versioning)
        it.lasting = {row[2:] for one in stores for row in one.peer.disk.tables["refs"]}
        await scenario(it)

    simulate_stores(run)


async def fill(it: GcPeers) -> None:
    """Versions of every kind, in a bucket that had none so far."""
    await it.store(large("null beneath"), b"beneath")
    await it.a.buckets.set_versioning("bucket", ENABLED)
    await it.store(b"", b"beneath")
    await it.store(SECRET * CHUNKED, b"between", tags={"a": "é"}, metadata={"m": "1"}, acl="public-read")
    await it.store(b"gone", b"deleted")
    await it.a.buckets.set_versioning("bucket", SUSPENDED)
    await it.store(SECRET, b"between")
    await it.a.delete("bucket", b"deleted", batch="label")
    await it.a.buckets.set_versioning("bucket", ENABLED)
    token = callers.CALLER.set(callers.Caller(user=b"someuser"))
    await it.store(
        b"top", b"between", seal=lambda: Sealed("b28354b543375bfa94dabaeda722927f", {"crc32": "AAAAAA=="})
    )
    callers.CALLER.reset(token)
    await it.store(large("renamed"), b"from\0%")
    await it.a.renames.rename(await it.a.find("bucket", b"from\0%"), "bucket", b"to")
    await it.a.rewinding.hide("bucket", b"beneath", None, "rewind", ("other", b"k"))  # type: ignore[arg-type]
    upload = await it.a.multipart.begin(
        "bucket", b"parts", content_type="", more={"x-atoll-cut": "a", "new": b"\1"}
    )
    part = await it.a.multipart.put_part("bucket", b"parts", upload, 7, Body(b"tiny"), size=4)
    await it.a.multipart.complete("bucket", b"parts", upload, [RequestedPart(7, part.etag)])


@pytest.mark.parametrize(("seed", "encrypted"), only([(1, True)], [(n, n % 2) for n in (0, *range(2, 12))]))
def test_all_comes_back_as_it_was_in_any_order_and_once(seed: int, encrypted: bool) -> None:
    """Goal: also when garbage collection knows the old attempts as dead (RESTORE-3); and it is collected when removed."""

    async def scenario(it: GcPeers) -> None:
        await fill(it)
        before = await it.backup()
        fields = {name for one in before for name in one.state}
        assert fields >= {
            "origin",
            "went",
            "paired",
            "batch",
            "parts",
            "sums",
            "user",
            "acl",
            "tags",
            "metadata",
        }
        await it.purge()
        await it.is_tidy()
        assert await it.backup() == []
        asked = await it.restore(before, dry=True)
        assert [(one.is_due, one.wants_content) for one in asked] == [
            (True, bool(one.content)) for one in before
        ]
        assert await it.backup() == []
        order = random.Random(seed).sample(before, len(before)) if seed else before
        assert all(one == Result(wrote=True) for one in await it.restore(before, order))
        await it.is_tidy()
        assert await it.backup() == before
        assert [await it.current(key) for key in (b"between", b"deleted", b"parts")] == [
            b"top",
            None,
            b"tiny",
        ]
        assert all(one == Result() for one in await it.restore(before, sends=False))
        assert bool(it.on_disks(SECRET)) != encrypted
        for key in {one.key for one in before}:
            await it.store(large("later"), key)
        await it.is_tidy()
        after = await it.backup()
        assert [one for one in after if one.content != large("later")] == before
        assert {one.content for one in {one.key: one for one in after}.values()} == {large("later")}
        await it.purge()
        await it.is_tidy()

    simulate(scenario, NEVER, encrypted=encrypted)


def test_the_late_collection_of_a_removed_version_leaves_the_restored_one() -> None:
    """Goal: RESTORE-3."""

    async def scenario(it: GcPeers) -> None:
        await it.store(large("x"))
        before = await it.backup()
        with it.world.late(2.0, DROP):
            await it.purge()
            await it.restore(before)
            await asyncio.sleep(5)
        await it.is_tidy()
        assert await it.backup() == before

    simulate(scenario)


def test_small_bytes_are_readable_whatever_their_etag() -> None:
    async def scenario(it: GcPeers) -> None:
        await it.store(b"small")
        (one,) = await it.backup()
        await it.purge()
        one.state["etag"] = "0" * 32 + "-01"
        await it.restore([one])
        assert await it.backup() == [one]

    simulate(scenario)


def test_a_long_list_of_parts_lies_in_chunks_that_last() -> None:
    async def scenario(it: GcPeers) -> None:
        await it.store(large("x"))
        (one,) = await it.backup()
        await it.purge()
        one.state["parts"] = [[number, 300, {"crc32": "AAAAAA=="}] for number in range(1, 101)]
        await it.restore([one])
        await it.is_tidy()
        assert PART_LISTS.name in ((await it.a.find("bucket", KEY)).head.more or {})
        assert await it.backup() == [one]
        await it.purge()
        await it.is_tidy()

    simulate(scenario)


@pytest.mark.parametrize("encrypted", [False, True], ids=["plain", "encrypted"])
def test_objects_under_keys_of_clients_go_out_and_in_without_the_key(encrypted: bool) -> None:
    """Goal: the backup has ciphertext, and the envelopes of the object and of its parts, even if their list lies in
    chunks. A state that lacks some envelopes is refused."""
    key, sums = CustomerKey(b"k" * 32), {"crc32": "AAAAAA=="}
    parts = [large("first"), *(b"part %d" % number for number in range(30))]
    contents = {b"empty": b"", b"large": large("large"), b"parts": b"".join(parts), b"small": b"small"}

    async def scenario(it: GcPeers) -> None:
        for name in (b"empty", b"large", b"small"):
            await it.store(contents[name], name, customer=key, seal=lambda: Sealed("", sums))
        multipart, stored = it.a.multipart, []
        upload = await multipart.begin("bucket", b"parts", content_type="", customer=key)
        for number, part in enumerate(parts, 1):
            one = await multipart.put_part(
                "bucket", b"parts", upload, number, Body(part), size=None, customer=key
            )
            stored.append(RequestedPart(number, one.etag))
        await multipart.complete("bucket", b"parts", upload, stored)
        before = await it.backup()
        assert not any(one.content and one.content in contents.values() for one in before)
        for one in before:
            assert "sums" not in one.state
            assert msgpack.unpackb(base64.b64decode(one.state["other"])).keys() == {"replaced"}
        await it.purge()
        await it.restore(before)
        assert await it.backup() == before
        for name, content in contents.items():
            found = await it.c.find("bucket", name, customer=key)
            assert b"".join([piece async for piece in whole(it.c, found)]) == content
            assert PART_LISTS.name in (found.head.more or {}) or key.sums(found.head.envelope) == sums
        del before[2].state["envelope"]
        with pytest.raises(Invalid, match="only some of its parts"):
            await it.restore_one(before[2])

    simulate(scenario, encrypted=encrypted)


@pytest.mark.parametrize("versioning", [ENABLED, SUSPENDED], ids=["enabled", "suspended"])
def test_beneath_newer_versions_it_is_current_again_once_and_nothing_is_lost(versioning: int) -> None:
    """Goal (RESTORE-4): a newer null version stays, too. No event is sent."""

    async def scenario(it: GcPeers) -> None:
        await it.store(large("one"))
        await it.store(b"two", acl="public-read")
        before = await it.backup()
        await it.purge()
        await it.store(large("newer"))
        known = await it.a.buckets.find("bucket")
        await it.a.buckets.set_more(known, RULES, stored([Rule("all", "hooks", ALL)]), obeyed=True)
        assert (await it.restore(before, dry=True))[-1].replaces
        await asyncio.gather(*(it.restore(before, by=one) for one in it.all))
        assert all(one == Result() for one in await it.restore(before, sends=False))
        await it.is_tidy()
        after = await it.backup()
        assert [one.content for one in after] == [*(one.content for one in before), large("newer"), b"two"]
        assert [one.version for one in after[: len(before)]] == [one.version for one in before]
        assert after[-1].state["acl"] == "public-read" and await it.current() == b"two"
        assert not (await it.a._replica.scans.page(events_space(POWER), b"", b"", 9, NO_GATE)).entries

    simulate(scenario, versioning)


def test_a_marker_hides_no_newer_object() -> None:
    async def scenario(it: GcPeers) -> None:
        await it.store(b"old")
        await it.a.delete("bucket", KEY)
        before = await it.backup()
        await it.purge()
        await it.store(b"new")
        assert "stays" in (await it.restore(before))[-1].why
        assert await it.contents() == [b"old", None, b"new"]

    simulate(scenario)


def test_without_versions_the_current_one_replaces_and_the_others_are_left() -> None:
    async def scenario(it: GcPeers) -> None:
        await it.a.buckets.create("kept", 1)
        await it.a.buckets.set_versioning("kept", ENABLED)
        await it.put(KEY, b"old", "kept")
        await it.a.delete("kept", KEY)
        await it.put(KEY, large("then"), "kept")
        before = await it.backup("kept")
        await it.store(large("now"))
        results = await it.restore(before)
        assert [(one.is_refused, one.replaces) for one in results] == [
            (True, False),
            (True, False),
            (False, True),
        ]
        assert await it.restore_one(before[-1], current=True, sends=False) == Result()
        await it.a.buckets.set_versioning("bucket", ENABLED)
        await it.restore(before)
        assert await it.contents() == [b"old", None, large("then")]
        assert (await it.a.find("bucket", KEY)).head.version == NULL
        for one in (await it.a.versions("kept")).entries:
            await it.a.delete("kept", KEY, version=one.head.version)
        await it.is_tidy()

    simulate(scenario, NEVER)


def test_a_place_from_a_clock_that_was_ahead_stays_beneath_later_puts() -> None:
    """Goal: RESTORE-1."""

    async def scenario(it: GcPeers) -> None:
        await it.store(b"ahead")
        (one,) = await it.backup()
        await it.purge()
        await it.restore([one._replace(version=version_at(it.world.ballot(DAY_US)))])
        await it.store(b"later")
        assert await it.contents() == [b"ahead", b"later"]

    simulate(scenario)


def test_no_place_is_taken_above_which_later_puts_could_not_be_restored() -> None:
    async def scenario(it: GcPeers) -> None:
        await it.store(b"ahead")
        (one,) = await it.backup()
        last = one._replace(version=version_at(LAST_US.to_bytes(8) + bytes(12)))
        with pytest.raises(Invalid, match="too far in the future"):
            await it.restore([last])
        await it.store(b"later")
        copies = await it.backup()
        await it.purge()
        await it.restore(copies)
        assert await it.contents() == [b"ahead", b"later"]

    simulate(scenario)


@pytest.mark.parametrize("versioning", [NEVER, ENABLED])
def test_a_restored_version_does_not_get_into_the_past_of_a_backup(versioning: int) -> None:
    """Goal: BACKUP-2, also without a claim to go by, as when the backup was removed and added again."""

    async def scenario(it: GcPeers) -> None:
        env, store = it.c._replica.env, MemoryStore()
        copier = Copier(env, store, PLAIN, SALT)
        await it.store(b"true")
        await copier.sync(it.area(), KEY, deletions=True)
        (one,) = await it.backup()
        await asyncio.sleep(10)
        then_us = env.wall_us()
        await asyncio.sleep(10)
        for key in (KEY, b"other"):
            forged = one._replace(key=key, version=version_at(it.world.ballot(1000)), content=b"fake")
            await it.restore([forged])
            await it.a.retag("bucket", key, {"later": "changed"})
            await copier.sync(it.area(), key, deletions=True)
        assert (await restored(store, PLAIN))[KEY][-1] == b"fake"
        assert await restored(store, PLAIN, then_us) == {KEY: [b"true"]}

    simulate(scenario, versioning)


def test_locks_come_back_and_never_get_weaker() -> None:
    async def scenario(it: GcPeers) -> None:
        await configure(it.a, table.LOCK, table.Retention())
        until_us = it.a._replica.env.wall_us() + DAY_US

        async def locks() -> list[Lock]:
            return [Lock(*one.state.get("lock", ())) for one in await it.backup()]

        await it.store(b"free")
        head = await it.store(b"locked", lock=Lock(GOVERNANCE, until_us), tags={"then": "1"})
        free, locked = before = await it.backup()
        await it.purge()
        await configure(it.a, table.LOCK, table.Retention(COMPLIANCE, 9))
        await it.restore(before)
        assert await it.backup() == before
        await it.a.lock("bucket", KEY, lambda _: UNLOCKED, bypass=True)
        await it.a.retag("bucket", KEY, {"now": "2"})
        assert await it.restore_one(locked, sends=False) == Result(wrote=True, replaces=True)
        assert await it.backup() == before
        stronger = Lock(COMPLIANCE, until_us - 1, True)
        await it.a.lock("bucket", KEY, lambda _: stronger, head.version, bypass=True)
        assert await it.restore_one(locked, sends=False) == Result()
        await it.restore([free], sends=False)
        assert await locks() == [UNLOCKED, stronger, UNLOCKED]

        await it.a.buckets.create("other", 1)
        assert "object lock" in (await it.restore_one(locked, current=True, bucket="other")).why
        locked.state["lock"][1] = 1
        assert (await it.restore_one(locked, current=True, bucket="other")).wrote
        assert "lock" not in (await it.backup("other"))[0].state

    simulate(scenario)


def test_a_restore_after_a_leap_of_the_clock_drops_no_lock() -> None:
    """Goal (CLOCK-2): neither in a bucket without locks, nor by replacing compliance mode with a longer governance."""

    async def scenario(it: GcPeers) -> None:
        await configure(it.a, table.LOCK, table.Retention())
        until_us = it.a._replica.env.wall_us() + DAY_US
        await it.store(b"locked", lock=Lock(GOVERNANCE, until_us + 1))
        (saved,) = await it.backup()
        await it.a.lock("bucket", KEY, lambda _: Lock(COMPLIANCE, until_us), bypass=True)
        await it.a.buckets.create("other", 1)
        it.world.leap()
        assert "object lock" in (await it.restore_one(saved, current=True, bucket="other")).why
        await it.restore_one(saved, current=True, sends=False)
        assert Lock.of((await it.c.find("bucket", KEY)).head.more) == Lock(COMPLIANCE, until_us)

    simulate(scenario)


def test_what_was_encrypted_goes_only_into_an_encrypted_bucket() -> None:
    """Goal: also through a peer whose record of the bucket is outdated. ACL and origin stay with their name."""

    async def scenario(it: GcPeers) -> None:
        await it.store(SECRET * CHUNKED, b"from")
        await it.a.renames.rename(await it.a.find("bucket", b"from"), "bucket", KEY)
        await it.a.set_acl("bucket", KEY, "public-read")
        one = (await it.backup())[0]
        await it.a.keys.set_policy(False)
        await it.b.buckets.create("other", 1)
        assert "not encrypted" in (await it.restore_one(one, current=True, bucket="other")).why
        await it.a.buckets.encrypt("other")
        assert (await it.restore_one(one, current=True, bucket="other")).wrote
        (there,) = await it.backup("other")
        assert there.content == one.content and not it.on_disks(SECRET)
        assert one.state.keys() - there.state.keys() == {"acl", "origin"}

    simulate(scenario, encrypted=True)


@pytest.mark.parametrize("content", [b"small", large("large")], ids=["small", "large"])
def test_wrong_content_changes_nothing(content: bytes) -> None:
    async def scenario(it: GcPeers) -> None:
        await it.store(content)
        (one,) = await it.backup()
        await it.purge()
        saved = parse_state(one.version, False, len(content), one.state, it.b.chunk_bytes, elsewhere=False)
        right = blake3(content).hexdigest()
        for sent, digest in ((content[:-1] + b"!", right), (content[:-1], ""), (content + b"!", "")):
            with pytest.raises(Invalid):
                await it.b.restoring.put("bucket", KEY, saved, Content(Body(sent), digest), current=True)
        assert await it.backup() == []
        await it.is_tidy()

    simulate(scenario)


@pytest.mark.parametrize("dies", [False, True], ids=["goes on", "is repeated"])
@pytest.mark.parametrize("older", [False, True], ids=["alone", "above another"])
def test_a_row_that_the_removal_of_the_current_version_missed_becomes_current(
    older: bool, dies: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: RESTORE-2."""

    async def scenario(it: GcPeers) -> None:
        if older:
            await it.store(b"older")
        middle, newest = await it.store(large("middle")), await it.store(b"newest")
        *before, _ = await it.backup()
        await it.a.delete("bucket", KEY, version=middle.version)
        await it.a.retag("bucket", KEY, {"so that": "the head is newer than the tombstone"})
        insert = _RestoreHistory.insert

        async def late(*arguments: Any) -> bytes:
            await it.a.delete("bucket", KEY, version=newest.version)
            above = await insert(*arguments)
            assert not above and await it.current() != large("middle")
            if dies:
                raise ConnectionError
            return above

        monkeypatch.setattr(_RestoreHistory, "insert", late)
        with contextlib.suppress(ConnectionError):
            await it.restore_one(before[-1])
        if dies:
            assert (await it.restore_one(before[-1], sends=False)).wrote
        assert await it.current() == large("middle")
        await it.is_tidy()
        assert await it.backup() == before

    simulate(scenario)


def just_before(monkeypatch: pytest.MonkeyPatch, method: str, act: Callable[[], Awaitable[object]]) -> None:
    """Run `act` once, between a restore's reading of the key and its next call of this method of History."""
    owner = _RestoreHistory if method in vars(_RestoreHistory) else History
    real = getattr(owner, method)

    async def late(*arguments: Any) -> Any:
        monkeypatch.setattr(owner, method, real)
        await act()
        return await real(*arguments)

    monkeypatch.setattr(owner, method, late)


def test_a_head_that_was_written_and_purged_meanwhile_does_not_count_as_unchanged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: RESTORE-1. The head is absent before and after, but history now has newer versions."""

    async def scenario(it: GcPeers) -> None:
        await it.store(b"saved")
        (saved,) = await it.backup()
        row = (await it.a.buckets.find("bucket", cached=True)).objects(POWER).row_key(KEY)
        purging(it.world, *it.world.peers)

        async def purged() -> None:
            await until(lambda: not any(row in peer.disk.tables["rows"] for peer in it.world.peers), 600)

        async def store_and_delete() -> None:
            await it.store(b"newer")
            await it.a.delete("bucket", KEY)
            await purged()

        await it.purge()
        await purged()
        just_before(monkeypatch, "push", store_and_delete)
        await it.restore_one(saved)
        assert await it.current() is None and await it.contents() == [b"saved", b"newer", None]

    simulate(scenario)


def test_an_interrupted_removal_is_finished_before_a_version_is_restored(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: RESTORE-1. Otherwise the removed version's row of history would stay."""

    async def dies() -> None:
        raise ConnectionError

    async def scenario(it: GcPeers) -> None:
        older, newer = await it.store(b"older"), await it.store(b"newer")
        saved = (await it.backup())[-1]
        await it.a.delete("bucket", KEY, version=newer.version)
        just_before(monkeypatch, "settle", dies)
        with pytest.raises(ConnectionError):
            await it.a.delete("bucket", KEY, version=older.version)
        await it.restore_one(saved)
        assert await it.contents() == [b"newer"]

    simulate(scenario)


def test_a_head_with_damaged_bytes_is_not_moved_into_history() -> None:
    """Goal: RESTORE-1. It would arrive there without bytes."""

    async def scenario(it: GcPeers) -> None:
        await it.store(b"older")
        (older,) = await it.backup()
        for peer in it.world.peers:
            await until(lambda peer=peer: peer.disk.tables["side"])
            for id in list(peer.disk.tables["side"]):
                rot(peer.disk, "side", id)
        with pytest.raises(Lost, match="current version of this key is damaged"):
            await it.restore_one(older._replace(version=version_at(it.world.ballot())))

    simulate(scenario)


def test_a_row_that_a_slower_restore_has_filled_is_not_overwritten(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: RESTORE-2. The row's ballot is below that of the head, so only its content shows that it is taken."""

    async def scenario(it: GcPeers) -> None:
        await it.store(large("older"))
        await it.store(b"newer")
        await it.store(b"newest")
        before, look = await it.backup(), _RestoreHistory.look
        heads = (await it.a.versions("bucket")).entries

        async def too_early(*arguments: Any) -> Any:
            monkeypatch.setattr(_RestoreHistory, "look", look)
            return (await look(*arguments))._replace(same=None)

        monkeypatch.setattr(_RestoreHistory, "look", too_early)
        assert not (await it.restore_one(before[0])).wrote
        assert (await it.a.versions("bucket")).entries == heads

    simulate(scenario)


def test_settling_anew_keeps_an_older_version_that_is_only_in_the_head(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: RESTORE-2."""

    async def scenario(it: GcPeers) -> None:
        heads = [await it.store(content) for content in (b"older", b"middle", b"newest")]
        older, middle, _ = await it.backup()
        for head in heads[:2]:
            await it.a.delete("bucket", KEY, version=head.version)
        await it.a.retag("bucket", KEY, {"so that": "the head is newer than the tombstones"})

        async def change_the_head() -> None:
            await it.a.delete("bucket", KEY, version=heads[2].version)
            await it.restore_one(older)

        just_before(monkeypatch, "insert", change_the_head)
        await it.restore_one(middle)
        assert await it.current() == b"middle" and await it.backup() == [older, middle]

    simulate(scenario)


def test_bytes_that_were_stored_for_one_row_are_not_used_for_another(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: RESTORE-3. A new null version takes the row to which the chunks point back. The request can be repeated."""

    async def scenario(it: GcPeers) -> None:
        await it.store(large("saved"))
        (saved,) = await it.backup()
        await it.purge()
        just_before(monkeypatch, "push", lambda: it.store(b"newer"))
        with pytest.raises(Unavailable):
            await it.restore_one(saved)
        assert [one.head.size for one in (await it.a.versions("bucket")).entries] == [5]
        await it.restore_one(saved)
        await it.is_tidy()
        assert await it.contents() == [large("saved"), b"newer"]

    simulate(scenario, SUSPENDED)


@pytest.mark.parametrize("method", ["push", "insert"])
def test_a_version_is_not_written_once_its_holder_has_ended(
    method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: RESTORE-3. Its chunks may have been collected."""

    async def scenario(it: GcPeers) -> None:
        heads = [await it.store(large("older")), await it.store(large("newer"))]
        copies, at = await it.backup(), method == "push"
        await it.a.delete("bucket", KEY, version=heads[at].version)

        async def end_attempts() -> None:
            monkeypatch.setattr(it.b._replica.attempts, "state", lambda _: OVER)

        just_before(monkeypatch, method, end_attempts)
        with pytest.raises(Unavailable):
            await it.restore_one(copies[at])
        assert await it.backup() == [copies[not at]]

    simulate(scenario)


def test_a_version_with_the_same_id_and_other_bytes_is_neither_changed_nor_mended() -> None:
    """Goal: RESTORE-4, RESTORE-5."""

    async def scenario(it: GcPeers) -> None:
        await it.store(b"there")
        await it.store(b"other", b"other", tags={"a": "b"})
        there, other = before = await it.backup()
        for only_mend in (False, True):
            result = await it.restore_one(other._replace(key=KEY, version=there.version), only_mend=only_mend)
            assert result.is_refused and await it.backup() == before

    simulate(scenario)


def test_a_marker_does_not_replace_the_object_of_a_bucket_without_versions() -> None:
    async def scenario(it: GcPeers) -> None:
        await it.store(b"deleted")
        await it.a.delete("bucket", KEY)
        saved, marker = await it.backup()
        await it.a.buckets.create("other", 1)
        await it.restore_one(saved, current=True, bucket="other")
        assert (await it.restore_one(marker, current=True, bucket="other")).is_refused
        assert [one.content for one in await it.backup("other")] == [b"deleted"]

    simulate(scenario)


def test_a_longer_retention_stays_and_a_saved_hold_comes_back() -> None:
    """Goal: RESTORE-4, BACKUP-4."""

    async def scenario(it: GcPeers) -> None:
        await configure(it.a, table.LOCK, table.Retention())
        until_us = it.a._replica.env.wall_us() + DAY_US
        await it.store(b"locked", lock=Lock(GOVERNANCE, until_us, True))
        (saved,) = await it.backup()
        await it.a.lock("bucket", KEY, lambda _: Lock(GOVERNANCE, until_us + 1))
        await it.restore_one(saved)
        assert Lock.of((await it.c.find("bucket", KEY)).head.more) == Lock(GOVERNANCE, until_us + 1, True)

    simulate(scenario)


def test_saved_tags_do_not_go_onto_a_null_version_that_has_just_replaced_theirs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: RESTORE-4."""

    async def scenario(it: GcPeers) -> None:
        await it.store(b"saved", tags={"of": "saved"})
        (saved,) = await it.backup()
        await it.a.retag("bucket", KEY, {})
        just_before(monkeypatch, "describe", lambda: it.store(b"newer", tags={"of": "newer"}))
        await it.restore_one(saved)
        assert (await it.c.find("bucket", KEY)).head.tags == {"of": "newer"}

    simulate(scenario, SUSPENDED)


async def rot_chunks(it: GcPeers) -> None:
    await asyncio.sleep(1)  # until the slowest owner has them
    for store in it.stores:
        for name in {record.name for record in store.files.records.values()}:
            store.files.rot(name)


@pytest.mark.parametrize("only_mend", [False, True])
def test_mending_changes_only_the_bytes_and_a_dry_run_nothing(
    only_mend: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: RESTORE-5. No peer has noticed the damage yet, and a legal hold is set while the bytes are stored."""

    async def scenario(it: GcPeers) -> None:
        await configure(it.a, table.LOCK, table.Retention())
        head = await it.store(large("saved"))
        (saved,) = await it.backup()
        assert (await it.restore_one(saved, only_mend=True, dry=True)).is_due
        assert (await it.c.find("bucket", KEY)).head == head
        await rot_chunks(it)
        just_before(
            monkeypatch, "swap", lambda: it.a.lock("bucket", KEY, lambda lock: lock._replace(held=True))
        )
        assert (await it.restore_one(saved, only_mend=only_mend)).wrote
        (mended,) = await it.backup()
        assert (mended.version, mended.content) == (saved.version, saved.content)
        assert Lock.of((await it.c.find("bucket", KEY)).head.more).held

    simulate(scenario)


@pytest.mark.parametrize("only_mend", [False, True])
def test_mending_is_reported_although_the_bucket_changes_right_after_the_swap(
    only_mend: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(it: GcPeers) -> None:
        await it.store(large("saved"))
        (saved,) = await it.backup()
        await rot_chunks(it)
        just_before(monkeypatch, "renew", lambda: configure(it.a, table.LOCK, table.Retention()))
        result = await it.restore_one(saved, only_mend=only_mend)
        assert (result.wrote, result.is_due) == (True, False)
        assert await it.contents() == [saved.content]

    simulate(scenario)


@pytest.mark.parametrize("meanwhile", [False, True])
def test_mending_leaves_a_newer_null_version_alone(meanwhile: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: RESTORE-5."""

    async def scenario(it: GcPeers) -> None:
        await it.store(large("saved"))
        (saved,) = await it.backup()
        if meanwhile:
            just_before(monkeypatch, "swap", lambda: it.store(large("newer")))
        else:
            await it.store(large("newer"))
        result = await it.restore_one(saved, only_mend=True)
        assert not (result.wrote or result.is_refused) and await it.contents() == [large("newer")]

    simulate(scenario, NEVER)


def test_the_copy_that_has_made_a_version_current_is_mended_with_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: RESTORE-5."""

    async def scenario(it: GcPeers) -> None:
        await it.store(large("saved"))
        (saved,) = await it.backup()
        await it.store(b"newer")
        await it.restore_one(saved, current=True)
        copy = (await it.c.find("bucket", KEY)).head

        async def fails(known: Bucket, key: bytes, head: Head, *, read: bool) -> bool:
            return head.holder == copy.holder

        monkeypatch.setattr(it.b.restoring.damage, "fails", fails)
        assert (await it.restore_one(saved, current=True)).wrote
        mended = (await it.c.find("bucket", KEY)).head
        assert mended.version == copy.version and mended.holder != copy.holder

    simulate(scenario)


def test_nothing_is_mended_under_a_key_that_is_lost() -> None:
    """Goal: RESTORE-5."""

    async def scenario(it: GcPeers) -> None:
        await it.store(large("saved"))
        (saved,) = await it.backup()
        await rot_chunks(it)
        with contextlib.suppress(Unavailable):  # the owners learn of the damage by this
            await it.restore_one(saved, only_mend=True)
        await asyncio.sleep(1)
        result = await it.restore_one(saved, only_mend=True)
        assert result.is_refused and "--into" in result.why

    simulate(scenario, encrypted=True)


@pytest.mark.parametrize("seed", only(range(2), range(2, few(12, 60))))
def test_restores_race_with_clients_on_a_bad_network(seed: int) -> None:
    """Goal: no acknowledged version is lost, the newest is current, each is readable, and no reference is left over."""
    rng = random.Random(seed)

    async def scenario(it: GcPeers) -> None:
        for number in range(6):
            await it.a.buckets.set_versioning("bucket", SUSPENDED if number == seed % 7 else ENABLED)
            await (it.a.delete("bucket", KEY) if rng.random() < 0.25 else it.store(large(f"saved {number}")))
        await it.a.buckets.set_versioning("bucket", ENABLED)
        before = await it.backup()
        await it.purge()
        kept: set[str] = set()

        async def client(by: Objects) -> None:
            for number in range(8):
                await asyncio.sleep(rng.random() * 0.05)
                with contextlib.suppress(AtollError):
                    if (dice := rng.random()) < 0.3:
                        await by.delete("bucket", KEY, version=(await by.delete("bucket", KEY)).version)
                    elif dice < 0.6:
                        await by.delete("bucket", KEY, version=rng.choice(before).version)
                    elif dice < 0.97:
                        head = await it.put(KEY, large(f"brief {number}"), by=by)
                        await by.delete("bucket", KEY, version=head.version)
                    else:
                        kept.add((await it.put(KEY, b"stays", by=by)).version)

        async def restorer(by: Objects) -> None:
            for _ in range(12):
                await asyncio.sleep(rng.random() * 0.05)
                with contextlib.suppress(AtollError):
                    await it.restore_one(rng.choice(before), by=by)

        async def weather() -> None:
            for _ in range(12):
                sender, to = rng.sample(it.world.peers, 2)
                with it.world.late(
                    rng.choice((0.01, 0.1, 3.0)), ACCEPT, sender=sender, to=rng.choice((to, None))
                ):
                    await asyncio.sleep(rng.random() * 0.1)

        await asyncio.gather(weather(), *map(client, it.all[:2]), *map(restorer, it.all[1:]))
        await asyncio.sleep(10)
        present = await it.backup()
        assert await it.current() == (present[-1].content if present else None)
        for one in before:
            await it.restore_one(one)
        known = await it.a.buckets.find("bucket", cached=True)
        if (head := await it.a.current(known, KEY)) is not None:
            await it.a.history(known, KEY).note_copy(head)  # as upkeep does
        await it.is_tidy()
        after = await it.backup()
        assert [one for one in after if one in before] == before and kept <= {one.version for one in after}
        assert await it.current() == after[-1].content

    simulate(scenario)


# --- reading


@pytest.mark.parametrize("cut", [None, {"x-atoll-cut": "a1"}])
def test_a_state_depends_neither_on_the_peer_nor_on_the_chunk_size_after_a_restore(cut: Any) -> None:
    bucket = Bucket(b"", "bucket", 1, 1, 1)
    head = Head(10**7, "0" * 32 + "-3", 5, "", None, bytes(20), CHUNKS, b"", more=cut)
    state = state_of(bucket, head, [], DEFAULT_CHUNK_BYTES)
    assert state == state_of(bucket, head, [], int(str(DEFAULT_CHUNK_BYTES))) and "chunk_bytes" not in state
    for chunk_bytes in (DEFAULT_CHUNK_BYTES, 65_536):
        saved = parse_state("0" * 32, True, head.size, state, chunk_bytes, elsewhere=False)
        assert state_of(bucket, Head.decode(saved.head.encode()), [], chunk_bytes) == state


@pytest.mark.parametrize(("versioning", "reads"), [(NEVER, 1), (ENABLED, 2)])
def test_a_key_takes_few_reads_and_a_scan_none(versioning: int, reads: int) -> None:
    async def scenario(it: GcPeers) -> None:
        for key in (b"a", b"a", b"b"):
            await it.store(b"small", key)
        await asyncio.sleep(1)
        area, counts = it.area(), it.c._replica.registers.counts
        await area.read(b"b")
        began = counts["reads"]
        with callers.acting_for(b"stranger"):
            assert len([one async for one in area.scan()]) == 1 + reads
            assert counts["reads"] == began
            assert await _bytes_of((await area.read(b"a"))[-1]) == b"small"
        assert counts["reads"] == began + reads
        assert [key async for key, _ in area.scan(b"b")] == [b"b"]
        assert await it.area("missing").read(b"a") == [one async for one in it.area("missing").scan()] == []

    simulate(scenario, versioning)


@pytest.mark.parametrize("null_at", [0, 2, 5])
def test_pages_have_each_version_once_also_if_it_becomes_current(null_at: int) -> None:
    async def scenario(it: GcPeers) -> None:
        for number in range(6):
            await it.a.buckets.set_versioning("bucket", SUSPENDED if number == null_at else ENABLED)
            await it.store(b"%d" % number)
        area, copies = it.area(), await it.backup()
        with tiny_windows():
            assert await it.backup() == copies
            page = await area.page(KEY)
            seen = page.items
            assert [one.null for one in seen] in ([True], [False, True])
            while page.next is not None:
                for one in page.items:
                    await it.a.delete("bucket", KEY, version=NULL if one.null else one.version)
                page = await area.page(KEY, start=page.next)
                seen = seen + page.items
        assert sorted(one.version for one in seen) == [one.version for one in copies]

    simulate(scenario)


@pytest.mark.parametrize("old", [False, True], ids=["head", "history"])
def test_a_noted_value_of_a_minority_cannot_appear_after_the_reading(old: bool) -> None:
    async def scenario(it: GcPeers) -> None:
        first, second = await it.store(b"one"), await it.store(b"two")
        history = it.a.history(await it.a.buckets.find("bucket", cached=True), KEY)
        head, row = (first, history.row_of(Row.of(first))) if old else (second, history.row)
        assert key_of_row(row) == (history._known.id, KEY)
        await asyncio.sleep(1)
        lone, ballot = it.world.peers[0], it.world.ballot()
        value = lone.stored(row).value.replace(head.encode(), head._replace(tags={"late": "1"}).encode())
        side = b"one" if old else b"two"
        await lone.ask(ACCEPT, row, ballot, value, side, history._known.generation)
        assert lone.stored(row).ballot == ballot
        it.world.isolate(lone)
        read = await it.area().read(KEY, {row: ballot})
        it.world.join_up()
        it.world.isolate(it.world.peers[1])
        assert [one.state for one in await it.area().read(KEY)] == [one.state for one in read]

    simulate(scenario)


@pytest.mark.parametrize("versioning", [NEVER, ENABLED])
def test_the_times_of_changes_are_known_and_gone_content_says_so(versioning: int) -> None:
    async def scenario(it: GcPeers) -> None:
        area, now_us = it.area(), it.a._replica.env.wall_us
        head = await it.store(large("x"))
        await asyncio.sleep(100)
        began_us = now_us()
        await it.a.retag("bucket", KEY, {"a": "b"})
        await asyncio.sleep(100)
        (item,) = await area.read(KEY)
        assert item.modified_us == head.modified_us and began_us <= item.changed_us < began_us + 10**6
        assert place_in(item.version) == head.place
        began_us = now_us()
        await it.purge()
        await asyncio.sleep(100)
        assert began_us <= await area.gone_us(KEY, item.version, item.null) < began_us + 10**6
        with pytest.raises(VersionChanged):
            await _bytes_of(item)

    simulate(scenario, versioning)
