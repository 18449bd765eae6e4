"""A cluster in memory with its targets and clocks. Users act on it, and commands run against it."""

import asyncio
import functools
import random
import threading
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from types import SimpleNamespace
from unittest.mock import patch

from peer.base.times import DAY_US, SECOND_US
from peer.services.backup.copier import Copier
from peer.services.backup.target import marks
from peer.services.backup.target.ciphers import PLAIN
from peer.services.backup.target.claims import Cover, write_claim
from peer.services.backup.target.creation import create_backup
from peer.services.backup.target.folders import folders_in
from peer.services.backup.target.interruptions import Interruption
from peer.services.backup.target.listings import Lister
from peer.services.backup.target.serials import Serial
from peer.services.backup.target.store import Address
from tests.support.cli.runner import _streams
from tests.support.restore.cluster import Area, Bucket, MemoryCluster
from tests.support.restore.reference import BUCKET, Diary
from tools.cli.backup import commands  # noqa: F401  (before anything is replaced)
from tools.cli.root import run
from tools.clikit.parallel import JobResult
from tools.clikit.recovery_kit import KIT, Kit, KitTarget
from tools.lab.sim.backup.target import MemoryStore
from tools.restoring.reading.source import Source

SALT = bytes(32)
KEEP_S = 30 * 86_400


class Clock:
    def __init__(self):
        self.true_us, self.ahead_us, self.rng = 20_000 * DAY_US, 0, random.Random(0)

    def wall_us(self):
        """The cluster's clock. The machine that runs the commands has the true time."""
        return self.true_us + self.ahead_us

    def tick(self):
        self.true_us += 1000
        return self.wall_us()


async def _no_wait(_):
    pass


def _finish(work):
    """The result of a coroutine that never waits."""
    try:
        work.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("it waits")


class Disk:
    """A target, and the part of a backup's leader that writes it."""

    def __init__(self, clock, is_folder):
        self._clock, self._is_folder = clock, is_folder
        self.store = MemoryStore(clock.wall_us if is_folder else lambda: clock.true_us).through(_no_wait)
        self._copier = Copier(clock, self.store, PLAIN, SALT)
        self._copied, self._claim_us, self._was_away = {}, 0, False
        self._serial = Serial(0, 0, 0)
        self.is_away = False
        self.buckets = ()
        """Those that it copies; empty for all."""
        self.complete_us = 0
        """The true time of its last claim."""
        _finish(
            create_backup(
                self.store, PLAIN, backup_id="id", salt=SALT, cluster="c", generation=0, keep_s=KEEP_S
            )
        )

    def copy(self, cluster, bucket, key):
        area, name = (bucket, key) if key else (".buckets", bucket)
        _finish(
            self._copier.sync(Area(cluster, area), name.encode(), deletions=True, after_us=self._claim_us)
        )
        self._copied[bucket, key] = cluster.changed_us[bucket, key]

    def catch_up(self, cluster):
        if self.is_away:
            self._was_away = True
            return
        for name, changed_us in cluster.changed_us.items():
            if self._copied.get(name) != changed_us and (not self.buckets or name[0] in self.buckets):
                self.copy(cluster, *name)
        now_us = self._clock.tick()
        if self._was_away and self._claim_us < now_us:
            _finish(self.store.put(Interruption(self._claim_us, now_us).name, b""))
        self.store.files.pop(self._serial.name("c"), None)
        self._serial = Serial(self._serial.number + 1, now_us, 0)
        _finish(self.store.put(self._serial.name("c"), b""))
        _finish(write_claim(self.store, now_us, self.buckets, cover=Cover(now_us, now_us, now_us)))
        self._claim_us, self.complete_us, self._was_away = now_us, self._clock.true_us, False

    async def _prune(self):
        found = await marks.Marks.read(self.store)
        pruning = await found.begin_pruning(
            self.store, self._clock.wall_us(), 0, shares_clock=self._is_folder
        )
        for folder in [folder async for folder in folders_in(self.store)]:
            await self._copier.prune(folder, pruning)
        return pruning.horizon.named_us

    def prune(self):
        return asyncio.run(self._prune())


@dataclass
class Ran:
    code: int
    said: str
    asked: list[str]


class RestoreSim:
    def __init__(self, versioned, is_folder):
        self.clock, self.diary, self._versioned = Clock(), Diary(), versioned
        self.cluster = MemoryCluster(self.clock)
        self.disks = {name: Disk(self.clock, is_folder) for name in ("/a", "/b")}
        self.do("mb")

    def do(self, verb, *arguments):
        """One step of a story. Backups that are not away follow it."""
        getattr(self, f"_{verb}")(*arguments)
        self.diary.note(self.clock.true_us, self.cluster.buckets.get(BUCKET))
        self.back_up()

    def back_up(self):
        for disk in self.disks.values():
            disk.catch_up(self.cluster)

    @property
    def _bucket(self):
        """None unless users can write it."""
        bucket = self.cluster.buckets.get(BUCKET)
        return None if bucket is None or bucket.closed else bucket

    def _mb(self):
        if BUCKET not in self.cluster.buckets:
            self.cluster.buckets[BUCKET] = Bucket(self.cluster.touch(BUCKET), self._versioned)

    def _rb(self):
        if self._bucket:
            self._rm("", True)
            self.cluster.touch(BUCKET)
            del self.cluster.buckets[BUCKET]

    def _put(self, key, public=False):
        self._mb()
        if self._bucket:
            self.cluster.store(BUCKET, key, f"{key} {self.clock.true_us}".encode(), public)

    def _rm(self, prefix, for_good=False):
        for key in list(self._bucket.keys) if self._bucket else ():
            if key.startswith(prefix) and (for_good or self._bucket.current(key)):
                self.cluster.delete(BUCKET, key, for_good)

    def _mv(self, old, new):
        if self._bucket and old != new and (version := self._bucket.current(old)):
            self.cluster.store(BUCKET, new, version.data)
            self.cluster.delete(BUCKET, old)

    def _acl(self, key, public):
        if self._bucket and self._bucket.current(key):
            self.cluster.set_acl(BUCKET, key, public)

    def _policy(self, public):
        if self._bucket:
            self.cluster.touch(BUCKET)
            self._bucket.public = public

    def _purge_top(self, key):
        self.cluster.touch(BUCKET, key)
        self._bucket.keys[key].pop()

    def _hand_over(self):
        self.cluster.touch(BUCKET)
        self._bucket.tenant = "another"

    def _wait(self, seconds):
        self.clock.true_us += seconds * SECOND_US

    def _clock(self, days_ahead):
        self.clock.ahead_us = days_ahead * DAY_US

    def _away(self, disk, is_away):
        self.disks[disk].is_away = is_away

    def _copy(self, disk, key):
        """A backup that is behind gets one key."""
        if (BUCKET, key) in self.cluster.changed_us:
            self.disks[disk].copy(self.cluster, BUCKET, key)

    def _prune(self):
        for disk in self.disks.values():
            if not disk.is_away:
                self.diary.pruned_us = max(self.diary.pruned_us, disk.prune())

    def burn(self):
        """Commands now reach a new, empty cluster."""
        self.cluster = MemoryCluster(self.clock)
        for disk in self.disks.values():
            disk.is_away = True

    def atoll(self, *words, agrees=True, writes=None):
        """Run a command in a terminal. `writes`: interrupt it after so many."""
        asked, self.cluster.writes_left = [], writes
        _RUNNING.update(world=self, answer=lambda question: asked.append(question) or agrees)
        with _streams(b"") as (_, err):
            code = run(list(words))
        return Ran(code, err.getvalue().decode(), asked)


_RUNNING = {}


class _Source(Source):
    """Without a thread, which would take most of a case's time."""

    def __init__(self, loop, place, credentials, target_at):
        with (
            patch.object(threading.Thread, "start"),
            patch("asyncio.new_event_loop", lambda: loop),
            patch(
                "tools.restoring.reading.source.open_to_read", lambda *_: _RUNNING["world"].disks[place].store
            ),
        ):
            super().__init__(Address(folder=place), None)
        self._lister, self._disk = Lister(self._store, None), None

    def _wait(self, work):
        async def result():
            return await work

        return self._loop.run_until_complete(result())

    def _has_versions(self):
        return False

    def stop(self):
        pass

    close = stop


def _in_turn(jobs, work, **_):
    return (JobResult(job, work(job), None) for job in jobs)


@contextmanager
def commands_in_memory(places=("/a", "/b")):
    """While this lasts, `RestoreSim.atoll` works. `--from KIT` names these targets."""
    kit = Kit(KIT, backups={place[1:]: KitTarget(f"nas:{place}") for place in places})
    loop = asyncio.new_event_loop()
    replaced = {
        "tools.cli.backup.restore.open_source": functools.partial(_Source, loop),
        "tools.cli.backup.restore._is_kit": lambda place: place == "KIT",
        "tools.cli.backup.restore.connect": lambda: _RUNNING["world"].cluster,
        "tools.clikit.recovery_kit.read": lambda _: kit,
        "tools.clikit.recovery_kit.read_input": lambda _: kit.text(),
        "tools.restoring.sending.uploading.run_parallel": _in_turn,
        "tools.restoring.sending.sender.RestoreHeartbeat": lambda *_: SimpleNamespace(
            start=int, send_now=int, stop=int
        ),
        # In this order: a module that is imported after the last would keep the replacement.
        "tools.restoring.lagging_backup.can_ask": lambda: True,
        "tools.clikit.session.can_ask": lambda: True,
        "click.confirm": lambda question, **_: _RUNNING["answer"](question),
        "time.time_ns": lambda: _RUNNING["world"].clock.true_us * 1000,
    }
    with ExitStack() as stack:
        stack.callback(loop.close)
        stack.callback(lambda: loop.run_until_complete(loop.shutdown_asyncgens()))
        for name, replacement in replaced.items():
            stack.enter_context(patch(name, replacement))
        yield
