"""Status, alerts, removal and consistency on real machines whose internet lines are full, lossy or interrupted."""

import os
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from atoll.client import Client
from peer.health.alerts.notifier import TIMES
from peer.network.membership.links import FRESH_S
from tests.support.api.webhook_world import Hook
from tests.support.cluster.histories import Recorder
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.network.crosstraffic import uploads
from tests.support.network.homes import in_homes, internet
from tests.support.network.internet import Internet
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import run_program
from tools.lab.sim.judges import linear

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

MBIT = 5
ALERTED_S = TIMES.alert_after_s + 4 * TIMES.poll_interval_s
"""A fault that lasts so long has been told."""


@dataclass
class Homes:
    net: Internet
    world: MachineWorld
    hooks: list[Hook]

    @property
    def alerts(self) -> list[str]:
        return [got.body["text"] for hook in self.hooks for got in hook.got]

    def watch(self, for_s: float) -> Counter[str]:
        """Ask each machine for its status again and again. Count the answers, and their reasons and warnings."""
        seen, end_s = Counter[str](), time.monotonic() + for_s
        while time.monotonic() < end_s:
            for machine in self.world.machines:
                cluster = machine.json_of("/v1/cluster")
                seen.update({"answers", *(one["code"] for one in cluster["reasons"] + cluster["warnings"])})
            time.sleep(1)
        return seen

    def epoch(self) -> object:
        return self.world.machines[0].json_of("/v1/cluster")["epoch"]


def all_have_met(world: MachineWorld) -> bool:
    """A machine's status is that of one of its peers. Another may hear of a new peer only at its next gossip exchange."""
    peers = sum(len(machine.disks) for machine in world.machines)
    logs = "".join(machine.log for machine in world.machines)
    met = set(re.findall(r"(\S+): peer (\S+) \S+ is alive", logs))
    return len(met) >= peers * (peers - 1)


@contextmanager
def with_alerts(directory: Path, *, at_once: bool = True) -> Iterator[Homes]:
    """Each home has a receiver of its own on its LAN, so that it can alert while it is offline. Unless `at_once`, the
    machines name it from their second start on."""
    with ExitStack() as stack:
        net = stack.enter_context(internet(mbit=MBIT))
        world, hooks = in_homes(directory, net), []
        for home, machine in enumerate(world.machines):
            prefix, _, last = net.lan_address(home).rpartition(".")
            hooks.append(stack.enter_context(Hook(f"{prefix}.{int(last) - 1}")))
            machine.options += ["--alert", hooks[-1].url] * at_once
        stack.enter_context(world)
        wait_until(lambda: all_have_met(world), "each peer has heard of all others")
        for machine, hook in zip(world.machines, hooks, strict=True):
            machine.options += ["--alert", hook.url] * (not at_once)
        yield Homes(net, world, hooks)


@contextmanager
def full_uplink(net: Internet) -> Iterator[None]:
    net.shape(MBIT, queue_s=1.0)
    with uploads(net, (0, 1)):
        yield


@contextmanager
def full_uplinks(net: Internet) -> Iterator[None]:
    net.shape(MBIT, queue_s=1.0)
    with uploads(net, (0, 1), (1, 2), (2, 0)):
        yield


@contextmanager
def packet_loss(net: Internet) -> Iterator[None]:
    net.lose(0.01)
    yield
    net.lose(0)


@contextmanager
def offline(net: Internet) -> Iterator[None]:
    net.drop(2)
    yield
    net.restore(2)


def round_trips_ms(machine: Machine) -> list[float]:
    return [1000 * one["round_trip_s"] for one in machine.json_of("/v1/cluster")["round_trips"]["each"]]


@pytest.mark.parametrize("trouble", [full_uplink, full_uplinks, packet_loss])
def test_a_bad_line_is_no_fault(
    tmp_path: Path, trouble: Callable[[Internet], AbstractContextManager]
) -> None:
    with with_alerts(tmp_path) as homes:
        epoch = homes.epoch()
        with trouble(homes.net):
            seen = homes.watch(ALERTED_S)
            times_ms = round_trips_ms(homes.world.machines[0])
        print(seen)
        assert not homes.alerts and homes.epoch() == epoch
        answers = seen.pop("answers")
        assert seen.pop("silent", 0) <= answers / 10 and not seen
        assert not any(" is dead" in machine.log for machine in homes.world.machines)
        # The kernel may round a sample to milliseconds.
        assert len(times_ms) == 3 and all(39 <= time_ms < 200 for time_ms in times_ms), "of the idle line"


def test_a_reconnect_is_shown_but_causes_no_alert(tmp_path: Path) -> None:
    with with_alerts(tmp_path) as homes, homes.world.client(0, pin=True) as client:
        client.create_bucket("box")
        epoch = homes.epoch()
        homes.watch(TIMES.alert_after_s - 20)  # a peer that has just started sends no alert anyway
        with offline(homes.net), Recorder(client, "box", 0):
            assert homes.watch(30)["peer_down"]
        print(homes.watch(TIMES.alert_after_s))
        homes.world.wait_healthy()
        assert not homes.alerts and homes.epoch() == epoch


def test_catching_up_alerts_only_when_it_stalls(tmp_path: Path) -> None:
    with with_alerts(tmp_path, at_once=False) as homes, homes.world.client(0, pin=True) as client:
        one, two, three = homes.world.machines
        client.create_bucket("box")
        homes.net.shape(1000)
        three.stop()
        for number in range(60):
            client.put("box", f"{number}", os.urandom(1_000_000))
        homes.net.shape(1, 2, down=True)
        one.stop()
        two.stop()
        for machine in homes.world.machines:
            machine.start()
        for machine in homes.world.machines:
            machine.wait_ready()
        seen = homes.watch(TIMES.alert_after_s + ALERTED_S)
        print(seen)
        assert one.json_of("/v1/cluster")["verdict"] == "degraded"
        assert not homes.alerts
        for worker in ("hints", "anti-entropy"):
            assert homes.world.atoll("repair", "pause", worker).returncode == 0
        three.kill()  # the step under way would go on for minutes
        three.start()
        wait_until(lambda: homes.alerts, "the stall is told", 4 * ALERTED_S)
        assert "New: the cluster is degraded." in homes.alerts[0]


def test_a_far_machine_is_given_a_day_also_after_a_restart_of_the_others(tmp_path: Path) -> None:
    with internet(4) as net, in_homes(tmp_path, net, disks=1) as world:

        def is_given_a_day() -> bool:
            reasons = world.machines[0].json_of("/v1/cluster")["reasons"]
            return any("it is removed after 24.0 h" in one["message"] for one in reasons)

        assert "Round trips between machines: " in world.atoll("status").stdout
        net.drop(3)
        wait_until(is_given_a_day, "status tells the wait")
        for machine in world.machines[:3]:
            machine.stop()
        net.delay(0)  # so only what they have stored says that m4 is far
        for machine in world.machines[:3]:
            machine.start()
        world.machines[0].wait_ready()
        wait_until(lambda: sorted(round_trips_ms(world.machines[0]))[2] < 5, "three have moved together")
        wait_until(is_given_a_day, "status tells the wait again")


def test_histories_are_linearizable(tmp_path: Path) -> None:
    with internet(mbit=MBIT) as net, in_homes(tmp_path, net) as world, ExitStack() as stack:
        with world.client() as client:
            client.create_bucket("box")
        recorders = []
        for who, machine in enumerate(world.machines * 2):
            client = Client(machine.url, access_key=ACCESS, secret_key=SECRET, pin=True, patience_s=0)
            recorders.append(Recorder(stack.enter_context(client), "box", who))

        def outcomes(since_s: float) -> Counter[tuple[str, str]]:
            ops = (op for one in recorders for op in one.history if op.start > since_s)
            return Counter(("get" if op.kind == linear.GET else "put", op.outcome) for op in ops)

        with ExitStack() as running:
            for recorder in recorders:
                running.enter_context(recorder)
            for trouble in (full_uplink, packet_loss, offline, full_uplinks):
                began_s = time.monotonic()
                with trouble(net):
                    time.sleep(30)
                print(trouble.__name__, outcomes(began_s))
                assert outcomes(began_s)["get", linear.OK], trouble.__name__
                for recorder in recorders:
                    print(*recorder.errors, sep="\n")
                    recorder.errors.clear()
    assert [one.failure for one in recorders] == [None] * len(recorders)
    for verdict in linear.check(op for one in recorders for op in one.history).values():
        assert verdict.ok, verdict.explain()


def may_stop_second(world: MachineWorld) -> bool:
    return world.machines[0].call("GET", "/health/cluster?maintenance=m2").status == 200


@pytest.mark.parametrize(("round_trip_s", "percent"), [(0.04, 70), (0.5, 100)])
def test_a_far_link_that_loses_large_packets_allows_no_stop(
    tmp_path: Path, round_trip_s: float, percent: int
) -> None:
    """Goal (MTU-3): neither a lucky packet nor the check of a moment ago allows it."""
    with internet() as net, in_homes(tmp_path, net, disks=1) as world:
        net.delay(round_trip_s)
        wait_until(lambda: may_stop_second(world), "the sound line allows the stop")
        rule = f"meta length > 1000 iifname != lo numgen random mod 100 <= {percent - 1} drop"
        chain = f"chain arriving {{ type filter hook input priority 0; {rule}; }}"
        run_program(*net.within(2), "nft", f"table ip faults {{ {chain}; }}")
        for _ in range(10):
            time.sleep(FRESH_S)
            assert not may_stop_second(world)
