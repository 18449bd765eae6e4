"""Goal: the marks at a target keep BACKUP-2 and BACKUP-3, and a target of format 1 stays readable."""

import asyncio
import tarfile
from contextlib import suppress

import pyrage
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Conflict, Invalid
from peer.base.times import DAY_US
from peer.services.backup.target import marks
from peer.services.backup.target.ciphers import PLAIN, for_identities
from peer.services.backup.target.claims import read_claims, thin_claims, write_claim
from peer.services.backup.target.control import TRIAL
from peer.services.backup.target.creation import require_not_nested, take_over
from peer.services.backup.target.folders import folders_in
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.records import _decode, read_record, state_digest
from peer.services.backup.target.store import Address, TargetError
from tests import ROOT
from tests.support.backup.copier_world import ODD_KEYS, SALT, START_US, CopierWorld, restored
from tests.support.effort import examples
from tools.lab.sim.backup.target import Change, File, MemoryStore


@pytest.mark.parametrize("writes", range(5))
def test_founding_can_be_interrupted_after_any_write_and_done_again(writes: int) -> None:
    world = CopierWorld()

    def crash(change: Change) -> None:
        if len(world.memory.log) == writes:
            raise TargetError("gone", "unreachable")

    world.memory.watchers.append(crash)
    with suppress(TargetError):
        asyncio.run(world.found())
    world.memory.watchers.clear()
    found = asyncio.run(Marks.find(world.store)) or asyncio.run(world.found(cluster="two"))
    assert found.writer and found.marker.id == f"id-{found.writer.cluster}"
    assert found.has_salt(SALT) and found.keep_in_force(world.now_us) == (86_400, 0)


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("letter.txt", "other files, such as 'letter.txt'"),
        ("inner/.atoll/backup.json", "another backup, in 'inner'"),
        ("photos/a@/2026-01-01T00-00-00.000000Z_deleted_null", "has lost its .atoll/backup.json"),
    ],
)
def test_a_place_that_is_not_empty_is_refused_and_left_alone(name: str, said: str) -> None:
    world = CopierWorld()
    world.memory.files |= {name: File(b"", 0), f"{TRIAL}1": File(b"", 0)}
    with pytest.raises(Conflict, match=said):
        asyncio.run(world.found())
    with pytest.raises(TargetError, match="holds no backup"):
        asyncio.run(Marks.read(world.store))
    assert not world.memory.log


@pytest.mark.parametrize("outer", ["https://s3.test/copy", "https://s3.test/copy/a", "/mnt/copy"])
def test_a_place_inside_a_backup_is_refused(outer: str) -> None:
    world = CopierWorld()
    asyncio.run(world.found())

    def opened(address: Address) -> MemoryStore:
        return world.memory if str(address) == outer else MemoryStore()

    for beside in (outer, f"{outer}2/b"):
        asyncio.run(require_not_nested(Address.parse(beside), opened))
    with pytest.raises(Conflict, match=f"inside the backup at {outer};"):
        asyncio.run(require_not_nested(Address.parse(f"{outer}/b/c"), opened))


def test_only_the_last_writer_may_write_and_the_recipient_never_changes() -> None:
    async def story() -> None:
        cipher = for_identities(str(pyrage.x25519.Identity.generate()))
        world = CopierWorld(cipher)
        found = await world.found()
        found.require_writer("id-one", "one", 1)
        for wrong in (("id-two", "one", 0), ("id-one", "two", 0)):
            with pytest.raises(Conflict):
                found.require_writer(*wrong)
        with pytest.raises(Conflict, match="already"):
            await world.found(cluster="two")
        for other in (PLAIN, for_identities(str(pyrage.x25519.Identity.generate()))):
            with pytest.raises(Conflict, match="never changes"):
                await take_over(world.store, other, salt=SALT, cluster="two", generation=0)
        for _ in range(2):
            found = await take_over(world.store, cipher, salt=bytes(32), cluster="another", generation=3)
        assert found.writer == (2, "another", 3) and await found.read_salt(world.store, cipher) == bytes(32)
        for stopped in (("one", 3), ("another", 2)):
            with pytest.raises(Conflict, match="writes nothing"):
                found.require_writer("id-one", *stopped)

    asyncio.run(story())


@settings(max_examples=examples(40))
@given(st.lists(st.tuples(st.integers(0, 12), st.integers(0, 10)), max_size=6))
def test_whatever_keeps_are_set_each_moment_is_kept_as_long_as_was_promised_then(
    changes: list[tuple[int, int]],
) -> None:
    async def story() -> None:
        world, keep_d = CopierWorld(), 10
        found = await world.found(keep_d * 86_400)
        promised = []
        for wait_d, next_d in [*changes, (11, None)]:
            for _ in range(wait_d):
                promised.append((world.now_us + 1, world.now_us + 1 + keep_d * DAY_US))
                world.now_us += DAY_US
                horizon = (await found.begin_pruning(world.store, world.now_us + 99 * DAY_US, 0)).horizon
                assert all(max(horizon) < at_us or until_us <= world.now_us for at_us, until_us in promised)
            if next_d is not None:
                applies_us = await found.set_keep(world.store, (keep_d := next_d) * 86_400)
                found = await Marks.read(world.store)
                assert found.keep_in_force(applies_us or world.now_us)[0] == keep_d * 86_400
        assert horizon.listed_us == world.now_us - keep_d * DAY_US

    asyncio.run(story())


def test_thinning_keeps_the_first_and_the_last_claim_and_few_between() -> None:
    async def story() -> None:
        store, times = MemoryStore(), range(START_US + 1, START_US + 5 * DAY_US, DAY_US // 48)
        assert await read_claims(store) is None
        for time_us in times:
            await write_claim(store, time_us, left_out=["secrets"] if time_us < START_US + DAY_US else [])
        await thin_claims(store)
        assert len(store.files) == 1 + 1 + 4 + 24
        assert await read_claims(store) == (times[0], times[-1], (times[-1], (), ()))
        assert await read_claims(store, times[50]) == (times[0], times[-1], (times[48], (), ()))

    asyncio.run(story())


def test_thinning_keeps_the_first_claim_after_a_change_of_the_buckets() -> None:
    async def story() -> None:
        store, times = MemoryStore(), range(START_US + 1, START_US + 3 * DAY_US, DAY_US // 48)
        for time_us in times:
            await write_claim(store, time_us, ["some"] if times[10] <= time_us < times[20] else [])
        await thin_claims(store)
        found = [await read_claims(store, times[at]) for at in (9, 10, 19, 20)]
        assert [one and one.selected.buckets for one in found] == [(), ("some",), ("some",), ()]

    asyncio.run(story())


def test_a_newer_format_asks_for_an_upgrade() -> None:
    store = MemoryStore()
    store.files[marks.MARKER] = File(b'{"format": 3, "id": ["other"]}', 0)
    with pytest.raises(Invalid, match=r"format 3.*upgrade"):
        asyncio.run(Marks.find(store))
    with pytest.raises(Invalid, match=r"format 3.*upgrade"):
        _decode(b'{"format": 3}')
    store.files[marks.MARKER] = File(b'{"format": 1', 0)
    with pytest.raises(TargetError, match="damaged"):
        asyncio.run(Marks.find(store))


@pytest.mark.parametrize("kind", ["plain", "age"])
def test_a_target_of_format_1_is_read(kind: str) -> None:
    store = MemoryStore()
    with tarfile.open(ROOT / "tests/data/backup-1.tar.xz") as archive:
        files = {one.name: file.read() for one in archive if (file := archive.extractfile(one))}
    store.files |= {
        name.partition("/")[2]: File(data, START_US)
        for name, data in files.items()
        if name.startswith(f"{kind}/")
    }
    cipher = PLAIN if kind == "plain" else for_identities(files["identity.txt"].decode())

    async def story() -> None:
        found, claims = await Marks.read(store), await read_claims(store)
        found.require_writer("id-one", "one", 0)
        found.require_cipher(cipher)
        assert await found.read_salt(store, cipher) == SALT
        assert (found.keep_in_force(START_US)[0], found.pruned_us) == (86_400, START_US - DAY_US)
        assert claims and claims.selected[1:] == (("photos",), ("the secrets of accounts",))
        same = {key: [b"odd"] for key in ODD_KEYS[::6]}
        before = {
            b"2026/a.jpg": [b"first"],
            b"deleted": [b"was here"],
            b"versions": [b"null", b"one", b"two"],
        }
        assert await restored(store, cipher, claims.first_us) == same | before
        after = {b"2026/a.jpg": [b"second"], b"versions": [b"null", b"two", None]}
        assert await restored(store, cipher) == same | after
        async for folder in folders_in(store):
            for record in folder.at():
                assert state_digest(SALT, await read_record(store, cipher, record)) == record.digest

    asyncio.run(story())
