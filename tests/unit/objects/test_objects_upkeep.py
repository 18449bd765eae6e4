"""Upkeep: the worker that carries out lifecycle rules and finishes what crashed gateways left undone."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import pytest

from atoll.errors import NotFound, Unavailable
from peer.objects import callers
from peer.objects.conditions import Conditions
from peer.objects.heads import (
    CLOSED_FOR_RESTORE,
    ENABLED,
    KEPT,
    NEVER,
    SUSPENDED,
    Attributes,
    Bucket,
    Unsettled,
)
from peer.objects.lifecycle import upkeep
from peer.objects.lifecycle.rules import SETTING
from peer.objects.lifecycle.upkeep import STARTING_S
from peer.objects.multipart.parts import UploadRows
from peer.objects.store import ObjectPut
from peer.objects.versions.history import History
from peer.replication.ballot import NONE
from peer.replication.keys import HISTORY, PART, UPLOAD, unescaped
from peer.replication.messages import ACCEPT
from peer.replication.registers.coordinator import Assign
from peer.replication.registers.shard_gates import CLOSED, ShardGateRefused
from tests.support.objects.tended import DAY_S, UpkeepPeers, complete
from tests.support.objects.world import Body
from tests.support.replication.chunks import LARGE, Store, simulate_stores
from tests.support.replication.world import POWER, SimPeers, error_of


def simulate(scenario: Callable[[UpkeepPeers], Awaitable[None]], versioning: int = NEVER) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        cluster = UpkeepPeers(world, stores)
        await cluster.a.buckets.create("bucket", 4)
        if versioning != NEVER:
            await cluster.a.buckets.set_versioning("bucket", versioning)
        await scenario(cluster)

    simulate_stores(run)


# --- rules


def test_matching_objects_expire_after_the_days_of_their_rule() -> None:
    """Goal: objects that match a rule are deleted after its number of days, each by one peer. Others stay."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"filter": {"prefix": "old/"}, "expire": {"days": 2}})
        for number in range(20):
            await cluster.put(b"old/%d" % number)
        await cluster.put(b"kept")
        await cluster.put(b"old/large", LARGE)
        await cluster.run()
        assert len(await cluster.keys()) == 22
        await asyncio.sleep(3 * DAY_S)
        await cluster.put(b"old/new")
        await cluster.run()
        assert sorted(await cluster.keys()) == [b"kept", b"old/new"]
        assert cluster.count("expired") == 21
        assert all(one.detail["expired"] for one in cluster.upkeep), "they share the work"

    simulate(scenario)


@pytest.mark.parametrize("versioning", [NEVER, ENABLED])
def test_the_marker_of_a_private_folder_expires_only_after_its_contents(versioning: int) -> None:
    async def scenario(cluster: UpkeepPeers) -> None:
        async def current_keys() -> list[bytes]:
            entries = (await cluster.a.versions("bucket")).entries
            return [one.key for one in entries if one.latest and not one.head.is_marker]

        await cluster.set_rules({"expire": {"days": 2}})
        for key, mode in [
            (b".atoll-top/", "040700"),
            (b"d/", "040750"),
            (b"d/e/", "040700"),
            (b"open/", "040755"),
        ]:
            attributes = Attributes("application/x-directory", {"mode": mode})
            await cluster.a.write("bucket", key, Body(b""), ObjectPut(attributes, size=0))
        await asyncio.sleep(3 * DAY_S)
        for key in (b"d/a", b"open/a"):
            await cluster.put(key)
        await cluster.run()
        assert await current_keys() == [b".atoll-top/", b"d/", b"d/a", b"open/a"]
        await asyncio.sleep(3 * DAY_S)
        for _ in range(3):
            await cluster.run()
        assert not await current_keys()

    simulate(scenario, versioning)


@pytest.mark.parametrize("way", ["copy", "rewind", "remove the marker", "remove the newer version"])
def test_the_age_of_a_restored_object_counts_from_the_restore(way: str) -> None:
    async def scenario(cluster: UpkeepPeers) -> None:
        objects, rule = cluster.a, {"expire": {"days": 2}}
        await cluster.set_rules(rule)
        await objects.rights.change("bucket", {SETTING: json.dumps({"rules": [rule]})})
        old = await cluster.put(b"key")
        await asyncio.sleep(4 * DAY_S)
        if way == "remove the newer version":
            above = await cluster.put(b"key", b"newer")
        else:
            above = (await objects.delete("bucket", b"key")).version
        source = await objects.find("bucket", b"key", version=old)
        if way == "copy":
            await objects.copies.copy(source, "bucket", b"key")
        elif way == "rewind":
            await objects.rewinding.restore(source, "bucket", b"key", Conditions(), None)
        else:
            await objects.delete("bucket", b"key", version=above)
        await cluster.run()
        assert (await objects.find("bucket", b"key")).head.etag == source.head.etag
        await asyncio.sleep(4 * DAY_S)
        await cluster.run()
        assert cluster.count("expired") == 1

    simulate(scenario, ENABLED)


def test_rules_rest_while_a_bucket_is_closed() -> None:
    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"expire": {"days": 1}})
        await cluster.put(b"key")
        await asyncio.sleep(3 * DAY_S)
        for closed, expired in ((True, 0), (None, 1)):
            bucket = await cluster.a.buckets.find("bucket")
            await cluster.a.buckets.set_more(bucket, CLOSED_FOR_RESTORE, closed, obeyed=True)
            await cluster.run()
            assert cluster.count("expired") == expired

    simulate(scenario)


def test_a_leap_of_the_clock_lets_no_object_version_or_upload_expire() -> None:
    """Goal (CLOCK-2): also not a version that is old enough by its own date, but was only just replaced."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules(
            {"expire": {"days": 1}, "expire_old": {"days": 1}, "abort_uploads": {"days": 1}}
        )
        await cluster.put(b"key")
        await asyncio.sleep(3 * DAY_S)
        await cluster.put(b"key")
        await cluster.begin(b"upload")
        cluster.world.leap()
        await cluster.run()
        assert cluster.count("expired") == 0

    simulate(scenario, ENABLED)


def test_an_object_replaced_just_before_its_expiry_is_not_deleted() -> None:
    """Goal (UPKEEP-1): an object that a client replaces between upkeep's decision and the deletion is not deleted."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"expire": {"days": 1}})
        await cluster.put(b"key", b"old")
        await asyncio.sleep(3 * DAY_S)
        await expire_late(cluster, lambda _: cluster.put(b"key", b"new"))
        assert (await cluster.a.find("bucket", b"key")).inline == b"new"
        assert cluster.count("expired") == 0 and not any(one.last_error for one in cluster.upkeep)

    simulate(scenario)


async def expire_late(cluster: UpkeepPeers, before: Callable[[Any], Awaitable[object]]) -> None:
    """Run a pass of each peer, and call `before` just before each deletion of an expired version. Its argument is the peer's
    original `delete`."""
    for one, objects in zip(cluster.upkeep, cluster.all, strict=True):
        delete = objects.delete

        async def late(*arguments: Any, delete: Any = delete, **named: Any) -> Any:
            await before(delete)
            return await delete(*arguments, **named)

        objects.delete = late  # type: ignore[method-assign]
        await complete(one)
        objects.delete = delete  # type: ignore[method-assign]


def test_an_object_retagged_just_before_its_expiry_is_not_deleted() -> None:
    """Goal (UPKEEP-1): an object that loses the rule's tag between upkeep's decision and the deletion is not deleted."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"filter": {"tags": {"for": "now"}}, "expire": {"days": 1}})
        await cluster.put(b"key", tags={"for": "now"})
        await asyncio.sleep(3 * DAY_S)
        await expire_late(cluster, lambda _: cluster.b.retag("bucket", b"key", {"for": "ever"}))
        assert (await cluster.a.find("bucket", b"key")).head.tags == {"for": "ever"}
        await cluster.b.retag("bucket", b"key", {"for": "now"})
        await cluster.run()
        assert await cluster.keys() == [] and cluster.count("expired") == 1

    simulate(scenario)


@pytest.mark.parametrize("marker", [False, True])
def test_an_old_version_that_is_current_again_is_not_lost(marker: bool) -> None:
    """Goal (UPKEEP-1): a client removes the latest version just before the old one expires. The old version or delete marker
    is current again, and is not deleted."""

    async def scenario(cluster: UpkeepPeers) -> None:
        before = await cluster.put(b"key")
        if marker:
            before = (await cluster.b.delete("bucket", b"key")).version or ""
        latest = await cluster.put(b"key")
        await cluster.set_rules({"expire_old": {"days": 1, "keep": 0}})
        await asyncio.sleep(3 * DAY_S)
        await expire_late(cluster, lambda delete: delete("bucket", b"key", version=latest))
        newest = (await cluster.c.versions("bucket")).entries[0]
        assert (newest.head.version, newest.latest) == (before, True)

    simulate(scenario, ENABLED)


@pytest.fixture(params=[500, 2])
def page(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Have upkeep read the versions of a key in one page, or in several."""
    monkeypatch.setattr(upkeep, "VERSIONS_PER_PAGE", request.param)


@pytest.mark.usefixtures("page")
def test_old_versions_and_delete_markers_expire() -> None:
    """Goal: old versions expire except for the `keep` newest ones. If the current version expires, a delete marker hides it.
    The marker is removed once no version is left."""

    async def scenario(cluster: UpkeepPeers) -> None:
        versions = [await cluster.put(b"key", b"%d" % number) for number in range(5)]
        await cluster.set_rules({"expire_old": {"days": 1, "keep": 2}})
        await cluster.run()
        assert len(await cluster.keys(HISTORY)) == 4
        await asyncio.sleep(2 * DAY_S)
        await cluster.run()
        for version in versions[:2]:
            assert isinstance(await error_of(cluster.b.find("bucket", b"key", version=version)), NotFound)
        for number in (2, 3, 4):
            found = await cluster.b.find("bucket", b"key", version=versions[number])
            assert found.inline == b"%d" % number
        assert (await cluster.b.find("bucket", b"key")).head.version == versions[4]

        await cluster.set_rules({"expire": {"days": 1}, "expire_old": {"days": 1}})
        await cluster.run()
        assert await cluster.keys(HISTORY), "the current version is an old one from now on"
        await asyncio.sleep(3 * DAY_S)
        await cluster.run()
        await cluster.run()  # no version is left behind the marker
        assert await cluster.keys() == await cluster.keys(HISTORY) == []

    simulate(scenario, ENABLED)


def test_a_pass_over_changed_keys_reads_all_pages_of_a_history(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upkeep, "ROWS_PER_PAGE", 2)

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"expire_old": {"days": 1, "keep": 2}})
        await cluster.run()
        for _ in range(7):
            await cluster.put(b"key")
        await asyncio.sleep(2 * DAY_S)
        for worker in cluster.upkeep:
            worker._next_s = 0.0  # `start` would have it read everything
            while await worker.step():
                pass
        assert len(await cluster.keys(HISTORY)) == 2

    simulate(scenario, ENABLED)


def test_a_stale_owner_does_not_count_removed_versions_towards_keep() -> None:
    """Goal (UPKEEP-2): if the peer that judges has missed the removal of newer versions, these do not count for `keep`, and
    no further version is deleted."""

    async def scenario(cluster: UpkeepPeers) -> None:
        versions = [await cluster.put(b"key", b"%d" % number) for number in range(5)]
        known = await cluster.a.buckets.find("bucket")
        owner = cluster.a._replica.epoch.table.owners(known.objects(POWER).row_key(b"key")[2])[0]
        judge = next(one for one in cluster.upkeep if one._replica.me == owner)
        gateway = next(one for one in cluster.all if one._replica.me != owner)
        lagging = next(store.peer for store in cluster.stores if store.peer.id == owner)
        with cluster.world.lost(ACCEPT, to=lagging):
            for version in versions[2:4]:
                await gateway.delete("bucket", b"key", version=version)
        await cluster.set_rules({"expire_old": {"days": 1, "keep": 2}})
        await asyncio.sleep(2 * DAY_S)
        await complete(judge)
        assert len(await cluster.keys(HISTORY)) == 2, "two old ones are left, and two are kept"

    simulate(scenario, ENABLED)


@pytest.mark.usefixtures("page")
def test_the_null_version_expires_by_its_age_not_by_its_row_order() -> None:
    """Goal: the null version expires in the order of its time, although its row comes before those of all other versions."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.put(b"key", b"null")
        await cluster.a.buckets.set_versioning("bucket", ENABLED)
        versions = [await cluster.put(b"key", b"%d" % number) for number in range(3)]
        await cluster.set_rules({"expire_old": {"days": 1, "keep": 2}})
        await asyncio.sleep(2 * DAY_S)
        await cluster.run()
        assert isinstance(await error_of(cluster.b.find("bucket", b"key", version="null")), NotFound)
        for version in versions:
            await cluster.b.find("bucket", b"key", version=version)

    simulate(scenario, SUSPENDED)


def test_a_current_version_already_copied_to_history_does_not_expire_as_old() -> None:
    """Goal: a gateway died after it copied the current version into history and before it replaced it. That version does not
    expire as an old one."""

    async def scenario(cluster: UpkeepPeers) -> None:
        version = await cluster.put(b"key")
        history = History(cluster.a._replica, await cluster.a.buckets.find("bucket"), b"key")
        assert await history.keep(await history._read_head()) == NONE and await cluster.keys(HISTORY)
        await cluster.set_rules({"expire_old": {"days": 1}})
        await asyncio.sleep(3 * DAY_S)
        await cluster.run()
        found = (await cluster.a.find("bucket", b"key")).head
        assert found.version == version and cluster.count("expired") == 0
        assert found.flags & KEPT, "else it would be counted twice"

    simulate(scenario, ENABLED)


def test_unfinished_uploads_are_aborted() -> None:
    """Goal: uploads that match a rule are aborted after its number of days, with their parts. Younger uploads and those of
    other keys can be completed."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"filter": {"prefix": "a/"}, "abort_uploads": {"days": 1}})
        uploads = {key: await cluster.begin(key) for key in (b"a/old", b"kept")}
        await asyncio.sleep(2 * DAY_S)
        uploads[b"a/new"] = await cluster.begin(b"a/new")
        await cluster.run()
        error = await error_of(cluster.a.multipart.parts("bucket", b"a/old", uploads.pop(b"a/old")))
        assert error.code == "NoSuchUpload"
        for key, upload in uploads.items():
            await cluster.c.multipart.complete("bucket", key, upload, None)
        assert sorted(await cluster.keys()) == [b"a/new", b"kept"]
        await asyncio.sleep(1.0)  # parts are deleted after the answer
        assert cluster.count("expired") == 1 and await cluster.keys(PART) == await cluster.keys(UPLOAD) == []

    simulate(scenario)


def test_an_editors_upload_is_aborted_once_it_is_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: UPKEEP-6, without a lifecycle rule. The owner's own upload stays."""
    monkeypatch.setattr(upkeep, "ABANDONED_S", 100)

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.begin(b"own")
        monkeypatch.setattr(callers, "payer", lambda: b"maker-id")
        await cluster.begin(b"idle")
        busy = await cluster.begin(b"busy")
        await asyncio.sleep(0.6 * upkeep.ABANDONED_S)
        await cluster.b.multipart.put_part("bucket", b"busy", busy, 2, Body(b"x"), size=1)
        for uploads, parts in ((3, 4), (2, 3), (1, 1)):
            await cluster.run()
            await asyncio.sleep(0.6 * upkeep.ABANDONED_S)
            assert (len(await cluster.keys(UPLOAD)), len(await cluster.keys(PART))) == (uploads, parts)

    simulate(scenario, ENABLED)


def test_an_editors_new_upload_stays_although_it_has_no_part(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: until the first part arrives, UPKEEP-6 counts from the beginning of the upload."""
    monkeypatch.setattr(upkeep, "ABANDONED_S", 100)

    async def scenario(cluster: UpkeepPeers) -> None:
        monkeypatch.setattr(callers, "payer", lambda: b"maker-id")
        await cluster.b.multipart.begin("bucket", b"new", content_type="")
        for uploads in (1, 0):
            await asyncio.sleep(0.6 * upkeep.ABANDONED_S)
            await cluster.run()
            assert len(await cluster.keys(UPLOAD)) == uploads

    simulate(scenario, ENABLED)


# --- what crashed gateways left


def test_rows_left_by_interrupted_aborts_and_completions_are_deleted() -> None:
    """Goal: upkeep deletes the parts that an interrupted abort left, and the rows of an upload whose object exists. Open
    uploads keep their parts."""

    async def scenario(cluster: UpkeepPeers) -> None:
        multipart = cluster.a.multipart
        uploads = {key: await cluster.begin(key) for key in (b"aborted", b"completed", b"open")}
        multipart._drop_parts = lambda *_: None  # type: ignore[method-assign]
        await multipart.abort("bucket", b"aborted", uploads[b"aborted"])

        async def dies(_: UploadRows) -> None:
            return

        multipart._end = dies  # type: ignore[method-assign]
        await multipart.complete("bucket", b"completed", uploads[b"completed"], None)
        del multipart.__dict__["_drop_parts"], multipart.__dict__["_end"]
        assert len(await cluster.keys(PART)) == 3
        await asyncio.sleep(120.0)
        await cluster.run()
        assert [unescaped(column)[0] for column in await cluster.keys(PART)] == [b"open"]
        assert [unescaped(column)[0] for column in await cluster.keys(UPLOAD)] == [b"open"]
        assert await cluster.keys() == [b"completed"]

    simulate(scenario)


def test_leftover_delete_markers_move_to_history_and_removals_are_finished() -> None:
    """Goal: upkeep moves a delete marker out of the head into history, and finishes an interrupted removal of a version."""

    async def scenario(cluster: UpkeepPeers) -> None:
        for objects in cluster.all:
            objects._tidy = lambda *_: None  # type: ignore[method-assign]
        first = await cluster.put(b"removed")
        await cluster.put(b"removed")
        await cluster.put(b"deleted")
        await cluster.c.delete("bucket", b"deleted")
        known = await cluster.a.buckets.find("bucket", cached=True)
        registers = cluster.a._replica.registers
        row = known.objects(POWER).row_key(b"removed")
        head = (await cluster.a.find("bucket", b"removed")).head
        mark = Unsettled(registers.clock.next(), head.place, False)
        await registers.change(row, lambda _: Assign(mark.encode()), gate=known.generation)
        assert sorted(await cluster.keys()) == [b"deleted", b"removed"]
        await cluster.run()
        assert await cluster.keys() == [b"removed"]
        assert (await cluster.a.find("bucket", b"removed")).head.version == first
        assert cluster.count("tidied") == 2

    simulate(scenario, ENABLED)


def test_a_null_version_that_is_current_again_is_not_lost() -> None:
    """Goal (VERSION-2): an object from before versioning is replaced, then becomes current again as the new version is
    removed. Upkeep keeps its row in history, which the head relies on, so that it is still a version after the next put."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.put(b"key", b"before")
        await cluster.a.buckets.set_versioning("bucket", ENABLED)
        removed = await cluster.put(b"key")
        await cluster.a.delete("bucket", b"key", version=removed)
        await cluster.run()
        assert cluster.count("tidied") == 0 and len(await cluster.keys(HISTORY)) == 1
        latest = await cluster.put(b"key")
        assert (await cluster.a.find("bucket", b"key", version="null")).inline == b"before"
        listed = (await cluster.b.versions("bucket")).entries
        assert [one.head.version for one in listed] == [latest, "null"]

    simulate(scenario)


def test_a_stalled_bucket_deletion_is_finished() -> None:
    """Goal: a gateway died after it marked a bucket for deletion and before the deletion was decided. A pass of upkeep
    deletes the bucket without any request."""

    async def scenario(cluster: UpkeepPeers) -> None:
        async def dies(_: Bucket) -> None:
            raise NotFound("the gateway died")

        cluster.a.buckets._decide = dies  # type: ignore[assignment]
        await error_of(cluster.a.buckets.delete("bucket"))
        del cluster.a.buckets.__dict__["_decide"]
        await asyncio.sleep(20)
        await cluster.run()
        found, _ = await cluster.b.buckets.page("", 10)
        assert not found

    simulate(scenario)


def test_rows_of_a_bucket_that_is_gone_are_deleted() -> None:
    """Goal (UPKEEP-3): upkeep deletes the settings of a deleted bucket and rows that reached an owner after its gates
    closed. Rows of other buckets stay, also of one that is still being deleted."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.a.buckets.create("other", 4)
        for name in ("bucket", "other"):
            await cluster.a.settings.set(name, "policy", b"x")
        known = await cluster.a.buckets.find("bucket")
        await cluster.a.buckets.delete("bucket")
        row, passes = known.objects(POWER).row_key(b"late"), -2 - (known.generation + 1)
        registers = cluster.a._replica.registers
        await registers.change(row, lambda _: Assign(b"late"), gate=passes)
        await cluster.run()
        assert (await registers.read(row, gate=passes)).payload is None
        assert cluster.count("strays") == 2
        assert await cluster.b.settings.get("other", "policy") == b"x"

        other = await cluster.a.buckets.find("other")
        await cluster.put(b"key", bucket="other")
        await cluster.a.buckets._set_gates(other, CLOSED, other.generation + 1)  # its deletion stops here
        await cluster.run()
        row = other.objects(POWER).row_key(b"key")
        assert (await registers.read(row, gate=-2 - (other.generation + 1))).payload is not None
        assert cluster.count("strays") == 2

    simulate(scenario)


def test_many_closed_gates_take_several_steps_and_none_is_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upkeep, "GATES_PER_STEP", 1)

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.a.buckets.create("gone", 64)
        known = await cluster.a.buckets.find("gone")
        await cluster.a.buckets.delete("gone")
        for number in range(40):
            row, passes = known.objects(POWER).row_key(b"%d" % number), -2 - (known.generation + 1)
            await cluster.a._replica.registers.change(row, lambda _: Assign(b"late"), gate=passes)
        await cluster.upkeep[0].step()
        assert 0 < cluster.upkeep[0]._partition < upkeep.PARTITIONS_PER_STEP
        await cluster.run()
        assert cluster.count("strays") == 40

    simulate(scenario)


# --- the walk


def test_a_pass_resumes_at_its_stored_position_after_a_restart() -> None:
    """Goal: after a restart a pass goes on at its stored position, and the next pass begins at the first bucket."""

    async def scenario(cluster: UpkeepPeers) -> None:
        for number in range(8):
            await cluster.a.buckets.create(f"bucket-{number}", 1)
        one = cluster.upkeep[0]
        while one._at.done < "bucket-3":
            await one.step()
        await one._save_position()
        again = cluster.make(0)
        assert again._at == one._at
        await again.step()
        assert again._at.done == "bucket-4"
        await complete(again)
        assert cluster.make(0)._at.done == ""

    simulate(scenario)


def test_an_object_that_a_resumed_pass_skipped_still_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a pass that resumes within a bucket does not know when the earlier rows are due, so the next one reads them."""
    monkeypatch.setattr(upkeep, "ROWS_PER_PAGE", 1)

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"expire": {"days": 2}})
        await cluster.put(b"key")
        await cluster.run()
        (number,) = (number for number, one in enumerate(cluster.upkeep) if one.detail["rows"])
        one = cluster.make(number)
        one.start()
        while not one.detail["rows"]:
            await one.step()
        await one._save_position()

        peer = cluster.stores[number].peer
        again = upkeep.Upkeep(peer.replica, peer.rows, cluster.all[number], pass_every_s=DAY_S, day_s=DAY_S)
        assert again._at.row
        for _ in range(5):  # without `start`, which would read everything
            while await again.step():
                pass
            await asyncio.sleep(DAY_S)
        assert await cluster.keys() == []

    simulate(scenario)


def test_a_pass_goes_on_after_an_empty_page(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a pass goes on after a page of the listing that has no buckets, and the next pass lists from the start."""

    async def scenario(cluster: UpkeepPeers) -> None:
        listed = cluster.a.buckets.page
        asked: list[str] = []

        async def empty_first(after: str, limit: int) -> tuple[Sequence[Bucket], str | None]:
            assert after not in asked
            asked.append(after)
            return await listed(after, limit) if after else ([], "abandoned")

        monkeypatch.setattr(cluster.a.buckets, "page", empty_first)
        for _ in range(2):
            asked.clear()
            await complete(cluster.upkeep[0])
            assert asked == ["", "abandoned"]

    simulate(scenario)


def test_a_bucket_that_fails_does_not_stop_the_others() -> None:
    """Goal: if the rules of one bucket cannot be read, the worker reports that as its error, handles the other buckets, and
    begins the next pass within 300 s. A pass without errors clears the report."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.a.buckets.create("next", 1)
        await cluster.a.settings.set("bucket", SETTING, b"damaged")
        await cluster.set_rules({"expire": {"days": 1}}, bucket="next")
        await cluster.put(b"key", bucket="next")
        await asyncio.sleep(2 * DAY_S)
        await cluster.run()
        assert await cluster.keys(bucket="next") == []
        assert all("lifecycle rules of a bucket cannot be read" in one.last_error for one in cluster.upkeep)
        assert all(one.due_s() - one.env.now() <= 300 for one in cluster.upkeep)
        await cluster.a.settings.set("bucket", SETTING, None)
        await cluster.run()
        assert not any(one.last_error for one in cluster.upkeep)
        assert all(one.due_s() - one.env.now() > 3000 for one in cluster.upkeep)

    simulate(scenario)


def test_a_head_in_a_later_format_is_reported_and_does_not_stop_the_pass() -> None:
    """Goal: a head in a later format is left as it is and reported. Other objects of the bucket expire."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"expire": {"days": 1}})
        known = await cluster.a.buckets.find("bucket")
        row = known.objects(POWER).row_key(b"later")
        await cluster.a._replica.registers.change(row, lambda _: Assign(b"\x91\x09"), gate=known.generation)
        for number in range(8):
            await cluster.put(b"%d" % number)
        await asyncio.sleep(2 * DAY_S)
        await cluster.run()
        assert await cluster.keys() == [b"later"]
        assert any("upgrade this peer" in one.last_error for one in cluster.upkeep)

    simulate(scenario)


def test_the_next_living_owner_takes_over() -> None:
    """Goal: if the first owner of a shard is dead, another owner handles its objects."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"expire": {"days": 1}})
        for number in range(10):
            await cluster.put(b"%d" % number)
        await asyncio.sleep(2 * DAY_S)
        dead = cluster.stores[2].peer
        dead.crash()
        cluster.world.network.given_up |= {(store.peer.id, dead.id) for store in cluster.stores[:2]}
        await asyncio.gather(*map(complete, cluster.upkeep[:2]))
        assert await cluster.keys() == []

    simulate(scenario)


@pytest.mark.parametrize("versioning", [NEVER, ENABLED])
def test_a_pass_ends_and_expires_nothing_if_the_gates_of_the_bucket_are_closed(versioning: int) -> None:
    """Goal: if a bucket's gates have closed before a pass, none of its objects expires and the pass still ends."""

    async def scenario(cluster: UpkeepPeers) -> None:
        await cluster.set_rules({"expire": {"days": 1}})
        await cluster.put(b"key")
        await asyncio.sleep(2 * DAY_S)
        known = await cluster.a.buckets.find("bucket")
        await cluster.a.buckets._set_gates(known, CLOSED, known.generation + 1)
        await cluster.run()
        assert cluster.count("expired") == 0
        gate = known.generation
        row = known.objects(POWER).row_key(b"key")
        assert isinstance(await error_of(cluster.a._replica.registers.read(row, gate=gate)), ShardGateRefused)

    simulate(scenario, versioning)


def test_other_peers_that_are_not_up_yet_are_no_failure_at_first() -> None:
    async def scenario(cluster: UpkeepPeers) -> None:
        cluster.world.isolate(cluster.stores[0].peer)
        began_s = cluster.world.now
        with pytest.raises(Unavailable):
            for _ in range(1000):
                await cluster.upkeep[0].step()
                await asyncio.sleep(0.5)
        assert cluster.world.now - began_s >= STARTING_S

    simulate(scenario)
