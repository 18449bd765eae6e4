"""Three machines in network namespaces, whose firewalls or switch ports drop some packets."""

import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from peer.network.membership.links import FRESH_S
from peer.runtime.settings import DEFAULT_PORT
from tests.support.cli.advised import BODY, Operator
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.world import FEW
from tests.support.network.half_broken import JUMBO, LARGE, USUAL, HalfBroken
from tests.support.waiting import wait_until
from tools.container import may_stop
from tools.lab.chaos.ailments import NotAllowed, run_program

pytestmark = pytest.mark.slow


class Wired(Operator):
    def start(self, disks: int = 1, mtus: tuple[int, ...] = ()) -> list[Machine]:
        try:
            self.network = self.enter_context(HalfBroken(3))
            for number, mtu in enumerate(mtus):
                self.network.set_mtu(number, mtu)
            self.repair()
        except NotAllowed as error:
            pytest.skip(f"no network namespaces with a firewall here: {error}")
        world = self.world = self.enter_context(MachineWorld(self.home, 3, 0, start=False))
        hosts = [self.network.address(number) for number in range(3)]
        for number, before in enumerate(world.machines):
            machine = Machine(before.place, DEFAULT_PORT, disks, before.environment, hosts[number])
            machine.within = self.network.words(number)
            machine.options += [*FEW, "--join", ",".join(hosts), "--insecure"]
            machine.options += ["--cluster-key-file", str(world.key_file)]
            world.machines[number] = machine
        for machine in world.machines:
            machine.start()
        world.wait_healthy()
        self.store()
        return world.machines

    def drop(self, which: str = "") -> None:
        """The third machine drops these packets of the first."""
        rule = f"ip saddr {self.network.address(0)} {which} drop"
        chain = f"chain arriving {{ type filter hook input priority 0; {rule}; }}"
        run_program(*self.network.words(2), "nft", f"table ip faults {{ {chain}; }}")

    def repair(self) -> None:
        run_program(*self.network.words(2), "nft", "flush ruleset")


@pytest.fixture
def you(tmp_path: Path) -> Iterator[Wired]:
    if not shutil.which("nft"):
        pytest.skip("nft is missing: make test-deps")
    with Wired(tmp_path) as operator:
        yield operator


def wait_for_judgement(machine: Machine, message: str) -> None:
    def is_right() -> bool:
        told = machine.json_of("/v1/cluster")
        asked = [machine.call("GET", f"/health/cluster?maintenance=m{n}").status for n in (1, 2, 3)]
        return (
            [one["message"] for one in told["reasons"]] == [message]
            and [one["may_fail"] for one in told["machines"]["each"]] == [True, False, True]
            and asked == [200, 412, 200]
        )

    wait_until(is_right, f"{machine.name} says that {message}, and that only m2 is needed")


@pytest.mark.parametrize(
    ("disks", "dropped", "message"),
    [(2, "", "m1 and m3 cannot reach each other"), (1, "tcp flags == syn", "m1 cannot reach m3")],
    ids=["all packets", "new connections"],
)
def test_the_machine_between_the_ends_of_a_cut_link_must_not_stop(
    you: Wired, monkeypatch: pytest.MonkeyPatch, disks: int, dropped: str, message: str
) -> None:
    first, second, third = machines = you.start(disks)
    you.drop(dropped)
    for machine in machines:
        wait_for_judgement(machine, message)
    you.advice("link_down", "must be open for TCP and UDP")
    assert "m2: alive; it must not fail now" in you.world.atoll("status", "--plain", machine=1).stdout
    monkeypatch.setenv("ATOLL_ENDPOINT", second.url)
    assert may_stop.is_needed("m2")

    assert third.stop() == 0
    for number in (0, 1):
        with you.world.client(number, pin=True) as client:
            client.put("kept", "b", BODY)
    you.repair()
    third.start()
    you.ends_healthy()
    wait_until(lambda: first.call("GET", "/health/cluster?maintenance=m2").status == 200, "m2 may stop")


def test_a_machine_that_cannot_connect_to_a_majority_turns_clients_away(you: Wired) -> None:
    first, second, third = you.start()
    you.drop("tcp flags == syn")
    assert second.stop() == 0
    you.advice("cut_off", "send clients to machines that reach the others")
    assert not first.is_ready() and third.is_ready()
    you.repair()
    first.wait_ready()


def test_a_lossy_link_is_named_until_it_is_repaired(you: Wired) -> None:
    you.start()
    you.drop("numgen random mod 5 == 0")
    you.advice("link_lossy", "between m1 and m3")
    you.sees(lambda told: "packets from m1 to m3 are lost" in str(told["warnings"]), "the direction is named")
    you.repair()
    you.ends_healthy()


def stop_status(machine: Machine, name: str) -> int:
    return machine.call("GET", f"/health/cluster?maintenance={name}").status


def put_status(machine: Machine) -> int:
    return machine.call("PUT", "/v1/buckets/kept/objects/b", os.urandom(100_000)).status


@pytest.mark.parametrize("disks", [1, 2])
def test_a_wrong_mtu_holds_back_the_first_stop_that_is_asked_for(
    you: Wired, monkeypatch: pytest.MonkeyPatch, disks: int
) -> None:
    first, second, third = you.start(disks, mtus=(JUMBO,) * 3)
    you.network.set_mtu(2, JUMBO, port_mtu=USUAL)
    time.sleep(FRESH_S)  # until then the last check counts
    monkeypatch.setenv("ATOLL_ENDPOINT", second.url)
    assert stop_status(second, "m2") == 412 and may_stop.is_needed("m2")
    assert not first.json_of("/v1/cluster")["summary"]["answers"][2]["answer"].startswith("Yes")

    wait_until(lambda: not third.is_ready(), "m3 turns clients away")
    you.advice("link_down", "MTU of m3")
    links = {f"large packets are lost between m{number} and m3" for number in (1, 2)}
    you.sees(lambda told: links <= {why["message"] for why in told["reasons"]}, "both links are named")
    wait_until(
        lambda: [stop_status(first, f"m{n}") for n in (1, 2, 3)] == [412, 412, 200], "only m3 may stop"
    )
    assert first.is_ready() and second.is_ready()
    assert put_status(first) == 200 and put_status(third) == 503  # so large messages are stuck

    you.network.set_mtu(2, JUMBO)
    wait_until(lambda: stop_status(second, "m2") == 200, "m2 may stop")
    assert second.stop() == 0
    assert put_status(first) == put_status(third) == 200


def test_a_link_that_loses_most_large_packets_allows_no_stop(you: Wired) -> None:
    """Goal: no lucky check allows the stop. The second machine is the only one whose links are sound."""
    first, *_ = you.start(mtus=(USUAL,) * 3)
    you.drop("meta length > 1300 numgen random mod 100 < 70")
    for _ in range(15):
        time.sleep(FRESH_S)
        assert stop_status(first, "m2") == 412


def test_failing_requests_reveal_a_wrong_mtu_without_anybody_asking(you: Wired) -> None:
    *_, third = you.start(mtus=(JUMBO,) * 3)
    you.network.set_mtu(2, JUMBO, port_mtu=USUAL)
    wait_until(lambda: put_status(third) == 503 and not third.is_ready(), "m3 turns clients away")


def test_different_mtus_raise_no_alarm_until_packets_are_lost(you: Wired) -> None:
    first, second, _ = you.start(mtus=(JUMBO, 1280, USUAL))
    wait_until(lambda: [stop_status(first, f"m{n}") for n in (1, 2, 3)] == [200] * 3, "any may stop")
    you.network.lose(2, LARGE, "in", other=0)
    for machine in (first, second):
        wait_for_judgement(machine, "large packets are lost between m1 and m3")
    you.network.repair(2)
    you.world.wait_healthy()
