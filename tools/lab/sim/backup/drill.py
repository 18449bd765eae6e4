"""A spare cluster restores the backup again and again, while the real one works (TAKEOVER-1, TAKEOVER-2).

The spare is a model, but snapshots and decisions are the product's. After each step the real cluster is taken for lost: if
the spare may then take over a copy of the target, it must hold exactly the newest state.
"""

import asyncio

from msgspec.structs import replace

from peer.identity.accounts.named_records import name_key
from peer.identity.accounts.records import Group
from peer.objects.heads import ACL
from peer.services.backup import takeover
from peer.services.backup.catalog.accounts import GROUPS
from peer.services.backup.takeover import RepeatAction, RestoreState, TakeoverDecision, TargetChange
from peer.services.backup.target import snapshots
from peer.services.backup.target.folders import folders_in
from peer.services.backup.target.names import ACCOUNTS, BUCKETS, Record
from tools.lab.sim.backup.target import MemoryStore
from tools.lab.sim.backup.world import BackupWorld
from tools.lab.sim.judges import linear
from tools.lab.sim.objects.ending import BUCKET
from tools.lab.sim.objects.whole_peer import Store

STEPS = {"write": 6, "delete": 1, "revoke": 1, "idle": 3, "restore": 6, "interrupt": 2, "empty disks": 1}


class Drill:
    def __init__(self, world: BackupWorld) -> None:
        self._world, self._rng = world, world.stream("drill")
        self._state: RestoreState | None = None
        self._held: dict[str, Record] = {}
        """What the spare has, by folder."""

    async def run(self, steps: int = 30) -> None:
        for name in self._rng.choices(list(STEPS), list(STEPS.values()), k=steps):
            await self.step(name)

    async def step(self, name: str) -> TakeoverDecision:
        """Return what a takeover would be told afterwards."""
        world, rng = self._world, self._rng
        world.story.note("drill", name)
        if name in ("write", "delete"):
            kind = linear.PUT if name == "write" else linear.DELETE
            await world.operate("c1", world.leader(), kind, rng.choice(world.keys[:4]), chunks=0)
        elif name == "revoke":
            await world.ask("c1", world.leader(), BUCKET, self._change_access)
        elif name == "idle":
            await asyncio.sleep(10)
        elif name == "empty disks":
            self._state, self._held = None, {}
        else:
            await self._restore(ends=name == "restore")
        await asyncio.sleep(rng.choice((0.0, 0.7, 3.0)))
        return await self.judge()

    async def _change_access(self, store: Store) -> None:
        if self._rng.random() < 0.5:
            await store.objects.rights.change(BUCKET, {ACL: self._rng.choice(("private", "public-read"))})
            return
        table, group = GROUPS.table(store.peer.live_replica), Group(b"", "readers", (), 0)
        await table.change(name_key(b"", group.name), lambda now: None if now else group)

    async def _restore(self, *, ends: bool) -> None:
        target, state = self._world.target, self._state
        now = await snapshots.take_snapshot(target, None, state.snapshot if state else None)
        if state is None or state.snapshot is None:
            self._state, renews = RestoreState(0, snapshot=now), True
        else:
            repeat = takeover.decide_repeat(state, takeover.change_between(state.snapshot, now))
            self._world.counts[f"repeats: {repeat.name}"] += 1
            if repeat is RepeatAction.STOP:
                return
            renews = repeat is RepeatAction.RENEW
            self._state = replace(state, snapshot=now, is_behind=True) if renews else state
        for folder, record in (await _newest(target)).items():
            is_catalog = folder.startswith((ACCOUNTS, BUCKETS))
            if is_catalog and state is not None and (folder in self._held or folder.startswith(ACCOUNTS)):
                continue
            if is_catalog or ends or self._rng.random() < 0.5:
                self._held[folder] = record
        if ends:
            self._state = replace(self._state, is_ended=True, is_behind=self._state.is_behind and not renews)

    async def judge(self) -> TakeoverDecision:
        copy, noted = MemoryStore(), self._state.snapshot if self._state else None
        copy.files = dict(self._world.target.files)
        now = await snapshots.take_snapshot(copy, None, noted)
        change = takeover.change_between(noted, now) if noted else TargetChange.NOT_NOTED
        verdict, newest = takeover.decide_takeover(self._state, change), await _newest(copy)
        self._world.counts[f"takeovers: {verdict.name}"] += 1
        states = [{(name, one.digest) for name, one in side.items()} for side in (newest, self._held)]
        if verdict is TakeoverDecision.ALLOWED and (wrong := states[0] ^ states[1]):
            self._world.problems.append(
                f"BACKUP-3 broken: a spare may take over, but differs in {min(wrong)[0]}"
            )
        return verdict


async def _newest(store: MemoryStore) -> dict[str, Record]:
    return {folder.name: record async for folder in folders_in(store) for record in folder.at()}


async def random_drills(world: BackupWorld) -> None:
    await Drill(world).run()
