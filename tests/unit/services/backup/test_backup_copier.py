"""Goal: a sync brings a key's folder into line, the sums say when one is needed, and pruning loses no state that is kept."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import wraps
from typing import Any

import pyrage
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from atoll.errors import Corrupt, Unavailable
from peer.base.times import DAY_US
from peer.services.backup.file_writer import PutOutcomeUnknown
from peer.services.backup.items import VersionChanged
from peer.services.backup.target import marks
from peer.services.backup.target.ciphers import PLAIN, for_identities
from peer.services.backup.target.claims import thin_claims, write_claim
from peer.services.backup.target.folders import Folder, Horizon, folders_in
from peer.services.backup.target.names import Content, Record, folder_of, parse_name
from peer.services.backup.target.records import read_content, read_record
from peer.services.backup.target.store import Entry, TargetError
from tests.support.backup.copier_world import ODD_KEYS, START_US, CopierWorld
from tests.support.effort import examples
from tools.lab.sim.backup.target import BLOCK_BYTES, File
from tools.restoring.reading.history import unrecorded_contents

KEY = b"a.jpg"
KINDS = ["put", "put", "version", "marker", "tag", "tag", "remove", "remove", "day", "lose", "cut"]
steps = st.lists(st.tuples(st.sampled_from(KINDS), st.integers(0, 20), st.booleans()), max_size=14)


def run(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    @wraps(test)
    def running(*arguments: Any, **more: Any) -> None:
        asyncio.run(test(*arguments, **more))

    return running


def step(world: CopierWorld, kind: str, pick: int) -> None:
    slots, files = sorted(world.keys.get(KEY, ())), files_of(world)
    if kind in ("put", "version", "marker"):
        world.put(KEY, None if kind == "marker" else bytes(pick), null=kind == "put" or pick == 1)
    elif kind == "day":
        world.now_us += DAY_US
    elif kind == "tag" and slots:
        world.tag(KEY, slots[pick % len(slots)], str(pick % 2))
    elif kind == "remove" and slots:
        world.remove(KEY, slots[pick % len(slots)])
    elif kind == "lose" and files:
        del world.memory.files[files[pick % len(files)]]
    elif kind == "cut" and files:
        name = files[pick % len(files)]
        world.memory.files[name] = File(world.memory.files[name].data[:-1], world.now_us)


def files_of(world: CopierWorld, kind: type = object) -> list[str]:
    return sorted(
        name for name in world.memory.files if parse_name(name) and isinstance(parse_name(name), kind)
    )


def flip(world: CopierWorld, name: str) -> None:
    data, at_us = world.memory.files[name]
    world.memory.files[name] = File(data[:-2] + bytes([data[-2] ^ 1]) + data[-1:], at_us)


@settings(max_examples=examples(50))
@given(steps)
@example([("put", 2, True), ("lose", 0, True), ("cut", 2, True), ("remove", 0, True)])
@example([("put", 0, True), ("lose", 1, False), ("remove", 0, True)])
@run
async def test_sums_are_equal_exactly_if_a_sync_writes_nothing(history: list[tuple[str, int, bool]]) -> None:
    world = CopierWorld()
    for kind, pick, syncs in history:
        step(world, kind, pick)
        for last in (False, True) if syncs else ():
            items, folder, before = await world.read(KEY), await world.folder(KEY), len(world.memory.log)
            equal = folder.summand() == sum(world.copier.summand("photos", KEY, item) for item in items)
            equal &= not folder.unrecorded()  # COPIER-5: a comparison looks for these besides the sums
            assert (await world.sync(KEY)).files == len(world.memory.log) - before
            assert equal == (len(world.memory.log) == before) and (equal or not last)
            wanted = [None if item.size is None else bytes(item.size) for item in items]
            assert (await world.restored()).get(KEY, []) == wanted
    written = [change.name for change in world.memory.log if "_content_" in change.name]
    assert len(written) == len(set(written))


@settings(max_examples=examples(50))
@given(steps, st.integers(0, 30), st.lists(st.integers(0, 6), min_size=1, max_size=4))
@example([("put", 2, True), ("tag", 0, True), ("remove", 0, True), ("put", 3, True)], 30, [3])
@example([("put", 2, True), ("tag", 0, True)], 30, [6])
@run
async def test_pruning_interrupted_anywhere_keeps_the_states_and_resurrects_nothing(
    history: list[tuple[str, int, bool]], pick: int, stops: list[int]
) -> None:
    world = CopierWorld()
    for kind, number, _ in history:
        step(world, kind, number)
        await world.sync(KEY)
    whole = await world.folder(KEY)
    times = sorted(
        {START_US, world.now_us, *(one.time_us for files in whole.slots.values() for one in files)}
    )
    horizon_us = times[min(pick, len(times) - 1)]
    runs = whole.prunable(Horizon(horizon_us, world.now_us))
    for most in range(max(map(len, runs), default=0) + 1):
        deleted = {
            name for at, one in enumerate(runs) for name in one[: most + stops[at % len(stops)] * (at > 0)]
        }
        left = Folder(whole.name, [entry for entry in whole.entries.values() if entry.name not in deleted])
        for time_us in times:
            assert all(left.is_intact(one) == whole.is_intact(one) for one in left.at(time_us))
            assert set(left.at(time_us)) <= set(whole.at(time_us))
            assert time_us < horizon_us or left.at(time_us) == whole.at(time_us)


@pytest.mark.parametrize("encrypted", [False, True])
@run
async def test_every_time_comes_back_and_tags_send_no_content(encrypted: bool) -> None:
    world = CopierWorld(for_identities(str(pyrage.x25519.Identity.generate())) if encrypted else PLAIN)
    times = []
    for data in (b"the first", b"", b"the third"):
        world.put(KEY, data)
        await world.sync(KEY)
        world.tag(KEY, "null", "private")
        assert (await world.sync(KEY)).files == 1
        times.append(world.now_us)
    world.remove(KEY)
    assert (await world.sync(KEY, deletions=False)).files == 0
    await world.sync(KEY)
    assert [(await world.restored(at)).get(KEY) for at in (START_US, *times, None)] == [
        None, [b"the first"], [b""], [b"the third"], None,
    ]  # fmt: skip
    assert files_of(world)[-1].endswith("_deleted_null")
    assert world.paced == 18 + sum(len(world.memory.files[name].data) for name in files_of(world, Record))
    everything = b"".join(file.data for file in world.memory.files.values())
    assert (b"private" in everything, b"the third" in everything) == (not encrypted,) * 2


@run
async def test_a_plain_backup_neither_copies_nor_removes_what_has_become_encrypted() -> None:
    world = CopierWorld()
    world.put(KEY, b"open")
    await world.sync(KEY)
    world.put(KEY, b"secret")
    world.keys[KEY]["null"].state["encrypted"] = True
    assert (await world.sync(KEY)).files == 0


@run
async def test_a_sync_that_finds_its_work_just_done_names_a_witness() -> None:
    """Goal (WITNESS-1): the writer may have died before it told the leader."""
    world = CopierWorld()
    world.put(KEY, b"some data")
    await world.sync(KEY)
    assert list((await world.sync(KEY)).witnesses) == files_of(world, Record)
    world.now_us += DAY_US
    assert not (await world.sync(KEY)).witnesses


@run
async def test_another_salt_writes_records_but_no_content() -> None:
    world = CopierWorld()
    world.put(KEY, b"data")
    await world.sync(KEY)
    await world.copier_with(bytes(32)).sync(world, KEY, deletions=True)
    assert (len(files_of(world, Record)), len(files_of(world, Content))) == (2, 1)


@run
async def test_a_version_that_vanishes_while_it_is_copied_is_never_recorded() -> None:
    world = CopierWorld()

    async def replace() -> None:
        world.put(KEY, b"newer")

    world.put(KEY, b"old")
    world.meanwhile = [replace] * 4
    with pytest.raises(VersionChanged):
        await world.sync(KEY)
    assert not world.memory.files
    world.meanwhile = [replace]
    assert (await world.sync(KEY)).files == 2
    assert await world.restored() == {KEY: [b"newer"]}


@run
async def test_a_slow_writer_does_not_hide_what_a_faster_one_wrote() -> None:
    world = CopierWorld()

    async def overtake() -> None:
        world.now_us += 1000
        world.keys[KEY]["null"] = world.keys[KEY]["null"]._replace(state={"new": 1}, modified_us=START_US)
        await world.sync(KEY)

    world.put(KEY, b"data")
    world.meanwhile = [overtake]
    assert (await world.sync(KEY)).settled
    assert (await world.sync(KEY)).files == 0


@run
async def test_a_key_that_never_holds_still_is_copied_and_said_to_be_unsettled() -> None:
    world = CopierWorld()

    async def add() -> None:
        world.put(KEY, b"more", null=False)

    await add()
    world.meanwhile = [add] * 100
    assert not (await world.sync(KEY)).settled
    assert len((await world.restored())[KEY]) == 4


@pytest.mark.parametrize("fault", [Unavailable, Corrupt])
@run
async def test_an_unreadable_version_fails_the_sync_but_stops_no_other(fault: type[Exception]) -> None:
    world = CopierWorld()

    async def broken() -> AsyncIterator[bytes]:
        yield b"x"
        if fault is Unavailable:  # else it merely ends early
            raise Unavailable("no copy")

    slots = [world.put(KEY, data, null=False) for data in (b"one", b"two", b"three")]
    world.keys[KEY][slots[1]] = world.keys[KEY][slots[1]]._replace(content=broken)
    with pytest.raises(fault):
        await world.sync(KEY)
    assert await world.restored() == {KEY: [b"one", b"three"]}


@run
async def test_neither_an_old_nor_a_future_time_hides_a_change_from_a_restore() -> None:
    world = CopierWorld()
    claimed_us = world.now_us
    for key, time_us in ((b"old", 5), (b"future", claimed_us + 900 * DAY_US)):
        world.put(key, b"data")
        world.keys[key]["null"] = world.keys[key]["null"]._replace(modified_us=time_us, changed_us=time_us)
        await world.sync(key, after_us=claimed_us)
    assert await world.restored(claimed_us) == {}
    assert len(await world.restored(claimed_us + 60_000_000)) == 2


@pytest.mark.parametrize("null", [True, False])
@pytest.mark.parametrize("apart", [True, False], ids=["copied apart", "copied together"])
@pytest.mark.parametrize("days", [(400, 0), (0, -400), (400, 0, -400, 0)])
@run
async def test_the_last_content_is_the_newest_whatever_the_clocks_said(
    null: bool, apart: bool, days: tuple[int, ...]
) -> None:
    """Goal: COPIER-6. New tags still send no content."""
    world = CopierWorld()
    for number, ahead in enumerate(days, 1):
        world.ahead_us = ahead * DAY_US
        slot = world.put(KEY, data := b"put %d" % number, null=null)
        if apart or number == len(days):
            await world.sync(KEY)
            assert (
                world.memory.files[max(name for name in world.memory.files if "_content_" in name)].data
                == data
            )
            assert (await world.restored())[KEY][-1] == data
    world.tag(KEY, slot, "later")
    assert (await world.sync(KEY)).files == 1 and not (await world.folder(KEY)).unrecorded()


@run
async def test_changes_keep_their_order_when_the_clock_goes_back() -> None:
    world = CopierWorld()
    for data in (b"first", b"second"):
        world.put(KEY, data)
        await world.sync(KEY)
        world.ahead_us -= DAY_US
    assert await world.restored() == {KEY: [b"second"]}
    world.remove(KEY)
    await world.sync(KEY)
    assert await world.restored() == {}


@run
async def test_odd_and_shortened_keys_are_synced_by_their_folders() -> None:
    world = CopierWorld()
    for key in ODD_KEYS:
        world.put(key, key)
    folders = [folder_of("photos", key) for key in ODD_KEYS]
    await world.copier.sync_folders(world, folders, deletions=True)
    for key in ODD_KEYS[::2]:
        world.remove(key)
    assert (await world.copier.sync_folders(world, folders, deletions=False)).files == 0
    assert await world.restored() == {key: [key] for key in ODD_KEYS}
    await world.copier.sync_folders(world, folders, deletions=True)
    assert await world.restored() == {key: [key] for key in ODD_KEYS[1::2]}


@pytest.mark.parametrize("kind", [Record, Content])
@pytest.mark.parametrize("encrypted", [False, True])
@run
async def test_a_flipped_bit_is_found_by_a_restore_and_a_check_and_then_mended(
    kind: type, encrypted: bool
) -> None:
    world = CopierWorld(for_identities(str(pyrage.x25519.Identity.generate())) if encrypted else PLAIN)
    world.put(KEY, b"some data")
    await world.sync(KEY)
    flip(world, name := files_of(world, kind)[0])
    with pytest.raises(TargetError) as raised:
        await world.restored()
    assert raised.value.cause == "damaged" and name in str(raised.value)
    folder = await world.folder(KEY)
    assert [(one.name, one.current) for one in (await world.copier.verify(folder)).damaged] == [(name, True)]
    await world.copier.sync_folders(world, [folder.name], deletions=True, distrusted={name})
    assert not (await world.copier.verify(await world.folder(KEY))).damaged
    assert await world.restored() == {KEY: [b"some data"]}


@run
async def test_damaged_content_is_current_although_a_superseded_record_names_it_too() -> None:
    """Goal: only current damage withdraws the claim, and is mended."""
    world = CopierWorld(PLAIN)
    world.put(KEY, b"some data")
    await world.sync(KEY)
    world.tag(KEY, "null", "private")
    await world.sync(KEY)
    flip(world, name := files_of(world, Content)[0])
    (damage,) = (await world.copier.verify(await world.folder(KEY))).damaged
    assert (damage.name, damage.current) == (name, True)


@run
async def test_a_record_that_was_moved_to_another_key_is_damaged() -> None:
    world = CopierWorld()
    world.put(KEY, b"data")
    await world.sync(KEY)
    world.memory.files.update(
        {name.replace("a.jpg", "b.jpg"): file for name, file in world.memory.files.items()}
    )
    with pytest.raises(TargetError, match="another name"):
        await world.restored()


async def deleted_world() -> CopierWorld:
    """A key that was written long before, and deleted just now; the keep is one day."""
    world = CopierWorld()
    await world.found()
    world.put(KEY, b"data")
    await world.sync(KEY)
    world.now_us += 100 * DAY_US
    world.remove(KEY)
    await world.sync(KEY)
    return world


@run
async def test_pruning_waits_for_both_clocks_and_says_so_first() -> None:
    world = await deleted_world()
    stranger = f"{folder_of('photos', KEY)}notes.txt"
    world.memory.files[stranger] = File(b"mine", 0)
    world.ahead_us = 1000 * DAY_US
    world.now_us += DAY_US - 1
    assert await world.prune() == 0
    world.ahead_us = -1
    world.now_us += 1
    assert await world.prune() == 0
    world.ahead_us, before = 0, len(world.memory.log)
    assert await world.prune(keep_s=86_401) == 0
    assert await world.prune() == 3
    assert world.memory.log[before].name.startswith(".atoll/pruned/")
    assert not files_of(world) and stranger in world.memory.files


@run
async def test_a_removal_that_a_slow_clock_has_dated_is_kept_by_its_listed_time() -> None:
    world = CopierWorld()
    await world.found()
    world.ahead_us = -100 * DAY_US
    world.put(KEY, b"data")
    await world.sync(KEY)
    world.remove(KEY)
    await world.sync(KEY)
    world.ahead_us = 0
    assert await world.prune() == 0


@run
async def test_a_refused_delete_is_no_failure_and_a_damaged_record_supersedes_nothing() -> None:
    world = await deleted_world()
    world.now_us += 2 * DAY_US
    world.memory.faults.refuses_deletes = True
    assert await world.prune() == 0
    assert world.memory.requests["delete"] == 1
    world.memory.faults.refuses_deletes = False
    for data in (b"good", b"lost"):
        world.put(KEY, data)
        await world.sync(KEY)
    del world.memory.files[files_of(world, Content)[-1]]
    world.now_us += 2 * DAY_US
    assert await world.prune() == 3
    assert [world.memory.files[name].data for name in files_of(world, Content)] == [b"good"]


@run
async def test_content_without_a_record_goes_late_and_only_if_a_second_listing_agrees() -> None:
    world = CopierWorld()
    found = await world.found()
    world.put(KEY, b"data")
    await world.sync(KEY)
    record = files_of(world, Record)[0]
    file = world.memory.files.pop(record)
    world.now_us += 7 * DAY_US
    assert await world.prune() == 0
    world.now_us += 2 * DAY_US
    listed = await world.folder(KEY)
    world.memory.files[record] = file
    assert await world.copier.prune(listed, await found.begin_pruning(world.store, world.now_us, 0)) == 0
    del world.memory.files[record]
    assert await world.prune() == 1


@run
async def test_content_whose_record_is_lost_is_kept_like_any_and_missed_by_a_restore() -> None:
    world = CopierWorld()
    await world.found()
    world.put(KEY, b"old")
    await world.sync(KEY)
    (record,), (content,) = files_of(world, Record), files_of(world, Content)
    world.now_us = then_us = world.now_us + 100 * DAY_US
    world.put(KEY, b"new")
    await world.sync(KEY)
    del world.memory.files[record]
    assert await world.prune() == 0
    folder = await world.folder(KEY)
    assert unrecorded_contents(folder, then_us, world.now_us) == [content]
    assert unrecorded_contents(folder, world.now_us, world.now_us) == []
    assert unrecorded_contents(folder, None, then_us) == [], "the newest state may be later than the claim"
    world.now_us += 2 * DAY_US
    assert await world.prune() == 1


@pytest.mark.parametrize("null", [True, False])
@pytest.mark.parametrize("key", [KEY, b"x" * 1024], ids=len)
@run
async def test_a_version_that_goes_before_it_has_a_record_is_not_missed_by_a_restore(
    key: bytes, null: bool
) -> None:
    """Goal: COPIER-5. It hides no record that is really lost."""
    world = CopierWorld()
    if not null:
        world.put(key, b"stays", null=False)
    slot = world.put(key, b"goes", null=null)
    await world.sync(key)
    del world.memory.files[files_of(world, Record)[-1]]
    then_us = world.now_us
    world.remove(key, slot)
    name = folder_of(world.name, key)
    assert (await world.copier.sync_folders(world, [name], deletions=False)).files == 0
    assert [(await world.copier.sync_folders(world, [name], deletions=True)).files for _ in range(2)] == [
        1,
        0,
    ]
    assert unrecorded_contents(await world.folder(key), None, world.now_us) == []
    assert (
        unrecorded_contents(await world.folder(key), then_us, world.now_us) == files_of(world, Content)[-1:]
    )
    assert await world.restored() == ({} if null else {key: [b"stays"]})
    for record in files_of(world, Record):
        del world.memory.files[record]
    assert unrecorded_contents(await world.folder(key), None, world.now_us) == files_of(world, Content)[:-1]


@run
async def test_a_jump_of_the_only_clock_prunes_nothing_early() -> None:
    """Goal: BACKUP-2 for a folder."""
    world = CopierWorld()
    await world.found(keep_s=5 * 86_400)

    async def day_passes() -> int:
        world.now_us += DAY_US
        await write_claim(world.store, world.now_us)
        found = await marks.Marks.read(world.store)
        pruning = await found.begin_pruning(world.store, world.now_us, 0, shares_clock=True)
        await thin_claims(world.store, found.pruned_us)
        return await world.copier.prune(await world.folder(KEY), pruning)

    await write_claim(world.store, world.now_us)
    for data in (b"old", b"new"):
        world.put(KEY, data)
        await world.sync(KEY)
    assert [await day_passes() for _ in range(2)] == [0, 0]
    world.now_us += 365 * DAY_US
    assert [await day_passes() for _ in range(3)] == [0, 2, 0]


@run
async def test_strangers_in_the_middle_of_a_folder_do_not_split_it() -> None:
    world = CopierWorld()
    world.put(KEY, b"data")
    await world.sync(KEY)
    between = f"{files_of(world)[0]}/x"
    world.memory.files |= {between: File(b"", 0), "README": File(b"", 0), "photos/b@/x": File(b"", 0)}
    (folder,) = [one async for one in folders_in(world.store)]
    assert folder.is_intact(*folder.at()) and Entry(between, 0, 0) not in folder.entries.values()


@run
async def test_a_late_record_brings_nothing_back_if_the_first_removal_never_arrives() -> None:
    """Goal: COPIER-4, with two late files in a slot."""
    world = CopierWorld()
    world.put(KEY, b"data")
    await world.sync(KEY)
    (record,) = (name for name in world.memory.files if "_record_" in name)
    late = world.memory.files.pop(record)
    world.remove(KEY)
    world.memory.faults.full = True
    with pytest.raises(PutOutcomeUnknown) as doubt:
        await world.sync(KEY, distrusted=[record])
    world.memory.faults.full = False
    await world.sync(KEY, distrusted=[record, doubt.value.name])
    await world.store.put(record, late.data)
    assert await world.restored() == {}


@run
async def test_a_removal_that_arrives_late_does_not_hide_a_version_that_is_back() -> None:
    """Goal: COPIER-4."""
    world = CopierWorld()
    world.put(KEY, b"data")
    item = world.keys[KEY]["null"]
    await world.sync(KEY)
    world.remove(KEY)
    world.memory.faults.full = True
    with pytest.raises(PutOutcomeUnknown) as doubt:
        await world.sync(KEY)
    world.memory.faults.full, world.keys[KEY]["null"] = False, item
    await world.sync(KEY, distrusted=[doubt.value.name])
    await world.store.put(doubt.value.name, b"")
    assert await world.restored() == {KEY: [b"data"]}


@run
async def test_no_removal_is_recorded_for_a_key_that_was_stored_again_meanwhile() -> None:
    """Goal (BACKUP-1): the removal's time would lie after that of the new object."""

    class Overtaken(CopierWorld):
        async def gone_us(self, key: bytes, version: str, null: bool) -> int:
            self.put(key, b"new")
            return self.now_us + 1

    world = Overtaken()
    world.put(KEY, b"old")
    await world.sync(KEY)
    world.remove(KEY)
    await world.sync(KEY)
    assert await world.restored(world.now_us) == {KEY: [b"new"]}


@pytest.mark.parametrize("damage", ["other plain hash", "other bytes", "grown"])
def test_a_reader_never_gets_the_end_of_a_wrong_content(damage: str) -> None:
    """Goal (BACKUP-4): so nothing downstream can take it for complete."""

    async def main() -> None:
        world, blocks = CopierWorld(), []
        world.put(KEY, b"data")
        await world.sync(KEY)
        (record,), (name,) = (await world.folder(KEY)).at(), files_of(world, Content)
        described = await read_record(world.store, PLAIN, record)
        if damage == "other plain hash":
            described = described._replace(hash="0" * 64)
        else:
            await world.store.put(name, b"date" if damage == "other bytes" else bytes(3 * BLOCK_BYTES))
        with pytest.raises(TargetError) as caught:
            async for block in read_content(world.store, PLAIN, record, described):
                blocks.append(block)
        assert caught.value.cause == "damaged" and not blocks

    asyncio.run(main())
