"""What can break, and what an operator does before reading status. Each gets the rig, a machine and one of its disks."""

import json
import os
import shutil
import signal
import time
from contextlib import suppress
from copy import copy

from tests.support.drill.rig import DISK_BYTES
from tests.support.drill.trials import fill
from tests.support.faults.loop_disks import cut_off
from tests.support.network.half_broken import CONNECTING, JUMBO, LARGE, TCP, UDP, USUAL
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import run_program

# --- a disk


def dead(rig, host, path):
    cut_off(path)
    rig.disks[path].ailment = "dead"
    rig.destroy(path)


def read_only(rig, host, path):
    run_program("mount", "-o", "remount,abort", path)
    rig.disks[path].ailment = "read-only"


def worn_out(rig, host, path):
    """Read-only for good."""
    read_only(rig, host, path)
    rig.destroy(path)


def full(rig, host, path):
    """Of another program's data."""
    with (path / "foreign").open("wb") as file, suppress(OSError):
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(path).total)
    rig.disks[path].ailment = "full"


def filled(rig, host, path):
    """All disks, with data that is to be kept."""
    fill(rig, host, "archive", DISK_BYTES * len(rig.disks), patience_s=0)


def hanging(rig, host, path):
    rig.freeze(path)


def unmounted(rig, host, path):
    with rig.stopped(host):
        rig.unmount(path)


def smaller(rig, host, path):
    with rig.stopped(host):
        rig.destroy(path)
        rig.replace(path, DISK_BYTES * 3 // 4)


def moved(rig, host, path):
    """To the next machine. If it was the only disk of its own, that has died."""
    host.is_lost = len(host.disks) == 1
    if host.is_lost:
        rig.stop(host, gently=False)
    unmounted(rig, host, path)
    other = rig.hosts[(host.index + 1) % len(rig.hosts)]
    with rig.stopped(other):
        place = rig.new_path(other)
        rig.disks[place] = copy(rig.disks[path])
        rig.remount(place)
    rig.disks[path].broken = True


# --- a machine


def off(rig, host, path):
    rig.stop(host, gently=False)


def burnt(rig, host, path):
    off(rig, host, path)
    host.is_lost = True
    for disk in host.disks:
        rig.destroy(disk)


def unplugged(rig, host, path):
    rig.network.drop(host.index)
    host.is_connected = False


def new_address(rig, host, path):
    old, host.host = host.host, rig.network.address(int(host.host.rpartition(".")[2]) + 9)
    host.is_expired |= bool(rig.authority)
    for verb, address in (("del", old), ("add", host.host)):
        run_program(
            "ip", "-n", rig.network.namespace(host.index), "addr", verb, f"{address}/24", "dev", "eth0"
        )


def misnamed(rig, host, path):
    """A new address, which the certificate lacks."""
    new_address(rig, host, path)


def new_name(rig, host, path):
    with rig.stopped(host):
        host.name = f"attic-{host.index + 1}"
        host.names.add(host.name)


def reinstalled(rig, host, path):
    with rig.stopped(host):
        shutil.rmtree(host.state, ignore_errors=True)


def no_key(rig, host, path):
    with rig.stopped(host):
        host.has_key = False


def expired(rig, host, path):
    """A running machine takes no certificate that has expired already."""

    def is_refused():
        rig.certify(host, days=4 / 86_400)
        host.signal(signal.SIGHUP)
        time.sleep(5)
        return b"expired" in rig.call(host, "GET", "/health").body

    wait_until(is_refused, "the certificate has expired")
    host.is_expired = True


# --- a link. These faults strike the machine that watches for faults, whichever they are given.


def _watcher(rig, remedy):
    nodes = json.loads(rig.call(rig.hosts[0], "GET", "/v1/cluster").body)["nodes"]
    host = rig.named(min(nodes, key=lambda node: node["id"])["zone"])
    host.link_fault = remedy
    rig.say(f"it strikes {host.name}")
    return host.index


def wrong_mtu(rig, host, path):
    rig.network.set_mtu(_watcher(rig, "check_mtu"), JUMBO, port_mtu=USUAL)


def no_large_in(rig, host, path):
    rig.network.lose(_watcher(rig, "check_mtu"), LARGE, "in")


def no_large_out(rig, host, path):
    rig.network.lose(_watcher(rig, "check_mtu"), LARGE, "out")


def no_large_from_one(rig, host, path):
    index = _watcher(rig, "check_mtu")
    rig.network.lose(index, LARGE, "in", other=(index + 1) % len(rig.hosts))


def no_tcp(rig, host, path):
    rig.network.lose(_watcher(rig, "connect"), TCP, "in", "out")


def no_udp(rig, host, path):
    rig.network.lose(_watcher(rig, "connect"), UDP, "in", "out")


def no_connecting_out(rig, host, path):
    rig.network.lose(_watcher(rig, "connect"), CONNECTING, "out")


# --- the backup's target


def target_full(rig, host, path):
    full(rig, host, rig.target)


def target_read_only(rig, host, path):
    read_only(rig, host, rig.target)


def target_unmounted(rig, host, path):
    rig.unmount(rig.target)


OF_DISKS = (dead, read_only, worn_out, full, hanging, unmounted, smaller, moved)
OF_MACHINES = (new_address, misnamed, new_name, reinstalled, no_key, unplugged, off, burnt)
OF_TARGETS = (target_full, target_read_only, target_unmounted)
OF_LINKS = (wrong_mtu, no_large_in, no_large_out, no_large_from_one, no_tcp, no_udp, no_connecting_out)
FAULTS = {
    fault.__name__: fault for fault in (*OF_LINKS, filled, expired, *OF_TARGETS, *OF_DISKS, *OF_MACHINES)
}
"""In an order in which any two can be caused."""


# --- the operator. Atoll may refuse.


def removes(rig, host, name):
    rig.atoll("node", "remove", name, "--confirm", name)


def adds(rig, host, name):
    for host in rig.reachable[-1:]:
        with rig.stopped(host):
            rig.new_disk(rig.new_path(host), 3 * DISK_BYTES)


def restarts(rig, host, name):
    if not host.is_lost:
        rig.restart(host)


FIRST = {"obeys": None, "removes": removes, "adds": adds, "restarts": restarts}
