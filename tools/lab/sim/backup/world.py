"""One seeded run of whole peers that keep a backup: the run of `objects.world`, with all of `peer/services/backup` on top.

In addition the target fails, a third bucket is deleted and made again, and an operator changes the keep and restarts peers
cleanly. Judged: BACKUP-1, BACKUP-2 and BACKUP-5 (`judge`), and that the backup becomes complete when the faults are over.
A seed draws a plain backup, or an encrypted one of format 1 or 2, whose buckets are encrypted, too.
"""

import asyncio
import contextlib
import copy
import math
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final, cast
from unittest.mock import patch

from atoll.errors import AtollError
from peer.base.reports.backups import BackupReport
from peer.identity.accounts.sealing import Sealer
from peer.runtime.object_layer import LayerOptions
from peer.services.backup.lineage import CONFIRMED, Lineage
from peer.services.backup.options import Options
from peer.services.backup.records import FOLDER_BYTES, Backup, Secrets, seal
from peer.services.backup.service import Backups
from peer.services.backup.target.ciphers import PLAIN, Cipher
from peer.services.backup.target.creation import create_backup
from peer.services.backup.target.hidden_names import LONG_FOLDER_BYTES, SHORT_FOLDER_BYTES
from peer.services.backup.target.inventory_check import InventoryCheck, Loss
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.names import time_from_name
from peer.services.backup.target.store import TargetError
from tools.lab.sim.backup.judge import BackupJudge
from tools.lab.sim.backup.target import Change, File, MemoryStore
from tools.lab.sim.batch import Totals
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.faults.nemesis import FAULTS, Climate
from tools.lab.sim.judges import linear
from tools.lab.sim.machine.env import WALL_START_S
from tools.lab.sim.machine.result import Result
from tools.lab.sim.machine.run import end_watchers
from tools.lab.sim.objects.ending import BUCKET
from tools.lab.sim.objects.version_clients import VERSIONED
from tools.lab.sim.objects.whole_peer import Store, Unsealed
from tools.lab.sim.objects.world import LEFT_OUT, ObjectOptions, ObjectWorld

NAME: Final = "offsite"
FLEETING: Final = "fleeting"
"""The bucket that is deleted and made again."""
FLEETING_KEYS: Final = ("f0", "f1")
NESTED_KEYS: Final = ("folder/f0", "folder/" * 40 + "f1")
"""Take their place in an encrypted backup. The second has a shortened folder."""
CLAIMS: Final = ".atoll/complete/"
SALT: Final = bytes(32)
KEEPS_S: Final = (12, 20, 40)
"""All are longer than a pause and a late put together."""
COMPLETE_S: Final = 120.0
ENGINE: Final = Options(
    round_s=0.5, refresh_s=3.0, absent_s=3.0, marker_poll_s=20.0, guard_s=2.0, retry_s=0.3, max_retry_s=2.0, compare_s=25.0,
    check_s=70.0, groups=8, sample=4, lanes=((600, 4), (4000, 2), (1 << 62, 1)), cover_waits=1, cover_wait_s=0.0,
)  # fmt: skip
WEIGHTS: Final = {name: weight for name, weight in FAULTS.items() if name not in LEFT_OUT}
TARGET_FAULTS: Final[dict[str, dict[str, Any]]] = {
    "target down": {"down": True},
    "target slow": {"delay_s": 1.0},
    "answer lost": {"lost": 0.3},
    "late put": {"late": 0.4},
    "target full": {"full": True},
    "delete refused": {"refuses_deletes": True},
}
ENOUGH_BACKUP_SEEDS: Final = 40  # from here on, a zero is a failure
EXPECTED_FAULTS: Final = (
    *TARGET_FAULTS, "bucket deleted", "keep changed", "crash", "power loss", "pause", "partition", "clock jump",
    "false suspicion", "peer joins", "peer removed", "clean stop",
)  # fmt: skip
EXPECTED_SAFEGUARDS: Final = {
    "claims": "a later time was claimed, and the target was judged by it",
    "pruned": "a file was deleted at the target",
    "comparisons: gap": "the journals were not continuous, so both sides were listed",
    "comparisons: daily": "both sides were listed although no change was missed",
    "comparisons: check": "files were read back",
    "inventory checks": "the target was held against its inventory, while it was written and pruned",
    "losses noticed": "a record was taken from a copy of the target, and the inventory showed that",
    "plain backups": "the backup and its buckets were not encrypted",
    "backups of format 1": "both were encrypted, and the names were visible",
    "backups of format 2": "the names were hidden, too",
    "leaders": "a peer took the lead",
    "journals continued": "a peer started with the journal of its clean stop",
    "journals outdated": "a saved journal was ignored, because the database had changed since",
}


@dataclass(frozen=True)
class BackupOptions(ObjectOptions):
    """More keys and slower clients than in `objects`, so that the next change of a key does not hide a missed one."""

    keys: int = 10
    clients: int = 4
    think_s: float = 0.4
    faulty_s: float = 60.0
    notifying: float = 0.0
    recreating: float = 0.0  # its buckets would not be judged
    coding: float = 0.0
    small: float = 0.0
    moving: float = 0.0
    in_parts: float = 0.1
    pass_every_s: float = 60.0
    scrub_s: float = 3600.0
    climate: Climate = field(default_factory=lambda: Climate(every_s=3.0, weights=dict(WEIGHTS)))
    engine: Options = ENGINE
    keep_s: int | None = None  # drawn from KEEPS_S
    checks_inventory: bool = True
    encrypting: float = 0.6  # the share of seeds without a schedule in which backup and buckets are encrypted
    folder_bytes: tuple[int, ...] = (
        0,
        SHORT_FOLDER_BYTES,
        LONG_FOLDER_BYTES,
    )  # those draw one; 0 is format 1


def _mock_age() -> Cipher:
    """In place of age, whose bytes are random."""
    cipher = copy.copy(PLAIN)
    cipher.suffix, cipher.fingerprint = ".age", "mock"
    return cipher


class BackupWorld(ObjectWorld):
    """A schedule begins when the first copy is complete."""

    may_be_absent = (FLEETING,)

    def __init__(self, seed: int, options: BackupOptions, story: bool = False) -> None:
        self.chance = random.Random(f"backup {seed}")
        options = replace(options, peers=options.peers or self.chance.choice((3, 3, 4, 5, 6)))
        kind = random.Random(f"backup kind {seed}")
        self._is_encrypted = options.schedule is None and kind.random() < options.encrypting
        self._folder_bytes = kind.choice(options.folder_bytes) if self._is_encrypted else 0
        self._cipher = _mock_age() if self._is_encrypted else PLAIN
        self._fleeting_keys = NESTED_KEYS if self._is_encrypted else FLEETING_KEYS
        options = replace(options, has_master_key=self._is_encrypted)
        schedule = options.schedule and partial(self._scheduled, options.schedule)
        super().__init__(seed, replace(options, schedule=schedule), story)
        self.engine, self._audited = options.engine, options.checks_inventory
        if options.schedule is None:
            self.engine = replace(
                self.engine,
                journal_bytes=self.chance.choice((600, 1500, 1 << 20, 1 << 20)),
                backlog=self.chance.choice((4, 1000, 1000)),
            )
        self.target = MemoryStore(self._true_us, self.stream("target"), self.chance.choice((5, 1000)))
        self.target.faults.delay_s = 0.02
        self.judge = BackupJudge(
            self.target, self.loop.time, self._bytes_of, hides_names=bool(self._folder_bytes)
        )
        self.target.watchers.append(self._target_changes)
        self.backups: dict[str, Backups] = {}
        self.views: dict[str, MemoryStore] = {}
        """The target as each peer's process reaches it."""
        self._check_chance = self.stream("audit")
        self._added = asyncio.Event()
        self._keeps: list[tuple[float, int]] = [(0.0, options.keep_s or self.chance.choice(KEEPS_S))]
        """Each keep, and when the operator began to set it."""
        self.judge.keep_s = self._keep_in_force
        self._readings: dict[int, float] = {}
        """What the peers' clocks have shown -> when."""

    def run(self) -> Result:
        with patch("peer.services.backup.instance.cipher_of", lambda _: self._cipher):
            return super().run()

    async def _create_bucket(self) -> None:
        while self._is_encrypted:
            outcome, _ = await self._ask_any(lambda store: store.objects.keys.set_policy(new_buckets=True))
            if outcome == linear.OK:
                break
            await asyncio.sleep(0.1)
        await super()._create_bucket()

    def new_value(self, count: int | None = None) -> str:
        return super().new_value(self.chance.choice((0, 0, 0, 1, 3)) if count is None else count)

    def _bytes_of(self, value: str, etag: str) -> bytes:
        """An interrupted completion may have succeeded, with other bytes in one part."""
        return self.named.named_bytes(value, etag) or self.values[value]

    def _true_us(self) -> int:
        return int((WALL_START_S + self.loop.time()) * 1e6)

    def _layer_options(self, peer: SimPeer) -> LayerOptions:
        view = self.views[peer.name] = self.target.through(peer.live_core.env.sleep)
        return replace(super()._layer_options(peer), open_store=lambda *_: view, backups=self.engine)

    def _on_start(self, peer: SimPeer) -> None:
        env, rows = peer.live_core.env, peer.live_core.rows
        wall_us = env.wall_us

        def read_clock() -> int:
            now_us = wall_us()
            self._readings.setdefault(now_us, self.loop.time())
            return now_us

        env.wall_us = read_clock  # type: ignore[method-assign]
        super()._on_start(peer)
        self.backups[peer.name] = self.stores[peer.name].layer.backups
        if peer.disk.saved is not None:  # it stays, as if a crash had undone its removal
            sequence, journal = peer.disk.saved
            self.counts["journals continued" if sequence == rows.sequence else "journals outdated"] += 1
            if sequence == rows.sequence:
                self.backups[peer.name].journal.resume(journal)

    async def stop_cleanly(self, peer: SimPeer) -> None:
        """Save the peer's journal and end its process, whatever requests and copies are under way."""
        await self.nemesis.until(lambda: peer.rows is None or peer.rows.is_idle, 1.0, every_s=0.002)
        if peer.rows is None or self.nemesis.holds_back(peer):
            return
        self.story.fault("clean stop", peer.name, "saves its journal")
        if (journal := self.backups[peer.name].journal.summary()) and not peer.disk.full:
            peer.disk.saved = peer.rows.sequence, journal
        peer.crash()

    async def restart_cleanly(self, peers: Sequence[SimPeer]) -> None:
        """Stop and start these peers, each at a slightly different time."""

        async def restart(peer: SimPeer) -> None:
            await asyncio.sleep(self.nemesis.short_s(0.3))
            await self.stop_cleanly(peer)
            await asyncio.sleep(0.3 + self.nemesis.short_s(2))
            self.nemesis.revive(peer)

        await asyncio.gather(*map(restart, peers))

    def leader(self) -> SimPeer:
        """The first peer that believes it leads the backup."""
        return next(peer for peer, report in self._reports() if report["leads"])

    # --- claims

    def _claimed(self, who: str, claim_us: int) -> None:
        """A claim is a reading of its leader's clock, which may be wrong. It stands for the moment of that reading."""
        if claim_us not in self._readings:
            raise AssertionError(f"{who} claims {claim_us}, which no clock has shown")
        if (true_s := self._readings[claim_us]) > self.judge.claimed_s:
            self.judge.claimed_s = true_s
            self.counts["claims"] += 1
            self.story.note(who, f"the backup is complete up to {true_s:.6f}")

    def _target_changes(self, change: Change) -> None:
        self.story.bytes(change.name.encode())
        self.story.note("target", f"{change.kind} {change.name.replace('/', ' ', 1).replace('@/', ' ')}")
        self.counts["pruned"] += change.kind == "delete" and not change.name.startswith(".")
        if change.kind == "put" and change.name.startswith(CLAIMS):
            self._claimed(
                "target", time_from_name(change.name.removeprefix(CLAIMS).removesuffix(".json")) or 0
            )

    async def _watch_claims(self) -> None:
        seen: set[tuple[str, Any]] = set()
        while True:
            await asyncio.sleep(0.1)
            for peer, report in self._reports():
                if report["complete_us"]:
                    self._claimed(peer.name, report["complete_us"])
                comparing, check = report["comparing"], report["checking"] or report["checked"]
                happenings: list[tuple[str, Any]] = [("leaders", peer.name)] * report["leads"]
                if comparing:
                    happenings.append((f"comparisons: {comparing['why']}", comparing["began_us"]))
                if check and check["found"]:
                    happenings.append(("false alarms", check["findings"][0]))
                for what, which in (one for one in happenings if one not in seen):
                    seen.add((what, which))
                    self.counts[what] += 1
                    self.story.note(peer.name, f"{what} {which}")
                    if what == "false alarms" and not self.judge.taken:
                        self.problems.append(f"the target has lost nothing, yet {peer.name} says: {which}")

    def _reports(self) -> list[tuple[SimPeer, BackupReport]]:
        serving = (peer for peer in self.cluster.peers if peer.serving)
        return [(peer, report) for peer in serving for report in self.backups[peer.name].reports()]

    async def until_complete(self, most_s: float = COMPLETE_S) -> bool:
        """Wait until the present moment is claimed; False if that takes too long."""
        now_s = self.loop.time()
        await self.nemesis.until(lambda: self.judge.claimed_s >= now_s, most_s)
        return self.judge.claimed_s >= now_s

    # --- audits

    async def check_inventory(self, files: dict[str, File] | None = None) -> tuple[InventoryCheck, list[str]]:
        """Look for losses as a restore does, in the target or in other files. Return the folders that have one."""
        view = MemoryStore(self._true_us, self._check_chance, page=7)
        view.files = self.target.files if files is None else files
        view.faults.delay_s = 0.1 if files is None else 0.0
        await (check := InventoryCheck(view)).open()
        return check, sorted({one.line.folder async for one in check.run() if isinstance(one, Loss)})

    async def _keep_checking_inventory(self) -> None:
        while True:
            await asyncio.sleep(1.0)
            try:
                check, named = await self.check_inventory()
            except TargetError as error:
                if error.cause != "missing":
                    raise
                continue  # the inventory was replaced, so start over, as a restore does
            self.counts["inventory checks"] += check.inventory is not None
            self.judge.of_inventory_check(set(named) - self.judge.taken, ())

    async def _take_a_record(self) -> None:
        files = dict(self.target.files)
        check, _ = await self.check_inventory(files)
        if check.inventory is None or check.is_stale or self.judge.taken:
            return
        if records := [one for one in self.judge.last_records(check.inventory.time_us) if one in files]:
            del files[name := self._check_chance.choice(records)]
            self.judge.of_inventory_check(
                (await self.check_inventory(files))[1], [name[: name.rfind("/") + 1]]
            )
            self.counts["losses noticed"] += 1

    # --- the operator

    async def _add(self) -> None:
        cluster_id, keep_s = self.cluster.epoch.cluster_id, self._keeps[0][1]
        await create_backup(
            self.target,
            self._cipher,
            backup_id=NAME,
            salt=SALT,
            cluster=cluster_id,
            generation=0,
            keep_s=keep_s,
            folder_bytes=self._folder_bytes,
        )
        sealed = seal(cast(Sealer, Unsealed()), NAME, Secrets(None, SALT))
        address = "https://target.invalid/copy"
        backup = Backup(NAME, NAME, address, "", sealed, False, "", keep_s, (), 0, self._true_us(), 0)
        if self._is_encrypted:
            backup = backup._replace(recipient="mock", more={FOLDER_BYTES: self._folder_bytes})
            self.counts[f"backups of format {2 if self._folder_bytes else 1}"] += 1
        else:
            self.counts["plain backups"] += 1
        await self._set(backup)

    async def _set(self, backup: Backup) -> None:
        async def change(backups: Backups) -> None:
            await backups.table.change(NAME, lambda _: backup)
            await backups.wake()

        while True:
            peer = self.chance.choice(self.cluster.peers)
            with contextlib.suppress(AtollError):
                await peer.request(lambda: change(self.backups[peer.name]))  # noqa: B023 - called at once
                self._backup = backup
                return
            await asyncio.sleep(0.1)

    async def set_keep(self, keep_s: int) -> None:
        """Change the keep, first at the target, as `atoll backup add` does."""
        self.story.fault("keep changed", "operator", f"to {keep_s} s")
        began_s = self.loop.time()
        while True:
            with contextlib.suppress(AtollError):
                await (await Marks.read(self.target)).set_keep(self.target, keep_s)
                break
            await asyncio.sleep(0.1)
        await self._set(self._backup._replace(keep_s=keep_s))
        # A pruning that is under way may go on with the keep that it began with.
        is_longer = keep_s > self._keeps[-1][1]
        self._keeps.append((self.loop.time() + KEEPS_S[-1] if is_longer else began_s, keep_s))

    def _keep_in_force(self) -> float:
        """A keep lasts until the next one begins, and then for its own length once more."""
        now_s, keeps = self.loop.time(), self._keeps
        ends = [since_s for since_s, _ in keeps[1:]]
        return max(
            keep_s
            for (since_s, keep_s), end_s in zip(keeps, [*ends, now_s], strict=True)
            if since_s <= now_s < end_s + keep_s
        )

    # --- the run

    async def _main(self) -> None:
        watchers = [self.loop.create_task(self._watch_claims(), name="claims")]
        if self._audited:
            watchers.append(self.loop.create_task(self._keep_checking_inventory(), name="inventory checks"))
        await super()._main()
        end_watchers(watchers)
        if self._audited:
            await self._take_a_record()

    async def _check_the_end(self) -> None:
        """Clients read everything, which leaves no doubt about what the target must hold at the next claim."""
        peer = self.cluster.staying()[0]
        for key in self.keys:
            await self.operate("final", peer, linear.GET, key)
        if self.versions is not None:
            for key in self.versions.known:
                await self.versions.list_all("final", peer, key)
        for key in self._fleeting_keys:
            await self.in_fleeting(linear.GET, key)
        if not await self.until_complete():
            said = [(peer.name, report) for peer, report in self._reports() if report["leads"]]
            self.problems.append(
                f"the backup is not complete {COMPLETE_S:.0f} s after the last fault: {said}"
            )

    async def _scheduled(self, schedule: Callable[[Any], Awaitable[None]], _: ObjectWorld) -> None:
        await self._add()
        assert await self.until_complete(), "the first copy does not end"
        await asyncio.sleep(4.0)  # until the journals are trusted
        await schedule(self)
        self.target.faults.__init__()  # type: ignore[misc]

    async def _work_under_faults(self) -> None:
        others = [self._operator(), self._strike_target(), self._fleeting_client(), self._keep_restarting()]
        await asyncio.gather(super()._work_under_faults(), *others)

    async def _operator(self) -> None:
        await asyncio.sleep(10 * self.chance.random() ** 2)
        await self.nemesis.until(lambda: self.cluster.newest() is not None, math.inf)  # after a power loss
        await self._add()
        self._added.set()
        if self.chance.random() < 0.5:
            await asyncio.sleep(self.options.faulty_s * self.chance.random())
            await self.set_keep(self.chance.choice(KEEPS_S))

    async def _keep_restarting(self) -> None:
        await self._added.wait()
        chance = self.stream("restarts")
        while True:
            await self.nemesis.until(lambda: self.stopping, chance.choice((0.3, 8.0, 15.0, 30.0)))
            if self.stopping:
                return
            peers = self.cluster.peers
            await self.restart_cleanly(chance.sample(peers, min(len(peers), chance.choice((1, 2, 9, 9)))))

    async def confirm(self) -> None:
        """End the hold of a backup that is newer than the cluster, as `atoll backup add --confirm` does."""
        peer = self.leader()
        serial = await peer.request(Lineage(peer.live_replica, self._backup, self.target).confirm)
        more = (self._backup.more or {}) | {CONFIRMED: list(serial)}
        await self._set(self._backup._replace(created_us=serial.time_us, more=more))

    async def _strike_target(self) -> None:
        await self._added.wait()
        faults = self.target.faults
        while not self.stopping:
            await asyncio.sleep(self.chance.expovariate(1 / 6))
            name = self.chance.choice(list(TARGET_FAULTS))
            self.story.fault(name, "target", "begins")
            before = vars(faults).copy()
            vars(faults).update(TARGET_FAULTS[name])
            await asyncio.sleep(0.5 + self.nemesis.short_s(10))
            vars(faults).update(before)

    async def _fleeting_client(self) -> None:
        """Make a bucket, write into it, empty and delete it, again and again."""
        chance = self.chance
        while not self.stopping:
            await self._ask_any(lambda store: store.objects.buckets.create(FLEETING, shards=1))
            for _ in range(chance.randrange(4)):
                await self.in_fleeting(linear.PUT, chance.choice(self._fleeting_keys))
                await asyncio.sleep(chance.expovariate(1 / 3))
            if self.stopping:
                return
            for key in self._fleeting_keys:
                await self.in_fleeting(linear.DELETE, key)
            outcome, _ = await self._ask_any(lambda store: store.objects.buckets.delete(FLEETING))
            if outcome == linear.OK:
                self.story.fault("bucket deleted", "c-fleet", FLEETING)
            await asyncio.sleep(chance.choice((0.0, 0.3, 8.0)))

    async def _ask_any(self, work: Callable[[Store], Awaitable[Any]]) -> tuple[str, Any]:
        outcome, result, _ = await self.ask("c-fleet", self.chance.choice(self.cluster.peers), FLEETING, work)
        return outcome, result

    async def in_fleeting(self, kind: str, key: str) -> None:
        """Put, delete or get an object of FLEETING, and record that in the history."""
        value, start_s = self.new_value(1) if kind == linear.PUT else None, self.loop.time()

        async def work(store: Store) -> str | None:
            objects, name = store.objects, key.encode()
            if value is not None:
                await objects.put(FLEETING, name, self.body(value), size=None, content_type=value)
            elif kind == linear.DELETE:
                await objects.delete(FLEETING, name)
            else:
                return (await objects.find(FLEETING, name)).head.content_type
            return None

        outcome, output = await self._ask_any(work)
        if outcome == linear.ABSENT and kind != linear.GET:  # there is no bucket
            outcome = linear.FAILED
        op = linear.Op("c-fleet", kind, key, start_s, self.loop.time(), outcome, value, None, output)
        self.history.append(op)
        self.story.note("c-fleet", str(op))

    def _judge(self) -> None:
        super()._judge()
        if not any(problem.startswith(("P3", "undecided", "the run broke")) for problem in self.problems):
            try:
                self.problems += self._judge_backup()
            except linear.Undecided as error:
                self.problems.append(f"undecided: {error}")

    def _judge_backup(self) -> Iterator[str]:
        judge = self.judge
        yield from judge.problems
        history = [*self.history, *self.expiry.operations]
        for bucket, keys in ((BUCKET, self.keys), (FLEETING, self._fleeting_keys)):
            for key in keys:
                yield from judge.of_plain(f"{bucket}/{key}", [op for op in history if op.key == key])
        if self.versions is not None:
            for key in self.versions.known:
                name, ops = f"{VERSIONED}/{key}", self.versions.history(key)
                reads = judge.reads_of(name, ops)
                if not (verdict := self.versions.check([*ops, *reads])).ok:
                    yield f"BACKUP-1 broken at {key}: {verdict.explain()}"
                yield from judge.losses_of(name, [*ops, *reads])


def backup_totals() -> Totals:
    """Empty totals that expect the faults and safeguards of these runs."""
    return Totals(expected_faults=EXPECTED_FAULTS, expected_safeguards=EXPECTED_SAFEGUARDS)


def run_backup_seed(seed: int, options: BackupOptions | None = None, story: bool = False) -> Result:
    """Run one seed, as `run_object_seed` does."""
    return BackupWorld(seed, options or BackupOptions(), story).run()
