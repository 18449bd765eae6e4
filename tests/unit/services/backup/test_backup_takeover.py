"""A takeover is allowed only if the cluster has the backup's newest state (TAKEOVER-1, TAKEOVER-2)."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from atoll.errors import Conflict
from peer.services.backup.configurator import WARNING, BackupConfigurator, BackupToSet, TargetKeys
from peer.services.backup.records import BackupTable
from peer.services.backup.takeover import (
    RepeatAction,
    RestoreState,
    TakeoverDecision,
    TargetChange,
    change_between,
    decide_repeat,
    decide_takeover,
)
from peer.services.backup.target.ciphers import PLAIN
from peer.services.backup.target.creation import create_backup, take_over
from peer.services.backup.target.folders import Horizon, folders_in
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.names import NULL, Content, Record, Removal, SizeAndHash
from peer.services.backup.target.pruning import Pruning
from peer.services.backup.target.serials import Serial
from peer.services.backup.target.snapshots import Snapshot, take_snapshot
from tests.support.backup.catalog_world import NEW, NOTE, CatalogPeer, in_cluster
from tests.support.effort import examples
from tools.lab.sim.backup.target import MemoryStore

FILES, ACCOUNTS, BUCKETS = (
    ("docs/a@/", "docs/b@/"),
    (".accounts/3/key-1@/",),
    (".buckets/docs@/", ".buckets/new@/"),
)


class RealCluster:
    """Writes the names that a cluster would. `state`: by folder, its version and the number of its last change."""

    def __init__(self) -> None:
        self.store = MemoryStore(lambda: self.now_us)
        self.state: dict[str, tuple[int, int]] = {}
        self.now_us = 1

    async def do(self, step: str, folder: str = "") -> None:
        self.now_us = now = self.now_us + 1
        if step == "claim":
            await self.store.put(".atoll/writers/00000001_real_0", b"")
            await self.store.put(Serial(now, now, 0).name("real"), b"")
        elif step == "prune":
            await self.do("claim")
            pruning = Pruning(self.store, Horizon(now, now))
            for run in [run async for one in folders_in(self.store) for run in one.prunable(pruning.horizon)]:
                await pruning.delete(run)
        elif step == "delete" and self.state.pop(folder, None):
            await self.store.put(Removal(folder, now, NULL).name, b"")
        elif step == "put" or (step == "change" and folder in self.state):
            version = 0 if folder not in FILES else now if step == "put" else self.state[folder][0]
            self.state[folder] = version, now
            content = Content(folder, version, "0" * 16, "") if version else None
            record = Record(
                folder, now, f"{version:032d}" * bool(version), True, f"{now:016x}", content,
                content and SizeAndHash(1, "0" * 32), SizeAndHash(1, "0" * 16), "",
            )  # fmt: skip
            for file in filter(None, (content, record)):
                await self.store.put(file.name, b"x")


def repeated(held: dict[str, Any], real: dict[str, Any]) -> dict[str, Any]:
    """The reference for a further run: it brings missing buckets and missing versions of files, and nothing else."""
    return held | {
        folder: state
        for folder, state in real.items()
        if folder not in ACCOUNTS and (folder not in held or held[folder][0] != state[0])
    }


WORK = st.one_of(
    st.tuples(st.just("put"), st.sampled_from(FILES)),
    st.tuples(st.sampled_from(("put", "change", "delete")), st.sampled_from((*FILES, *ACCOUNTS, *BUCKETS))),
    st.tuples(st.sampled_from(("claim", "claim", "prune")), st.just("")),
)
RUNS = st.lists(
    st.tuples(st.lists(WORK, max_size=2), st.booleans(), st.lists(WORK, max_size=3)), min_size=1, max_size=4
)
"""For each run: what happens between its snapshot and its reading, whether it ends, and what happens afterwards."""
A = FILES[0]


@settings(max_examples=examples(600), deadline=None)
@given(st.lists(WORK, max_size=6), RUNS)
@example(
    [],
    [([], True, [("put", A)]), ([], True, [("delete", A), ("prune", "")]), ([], True, [("put", FILES[1])])],
)
@example([], [([], True, [("put", ACCOUNTS[0])]), ([], True, [])])
@example([("put", A), ("claim", "")], [([], True, [("change", A)]), ([], True, [])])
@example([], [([("put", ACCOUNTS[0])], True, [("delete", ACCOUNTS[0])])])
def test_a_takeover_is_allowed_only_with_the_newest_state_and_always_after_mere_additions(
    before: list[tuple[str, str]], runs: list[Any]
) -> None:
    async def scenario() -> None:
        real, held, state, since = RealCluster(), {}, None, set[str]()

        async def work(steps: list[tuple[str, str]]) -> None:
            for step, folder in steps:
                await real.do(step, folder)
                since.add("upload" if step == "put" and folder in FILES else step)

        await work(before)
        since.clear()
        for during, ends, after in runs:
            now = await take_snapshot(real.store, None, state and state.snapshot)
            repeat = (
                decide_repeat(state, change_between(state.snapshot, now)) if state else RepeatAction.RENEW
            )
            assert repeat is RepeatAction.RENEW or not since <= {"claim", "upload"}
            if state and repeat is RepeatAction.RENEW:
                assert repeated(held, real.state) == real.state, "exit code 0, but something lives on"
            if repeat is RepeatAction.RENEW:
                since.discard("upload")
            await work(during)
            if repeat is not RepeatAction.STOP:
                held = repeated(held, real.state) if state else dict(real.state)
                if repeat is RepeatAction.RENEW:
                    state = replace(state or RestoreState(0), snapshot=now, is_behind=not ends)
                state = replace(state, is_ended=state.is_ended or ends)
            await work(after)
            now = await take_snapshot(real.store, None, state.snapshot)
            if decide_takeover(state, change_between(state.snapshot, now)) is TakeoverDecision.ALLOWED:
                assert held == real.state
            else:
                assert not (ends and since <= {"claim"})

    asyncio.run(scenario())


NOTED = Snapshot("serial 1", 100, 0, "1", "1", "0", "0")


@pytest.mark.parametrize(
    ("changed", "change"),
    [
        ({"serial": "serial 2", "pruned_us": 100, "base": "2"}, TargetChange.NONE),
        ({"pruned_us": 101}, TargetChange.UNTRACEABLE),
        ({"latest": "2", "base": "2"}, TargetChange.ADDED),
        ({"latest": "2", "base": "2", "serial": "serial 2"}, TargetChange.UNTRACEABLE),
    ],
)
def test_a_mended_target_differs_from_one_whose_past_was_rewritten(
    changed: Any, change: TargetChange
) -> None:
    assert change_between(NOTED, replace(NOTED, **changed)) is change


@pytest.mark.parametrize(
    ("at_us", "change", "repeat"),
    [
        (100, TargetChange.NONE, RepeatAction.RENEW),
        (100, TargetChange.ADDED, RepeatAction.RENEW_AND_WARN),
        (100, TargetChange.REMOVED, RepeatAction.RENEW_AND_WARN),
        (100, TargetChange.ACCESS, RepeatAction.WARN),
        (101, TargetChange.REMOVED, RepeatAction.WARN),
        (101, TargetChange.ACCESS, RepeatAction.STOP),
        (0, TargetChange.ACCESS, RepeatAction.STOP),
        (0, TargetChange.UNTRACEABLE, RepeatAction.STOP),
    ],
)
def test_a_repeat_brings_no_newer_files_to_revoked_keys(
    at_us: int, change: TargetChange, repeat: RepeatAction
) -> None:
    assert decide_repeat(RestoreState(at_us, snapshot=NOTED), change) is repeat


class Spare:
    """A simulated cluster, and the target of another one."""

    def __init__(self, it: CatalogPeer, real: RealCluster) -> None:
        self.it, self.real, self.table = it, real, BackupTable(it.replica)
        members = AsyncMock()
        self.setup = BackupConfigurator(
            it.replica, AsyncMock(table=self.table), it.objects, it.accounts.sealer, members
        )

    async def begin(self, **more: Any) -> dict[str, Any]:
        state = await self.table.restore_state("b1")
        snapshot = await take_snapshot(self.real.store, None, state and state.snapshot)
        note = NOTE | {"snapshot": msgspec.to_builtins(snapshot)} | more
        await self.it.step("begin", **note)
        await self.it.buckets.create("docs", 1)
        return note

    async def restore(self, **more: Any) -> None:
        await self.it.step("end", **await self.begin(**more))

    async def take_over(self, confirm: bool = True) -> str:
        wish = BackupToSet("https://target.invalid/copy", TargetKeys("a", "s"), plain=True, confirm=confirm)
        backup = await self.setup.apply("offsite", wish)
        assert (await Marks.read(self.real.store)).writer.cluster == self.it.replica.epoch.cluster_id
        return backup.more.get(WARNING, "")

    async def is_refused(self, why: str, confirm: bool = True) -> None:
        await asyncio.sleep(1)
        before = self.it.rows(), dict(self.real.store.files)
        with pytest.raises(Conflict, match=why):
            await self.take_over(confirm)
        assert (self.it.rows(), self.real.store.files) == before


Story = Callable[[Callable[[Spare], Awaitable[None]]], None]


@pytest.fixture
def with_spare(monkeypatch: pytest.MonkeyPatch) -> Story:
    real = RealCluster()
    monkeypatch.setattr("peer.services.backup.configurator.guarded_store", lambda *_, **__: real.store)
    monkeypatch.setattr("peer.services.backup.configurator.require_allowed_address", AsyncMock())

    def run(story: Callable[[Spare], Awaitable[None]]) -> None:
        async def scenario(it: CatalogPeer) -> None:
            await create_backup(
                real.store, PLAIN, backup_id="b1", salt=bytes(32), cluster="real", generation=0, keep_s=60
            )
            await real.do("claim")
            await story(Spare(it, real))

        in_cluster(NEW, scenario)

    return run


def test_a_takeover_needs_a_run_that_has_ended_with_the_present_snapshot(with_spare: Story) -> None:
    async def story(spare: Spare) -> None:
        await spare.is_refused("first restore all of it")
        first = await spare.begin()
        await spare.is_refused("first restore all of it")
        await spare.it.step("end", **first)
        await spare.is_refused("with --confirm", confirm=False)
        await spare.real.do("put", A)
        await spare.is_refused("has newer files")
        await spare.restore(snapshot=None)  # as an earlier command does
        await spare.is_refused("has newer files")
        second = await spare.begin()
        for other in (first, NOTE):
            await spare.it.step("end", **other)
            await spare.is_refused("first restore all of it")
        await spare.it.step("end", **second)
        assert await spare.take_over() == ""

    with_spare(story)


def test_a_restore_permits_one_takeover_of_its_own_backup(with_spare: Story) -> None:
    """Goal: BACKUP-3."""

    async def story(spare: Spare) -> None:
        await spare.restore(backup="another")
        await spare.is_refused("first restore all of it")
        with pytest.raises(Conflict, match="was begun"):
            await spare.it.step("end", **NOTE)
        await spare.it.buckets.delete("docs")
        await spare.restore()
        await spare.take_over()
        await take_over(spare.real.store, PLAIN, salt=bytes(32), cluster="third", generation=0)
        await spare.is_refused("first restore all of it")

    with_spare(story)


def test_a_restore_without_a_snapshot_takes_over_with_a_warning(with_spare: Story) -> None:
    async def story(spare: Spare) -> None:
        await spare.restore(snapshot=None)
        await spare.is_refused("Warning: a version before 0.25.0", confirm=False)
        assert "before 0.25.0" in await spare.take_over()
        assert await spare.take_over() == ""

    with_spare(story)


def test_a_target_that_is_too_large_to_list_is_judged_by_its_serial(
    with_spare: Story, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(spare: Spare) -> None:
        monkeypatch.setattr("peer.services.backup.configurator.take_snapshot", lambda *_: asyncio.sleep(3600))
        await spare.restore()
        await spare.real.do("claim")
        await spare.is_refused("may have newer files")
        await spare.restore()
        assert "too large to compare" in await spare.take_over()

    with_spare(story)
