"""Idle clusters with some data, each machine in a network namespace, and what they cost."""

import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.throughput import exact_cpu_s, proc_sum
from tests.support.network.homes import in_homes
from tests.support.network.internet import Internet
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until

FOUNDERS, JOIN_S = 3, 600
CALM_CORES, CALM_S = 0.9, 5
MONTH_S = 30 * 86_400
LAN = {"mbit": 1000, "round_trip_s": 0.0}


class Cost(NamedTuple):
    """Of one disk."""

    cpu_ms_per_s: float
    wakeups_per_s: float
    sent_gb_per_month: float
    written_bytes: int


class _Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def _receiver(host: str) -> Iterator[str]:
    with ThreadingHTTPServer((host, 0), _Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://{host}:{server.server_port}/"
        server.shutdown()


def _is_calm(net: Internet) -> bool:
    before_s = exact_cpu_s(pids := net.pids())
    time.sleep(CALM_S)
    return exact_cpu_s(pids) - before_s < CALM_S * CALM_CORES


@contextmanager
def atoll(directory: Path, net: Internet, disks: int, ring: Iterable[str] = ()) -> Iterator[MachineWorld]:
    """With the code 4+2, alerts, and a backup to a folder of the first machine."""
    world = in_homes(directory, net, disks, ["--code", "4+2"], ring, founders=FOUNDERS)
    with _receiver(net.own_address) as url, closing(world):
        # Further machines join one by one: dozens of peers that meet each other at once are too much for two cores.
        for number, machine in enumerate(world.machines, 1):
            machine.start("--alert", url)
            if number >= FOUNDERS:
                wait_until(machine.is_ready, f"{machine.name} is ready", JOIN_S)
                wait_until(lambda: _is_calm(net), f"{machine.name} has joined", JOIN_S)
        world.wait_healthy()
        (folder := directory / "backup").mkdir()
        with world.client(0) as client:
            client.set_backup("usb", f"m1:{folder}", plain=True)
        yield world


def account_of(world: MachineWorld) -> Account:
    return Account(world.machines[0].s3_url, ACCESS, SECRET)


def fill(account: Account, objects: int) -> None:
    """One object in ten has 300 KB, and the others 4 KB."""

    def put(number: int) -> int:
        body = number.to_bytes(4) * (1000 if number % 10 else 75_000)
        return account.send("PUT", f"home/{number}", body=body).status

    assert account.send("PUT", "home").status == 200
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(put, range(objects))) == {200}


def cost(net: Internet, disks: int, for_s: float) -> Cost:
    """Watch all processes of the machines for so long. `disks`: of all machines."""
    pids = net.pids()

    def used() -> tuple[float, ...]:
        return time.monotonic(), exact_cpu_s(pids), net.sent_bytes(), proc_sum(pids, "io", "write_bytes")

    def waits() -> Counter[int]:
        """By thread, since one may end."""
        found = Counter[int]()
        for thread in (int(task.name) for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()):
            with suppress(OSError):
                found[thread] = proc_sum([thread], "status", "voluntary_ctxt_switches")
        return found

    before, waits_before = used(), waits()
    time.sleep(for_s)
    took_s, cpu_s, sent, written = (now - then for now, then in zip(used(), before, strict=True))
    wakeups = (waits() - waits_before).total()
    each = 1 / took_s / disks
    return Cost(1000 * cpu_s * each, wakeups * each, sent * each * MONTH_S / 1e9, int(written / disks))
