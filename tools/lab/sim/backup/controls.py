"""Negative controls of the backup. Each replaces one method of the product, and has a schedule that needs it."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import AsyncMock, patch

from peer.replication.keys import partition_in
from peer.replication.messages import ACCEPT, BALLOT, READ
from peer.services.backup import takeover
from peer.services.backup.copier import Copier
from peer.services.backup.journal import Cursor, Journal, PullResult
from peer.services.backup.leader.backlog import Backlog, Job
from peer.services.backup.leader.claim_task import ClaimTask
from peer.services.backup.leader.continuity import Continuity
from peer.services.backup.leader.inventory_writer import InventoryWriter
from peer.services.backup.leader.target_monitor import TargetMonitor
from peer.services.backup.objects import BucketArea
from peer.services.backup.sync_pass import SyncPass
from peer.services.backup.target.folders import Folder, Horizon, read_folder
from peer.services.backup.target.inventory import INVENTORIES, Line
from peer.services.backup.target.inventory_check import InventoryCheck, Loss
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.names import folder_of
from peer.services.backup.target.pruning import Pruning
from tools.lab.sim.backup.drill import Drill
from tools.lab.sim.backup.world import ENGINE, BackupOptions, BackupWorld, run_backup_seed
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.control import Control, Replaced, answering, by_name, wrapped
from tools.lab.sim.judges import linear
from tools.lab.sim.objects.ending import BUCKET
from tools.lab.sim.objects.version_clients import VERSIONED

KEEP_S = 20
SCHEDULED = BackupOptions(
    peers=3, versions=0.0, in_parts=0.0, keep_s=KEEP_S, engine=replace(ENGINE, compare_s=8.0),
)  # fmt: skip


def _control(
    name: str, breaks: str, schedule: Callable[[Any], Awaitable[None]], replaced: Replaced, versions: bool = False
) -> Control:  # fmt: skip
    """`versions`: whether the schedule needs the bucket with versions."""
    simulate = partial(run_backup_seed, options=replace(SCHEDULED, schedule=schedule, versions=versions))
    return Control(name, breaks, [replaced], simulate, 8, ("BACKUP-",))


async def _put(world: BackupWorld, key: str = "k0", peer: SimPeer | None = None) -> None:
    await world.operate("c1", peer or world.cluster.peers[0], linear.PUT, key, chunks=0)


async def power_loss_after_a_put(world: BackupWorld) -> None:
    """All journals that have noted a put are lost before the leader has read one."""
    await _put(world)
    await world.nemesis.power_loss()
    await world.until_complete()


async def restarts_after_a_put(world: BackupWorld) -> None:
    """All peers restart twice before a put is copied."""
    world.target.faults.down = True
    await _put(world)
    for _ in range(2):
        await world.restart_cleanly(world.cluster.peers)
    world.target.faults.down = False
    await world.until_complete()


def _without_saved_entries(pull: Callable[..., PullResult], journal: Journal, cursor: Cursor) -> PullResult:
    result = pull(journal, cursor)
    return result._replace(entries=[]) if result.entries and cursor.journal != journal.id else result


async def snapshot_started_twice(world: BackupWorld) -> None:
    """The stopped cluster's disks are copied. It starts, copies a new object, and is rolled back before its first claim."""
    peers, value = world.cluster.peers, world.new_value(0)
    await asyncio.gather(*map(world.stop_cleanly, peers))
    snapshots = {peer: peer.disk.copy() for peer in peers}
    with patch.object(ClaimTask, "write_claim", answering(None)):
        for peer in peers:
            peer.start()
        await world.nemesis.until(lambda: all(peer.serving for peer in peers), 10.0)
        put = partial(world.stores[peers[0].name].objects.put, size=None, content_type=value)
        await peers[0].request(lambda: put(BUCKET, b"undone", world.body(value)))
        await asyncio.sleep(3.0)
    for peer, snapshot in snapshots.items():
        peer.crash()
        peer.disk = snapshot
    for peer in snapshots:
        peer.start()
    if not await world.until_complete(10.0):
        await world.confirm()
        await world.until_complete()
    if (await read_folder(world.target, folder_of(BUCKET, b"undone"))).at():
        world.problems.append(
            "BACKUP-6 broken: the backup is called complete with an object that was rolled back"
        )


async def slow_target(world: BackupWorld) -> None:
    """Several rounds pass while one object is copied."""
    world.target.faults.delay_s = 1.0
    await _put(world)
    await world.until_complete()


def _roles(world: BackupWorld, bucket: str = BUCKET) -> tuple[str, SimPeer, SimPeer, SimPeer]:
    """A key that another peer than the leader copies; the leader, that peer, and the third."""
    leader, newest = world.leader(), world.cluster.newest()
    known = world.stores[leader.name].objects.buckets.known(bucket)
    assert newest is not None and known is not None
    for key in world.keys if bucket == BUCKET else ("v0", "v1", "v2", "v3"):
        row = known.objects(newest.partition_power).row_key(key.encode())
        if (copier := world.cluster.by_id(newest.table.owners(partition_in(row))[0])) is not leader:
            return (
                key,
                leader,
                copier,
                next(one for one in world.cluster.peers if one not in (leader, copier)),
            )
    raise AssertionError("the leader copies all keys")


async def noted_before_it_is_chosen(world: BackupWorld) -> None:
    """The leader accepts a put, and has the key copied by a peer that reads the other two owners. Then the third one
    accepts it, too, and dies with its journal."""
    await _put(world, peer=world.leader())
    key, leader, copier, third = _roles(world)
    rules = {(leader.id, copier.id, ACCEPT): -1.0, (leader.id, third.id, ACCEPT): 1.5}
    rules |= {(copier.id, leader.id, what): -1.0 for what in (READ, BALLOT)}
    world.cluster.network.rule = lambda *what: rules.get(what)
    await _put(world, key, leader)
    third.crash()
    await world.until_complete(3.0)


async def two_copiers(world: BackupWorld) -> None:
    """A peer stands still when it is about to list a key's folder. Meanwhile the key is written, and copied by another."""
    assert world.versions is not None
    await world.versions.read("c1", world.leader(), "v0")
    key, leader, copier, _ = _roles(world, VERSIONED)
    env, view = copier.env, world.views[copier.name]
    assert env is not None
    listing = view.list

    def stall(prefix: str, retry: Any = None) -> Any:
        if prefix == folder_of(VERSIONED, key.encode()):
            view.list = listing  # type: ignore[method-assign]
            env.pause()
        return listing(prefix, retry)

    view.list = stall  # type: ignore[method-assign]
    await world.versions.put("c1", leader, key)
    await world.nemesis.until(lambda: env.paused, 5.0)
    await world.versions.put("c1", leader, key)
    await world.until_complete(25.0)
    env.resume()
    await asyncio.sleep(1.0)


async def removal_overtaken(world: BackupWorld) -> None:
    """A peer stands still between finding an object deleted and asking when. Meanwhile the key is written, copied by another
    peer, and accepted anew."""
    await _put(world, peer=world.leader())
    key, leader, copier, _ = _roles(world)
    env, gone_us = copier.env, BucketArea.gone_us
    assert env is not None

    async def stalled(*arguments: Any) -> int:
        env.pause()
        await env.sleep(0)
        return await gone_us(*arguments)

    await _put(world, key, leader)
    await world.until_complete()
    with patch.object(BucketArea, "gone_us", stalled):
        await world.operate("c1", leader, linear.DELETE, key)
        await world.nemesis.until(lambda: env.paused, 5.0)
    await _put(world, key, leader)
    await world.until_complete(25.0)
    await world.operate("c1", leader, linear.PUT_IF_ABSENT, key, chunks=0)
    env.resume()
    await asyncio.sleep(1.0)


async def late_record(world: BackupWorld) -> None:
    """The put of a record fails, and the object is deleted. The record arrives after that has been claimed."""
    target = world.target
    await _put(world)
    target.watchers.append(lambda _: vars(target.faults).update(late=1.0, late_s=10.0))  # after the content
    await world.nemesis.until(lambda: target.struck["late put"] > 0, 5.0)
    target.watchers.pop()
    target.faults.late = 0.0
    await world.operate("c1", world.leader(), linear.DELETE, "k0")
    await asyncio.sleep(10.0)


async def old_object_replaced(world: BackupWorld) -> None:
    """An object that is older than the keep is replaced, and comparisons prune."""
    await _put(world)
    await asyncio.sleep(KEEP_S + 2)
    await _put(world)
    await asyncio.sleep(KEEP_S)


async def _replaced(world: BackupWorld) -> None:
    for _ in range(2):
        await _put(world)
        await world.until_complete()


async def keep_shortened(world: BackupWorld) -> None:
    """An object is replaced, and an operator sets a keep of one second."""
    await _replaced(world)
    await world.set_keep(1)
    await asyncio.sleep(KEEP_S)


async def clocks_ahead(world: BackupWorld) -> None:
    """An object is replaced, and the clocks of all peers jump an hour ahead."""
    await _replaced(world)
    for peer in world.cluster.peers:
        peer.skew_s += 3600
    await asyncio.sleep(KEEP_S / 2)


async def _read_then_list(self: Any, job: Any, key: bytes, noted: Any) -> bool:
    page = await job.area.page(key, noted)
    listing = await self.lister.read(folder_of(job.area.name, key))
    await SyncPass(self._env, self._writer, job, listing).write_missing(key, page, noted)
    return True


def _by_own_age(self: Folder, files: list[Any], horizon: Horizon) -> list[Any]:
    return [file for file in files[:-1] if self.entries[file].modified_us <= horizon.listed_us]


async def _by_own_clock(self: Marks, store: Any, wall_us: int, keep_s: int, **_: bool) -> Pruning:
    horizon_us = wall_us - keep_s * 1_000_000
    return Pruning(store, Horizon(horizon_us, horizon_us), self.pruned_us)


async def _inventories(world: BackupWorld, count: int) -> None:
    """Wait until so many further ones are written."""

    def written() -> int:
        return sum(one.kind == "put" and one.name.startswith(INVENTORIES) for one in world.target.log)

    goal = written() + count
    await world.nemesis.until(lambda: written() >= goal, 60.0)


async def older_version_prunes(world: BackupWorld) -> None:
    """A key of the inventory is deleted, and pruned by a leader that writes no inventories."""
    await _put(world)
    await world.until_complete()
    await _inventories(world, 2)
    with patch.object(InventoryWriter, "write", AsyncMock()):
        await world.operate("c1", world.cluster.peers[0], linear.DELETE, "k0")
        await asyncio.sleep(2 * KEEP_S)


async def replaced_record_lost(world: BackupWorld) -> None:
    """The target loses a state that the cluster no longer has, and is compared."""
    folder = folder_of(BUCKET, b"k0")
    await _put(world)
    await world.until_complete()
    await _inventories(world, 2)
    (record,) = (name for name in world.target.files if name.startswith(folder) and name.endswith(".json"))
    await _put(world)
    await world.until_complete()
    world.judge.taken.add(folder)
    del world.target.files[record]
    await _inventories(world, 1)
    world.judge.of_inventory_check((await world.check_inventory())[1], [folder])


async def _forgotten(self: InventoryWriter, loss: Loss) -> Line:
    return loss.line._replace(until_us=loss.line.time_us)


async def drill_then(step: str, world: BackupWorld) -> None:
    """After a drill the real cluster changes something, and the spare repeats its restore."""
    drill = Drill(world)
    for name in ("restore", step, "idle", "restore"):
        await drill.step(name)


BACKUP_CONTROLS = by_name(
    _control(
        "any_journals", "a time is claimed although too few journals were continuous", power_loss_after_a_put,
        Replaced(Continuity, "has_all_changes", lambda *_: True),
    ),
    _control(
        "saved_entries_skipped", "a change from before a clean stop is never copied", restarts_after_a_put,
        wrapped(Journal, "pull", _without_saved_entries),
    ),
    _control(
        "copied_before_serial", "a rollback to a snapshot with saved journals goes unnoticed", snapshot_started_twice,
        Replaced(TargetMonitor, "require_serial", answering(None)),
    ),
    _control(
        "claim_unfinished", "a time is claimed while its keys are being copied", slow_target,
        Replaced(Backlog, "first_open_round", lambda _: None),
    ),
    _control(
        "noted_ignored", "a key is done although a noted value can still be chosen", noted_before_it_is_chosen,
        Replaced(Backlog, "_ballots_to_send", lambda *_: ()),
    ),
    _control(
        "read_before_listing", "a slow peer records a new version as removed", two_copiers,
        Replaced(Copier, "_sync_key", _read_then_list), versions=True,
    ),
    _control(
        "late_put_forgotten", "a record that arrives late brings a deleted object back", late_record,
        Replaced(Job, "distrust", lambda *_: None),
    ),
    _control(
        "pruned_by_age", "an old version is deleted as soon as it is replaced", old_object_replaced,
        Replaced(Folder, "_superseded", _by_own_age),
    ),
    _control(
        "shorter_keep_at_once", "whoever may change the backup can have its past deleted", keep_shortened,
        Replaced(Marks, "keep_in_force", lambda self, _: (self.keeps[-1].keep_s, 0)),
    ),
    _control(
        "pruned_by_own_clock", "a peer's wrong clock deletes what is to be kept", clocks_ahead,
        Replaced(Marks, "begin_pruning", _by_own_clock),
    ),
    _control(
        "stale_inventory", "a key that an older version has pruned is called lost", older_version_prunes,
        Replaced(InventoryCheck, "is_stale", False),
    ),
    _control(
        "loss_forgotten", "the next inventory hides that an earlier state is lost", replaced_record_lost,
        Replaced(InventoryWriter, "_line_for_loss", _forgotten),
    ),
    _control(
        "stale_takeover", "a drill's cluster takes over a backup with newer files", partial(drill_then, "write"),
        Replaced(takeover, "change_between", lambda *_: takeover.TargetChange.NONE),
    ),
    _control(
        "repeat_renews", "a repeated restore permits a takeover with revoked access", partial(drill_then, "revoke"),
        Replaced(takeover, "decide_repeat", lambda *_: takeover.RepeatAction.RENEW),
    ),
)  # fmt: skip
