"""One `atoll serve` with three copies on four modelled disks, many objects, and a fifth of its databases cached.

`build` makes the disks' images once, and each `full_nas` works on copies of them. A fiftieth of the objects lie in the
bucket SAMPLE, for operations that would take hours with all. The garbage walk is paused, so that it is measured alone.
"""

import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.s3.comparison import Account
from tests.support.scale.filling import fill
from tests.support.scale.meter import Cost, Meter, metered
from tests.support.storage.spindles import BUCKET, Spindle, spindles
from tests.support.waiting import wait_until

SAMPLE, SAMPLE_PART = "sample", 50
CACHED_PART = 5
DISKS = 4
OPTIONS = ("--code", "off", "--scrub-rate", "1TiB")
POLL_S, LONGEST_S = 2.0, 3 * 3600


def wait_long(holds: Callable[[], object], what: str) -> None:
    wait_until(lambda: holds() or time.sleep(POLL_S), what, LONGEST_S)


def wait_idle(world: MachineWorld) -> None:
    """Wait until the cluster is healthy, and no pass is under way."""
    (machine,) = world.machines

    def is_idle() -> bool:
        workers = (machine.json_of("/v1/cluster/workers") or {}).get("workers", ())
        return (
            len({one["node"]["id"] for one in workers}) == len(machine.disks)
            and all(
                one["state"] == "paused" or (one["state"], one.get("part")) == ("idle", None)
                for one in workers
            )
            and (machine.json_of("/v1/cluster") or {}).get("verdict") == "healthy"
        )

    wait_long(is_idle, "the cluster is healthy and idle")


def build(images: Path, home: Path, objects: int) -> None:
    """Make the folder `images`, unless it is there."""
    if images.exists():
        return
    world = MachineWorld(home, disks=DISKS, options=OPTIONS)
    (machine,) = world.machines
    with spindles(home / "spindles", machine.disks) as disks:
        for disk in disks:
            disk.bypass_model()
        with world:
            with world.client() as client:
                client.create_bucket(BUCKET)
                client.create_bucket(SAMPLE)
            assert world.atoll("repair", "pause", "garbage").returncode == 0
            wait_idle(world)
            assert machine.stop() == 0
            sample = objects // SAMPLE_PART
            fill(machine.disks, {BUCKET: objects - sample, SAMPLE: sample})
            machine.start()
            wait_idle(world)
            assert machine.stop() == 0
            (partial := images.with_suffix(".partial")).mkdir(parents=True, exist_ok=True)
            for disk in disks:
                disk.save(partial / disk.path.name)
    partial.rename(images)


class FullNas:
    def __init__(
        self, world: MachineWorld, disks: list[Spindle], usb: Spindle, meter: Meter, objects: int
    ) -> None:
        self.world, self.disks, self.usb, self.meter, self.objects = world, disks, usb, meter, objects
        self.sample = objects // SAMPLE_PART
        (self.machine,) = world.machines
        self.machine.within, self.machine.module = meter.within, "tests.support.scale.unpaced"
        self.account = Account(self.machine.s3_url, ACCESS, SECRET)

    def cost(self, action: Callable[[], object]) -> Cost:
        return self.meter.cost(action, self.disks, self.usb)

    def start(self) -> None:
        self.machine.start()
        wait_idle(self.world)

    def stop(self) -> None:
        """Stop the machine, unless it was killed, and empty the cache of its disks."""
        assert not self.machine.running or self.machine.stop() == 0
        for disk in (*self.disks, self.usb):
            disk.replug()

    def atoll(self, *words: str, exit_code: int = 0) -> str:
        """Run a command, which shares the peers' cache and counts for their cost."""
        keys = {"ATOLL_ENDPOINT": self.machine.url, "ATOLL_ACCESS_KEY": ACCESS, "ATOLL_SECRET_KEY": SECRET}
        done = subprocess.run(
            [*self.meter.within, sys.executable, "-m", "tools.cli", *words],
            env=self.machine.environment | keys | {"ATOLL_CONFIG_HOME": str(self.world.directory)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LONGEST_S,
        )
        assert done.returncode == exit_code, done.stdout[-2000:] + done.stderr[-2000:]
        return done.stdout

    def details(self, worker: str, name: str) -> list[int]:
        """A counter of a worker, for each peer that answers."""
        workers = (self.machine.json_of("/v1/cluster/workers") or {}).get("workers", ())
        return [one["detail"][name] for one in workers if one["worker"] == worker]

    def order(self, action: str, *workers: str) -> None:
        for worker in workers:
            assert self.world.atoll("repair", action, worker).returncode == 0

    def run_pass(self, worker: str) -> None:
        before = max(self.details(worker, "passes"))
        self.order("start", worker)
        wait_long(
            lambda: sum(passes > before for passes in self.details(worker, "passes")) == len(self.disks),
            f"a pass of {worker} ends",
        )


@contextmanager
def full_nas(images: Path, home: Path, objects: int) -> Iterator[FullNas]:
    """It is stopped, and nothing is cached."""
    world = MachineWorld(home, disks=DISKS, options=OPTIONS, start=False)
    with ExitStack() as stack:
        paths = [*world.machines[0].disks, home / "usb"]
        *disks, usb = stack.enter_context(spindles(home / "spindles", paths, paced=False))
        for disk in disks:
            disk.load(images / disk.path.name)
        database_bytes = sum((disk.path / "rows" / "atoll.db").stat().st_size for disk in disks)
        meter = stack.enter_context(metered(home, database_bytes // CACHED_PART))
        stack.callback(world.close)
        yield FullNas(world, disks, usb, meter, objects)
