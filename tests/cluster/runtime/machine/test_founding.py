"""Machines that run `atoll serve` found one cluster, join it, and grow."""

import json
import secrets
import shutil
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from atoll.client import Client
from peer.runtime.local_keys import root_document
from tests.support.cluster.ledgers import NUMBER, Ledger, check_ledgers
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.tools import Writer
from tests.support.waiting import wait_until

CHANGE_S = 300.0
KEPT = "/v1/buckets/kept/objects/a"


def says(machine: Machine, text: str) -> None:
    wait_until(lambda: text in machine.log, f"{machine.name} logs {text!r} (see {machine.place}/log)")


def cluster_of(machine: Machine) -> Any:
    return machine.json_of("/v1/cluster")


def ids_in(machine: Machine) -> set[str]:
    return {json.loads((disk / "peer.json").read_text())["id"] for disk in machine.disks}


def settle(world: MachineWorld, peers: int) -> None:
    """Wait until the ring is final with so many members, and healthy."""

    def is_final() -> bool:
        nodes = (world.machines[0].json_of("/v1/cluster/nodes") or {}).get("nodes", ())
        return len(nodes) == peers and cluster_of(world.machines[0])["epoch"]["kind"] == "final"

    wait_until(is_final, f"a final ring of {peers} (see {world.directory})", CHANGE_S)
    world.wait_healthy(peers)


def empty(machine: Machine) -> None:
    """Give the machine empty disks at the same paths."""
    for disk in machine.disks:
        disk.rename(disk.with_name(f"{disk.name}-lost"))
        disk.mkdir()


def test_machines_say_what_differs_and_then_found_in_one_epoch(tmp_path: Path) -> None:
    """Goal: another key, list or option founds nothing, and is named. A machine may be stopped while it waits. Then all
    disks are in the first epoch, with all that a founder sets up; the very first bucket is encrypted."""
    for name in ("master", "other.key", "password"):
        (tmp_path / name).write_text(secrets.token_hex(32))
    told = {
        "ATOLL_ENCRYPTION_KEY_FILE": str(tmp_path / "master"), "ATOLL_BUCKETS": "first", "ATOLL_FIRST_USER": "admin",
        "ATOLL_FIRST_USER_PASSWORD_FILE": str(tmp_path / "password"),
    }  # fmt: skip
    with MachineWorld(tmp_path, machines=3, environment=told, start=False) as world:
        one, two, three = world.machines
        three.disks.append(three.new_disk(2))
        assert three.start("--cluster-key-file", str(tmp_path / "no.key")).exit_code() != 0
        assert "no.key does not exist" in three.log and not any(three.disks[0].iterdir())
        three.start()
        says(three, f"{one.address}: nothing listens there")
        two.start("--cluster-key-file", str(tmp_path / "other.key"))
        says(three, f"{two.address}: it has another cluster key")
        says(two, f"{three.address}: it has another cluster key")
        assert "on the peer port" not in two.log + three.log, "each problem is named only once"
        assert two.stop() == 0
        two.start("--replicas", "2")
        listed = one.options.index("--join") + 1
        one.options[listed] = f"{one.address},{three.address}"
        one.start()
        says(three, f"{two.address}: --replicas is 2 there and 3 here")
        says(three, f"{one.address}: --join is {one.address},{three.address} there")
        assert not list(tmp_path.glob("m*/disk*/peer.json"))
        assert (one.stop(), two.stop()) == (0, 0)
        one.options[listed] = f"{three.address},LOCALHOST:{two.port + 2},{one.address}"
        one.start()
        two.start()
        world.wait_healthy()

        assert [cluster_of(machine)["epoch"]["number"] for machine in world.machines] == [1, 1, 1]
        with world.client() as client:
            assert client.bucket("first").encrypted
        wait_until(lambda: one.call("GET", "/v1/users/admin").status == 200, "the first user exists")
        for machine in world.machines:
            assert f"{machine.disks[0]}/root.json" in machine.log and SECRET not in machine.log
            for disk in machine.disks:
                assert root_document(disk / "root.json") == {
                    "access_key": ACCESS,
                    "secret_key": SECRET,
                }


def test_bare_mount_points_wait_for_their_disks_or_the_operator(tmp_path: Path) -> None:
    """Goal (DISK-2): a machine with all its disks away replaces nothing, and goes on when they appear. At the operator's
    word it does replace them."""
    with MachineWorld(tmp_path, machines=3) as world:
        one, two, _ = world.machines
        (disk,), members = one.disks, ids_in(one)
        one.options.remove("--trial")
        command = f"touch {disk}/use-this-disk"

        def start_without_disk() -> None:
            one.kill()
            empty(one)
            (one.place / "log").unlink()
            says(one.start(), command)
            assert not (disk / "peer.json").exists()

        start_without_disk()
        one.signal(signal.SIGSTOP)  # so that the supervisor sees both renames at once, as it would a mount
        disk.rename(tmp_path / "bare")
        disk.with_name(f"{disk.name}-lost").rename(disk)
        one.signal(signal.SIGCONT)
        world.wait_healthy()
        assert ids_in(one) == members and cluster_of(two)["epoch"]["number"] == 1

        start_without_disk()
        (disk / "use-this-disk").touch()
        wait_until((disk / "peer.json").exists, "it has entered", CHANGE_S)
        settle(world, 3)
        assert ids_in(one).isdisjoint(members)


def test_the_lowest_machine_that_has_lost_all_disks_waits_and_takes_its_places_again(tmp_path: Path) -> None:
    """Goal: while the others are down it founds nothing. It then finds them although their first disks are dead."""
    with MachineWorld(
        tmp_path, machines=3, disks=3, options=("--partition-power", "8", "--replicas", "5")
    ) as world:
        one, *others = world.machines
        with world.client() as client:
            client.create_bucket("kept")
            client.put("kept", "a", b"kept")
        before, lost = cluster_of(one), ids_in(one)
        for machine in world.machines:
            machine.kill()
        empty(one)
        (one.place / "log").unlink()
        one.start()
        says(one, f"{others[0].address}: nothing listens there")
        for machine in others:
            (machine.disks[0] / "failed").touch()
            machine.start()
        # The voters are chosen by random ids, so a majority of them may be left.
        found = "it does not admit this machine's disks yet", f"joined cluster {before['cluster_id']}"
        wait_until(lambda: any(text in one.log for text in found), "the machine finds the others")
        for machine in others:
            (machine.disks[0] / "use-this-disk").touch()
        settle(world, 9)
        assert cluster_of(one)["cluster_id"] == before["cluster_id"]
        assert lost.isdisjoint(node["id"] for node in one.json_of("/v1/cluster/nodes")["nodes"])
        assert one.call("GET", KEPT).body == b"kept"


@pytest.mark.slow
@pytest.mark.parametrize("lost", [False, True])
def test_a_founding_is_completed_after_all_machines_were_killed_in_it(tmp_path: Path, lost: bool) -> None:
    """Goal: the lowest machine has stored its first epoch; mostly the others have only accepted it. It stays the one
    cluster, even if that machine's disks are `lost`."""
    with MachineWorld(tmp_path, machines=3, disks=2, start=False) as world:
        one = world.machines[0]
        for machine in world.machines:
            machine.start()
        wait_until((known := one.disks[0] / "cluster.json").exists, "the lowest machine founds")
        for machine in world.machines:
            machine.kill()
        cluster_id = json.loads(known.read_text())["id"]
        if lost:
            empty(one)
        for machine in world.machines:
            machine.start()
        settle(world, 6)
        assert {cluster_of(machine)["cluster_id"] for machine in world.machines} == {cluster_id}


def client_of(machine: Machine) -> Client:
    return Client(
        f"http://{machine.host}:{machine.port + 1}", access_key=ACCESS, secret_key=SECRET, patience_s=CHANGE_S
    )


@contextmanager
def load(machine: Machine, bucket: str) -> Iterator[Callable[[Client], None]]:
    """Clients that write to a new bucket meanwhile. Gives a function that checks, afterwards, all that they were told."""
    with client_of(machine) as client:
        client.create_bucket(bucket)
        client.put(bucket, NUMBER, b"0")
    with (
        client_of(machine) as client,
        Writer(client, bucket, "small/", most=100_000) as small,
        Writer(client, bucket, "large/", size=300_000, most=100_000) as large,
        Ledger(client, bucket, 1) as ledger,
    ):

        def check(last: Client) -> None:
            assert small.check(last) and large.check(last)
            check_ledgers(last, bucket, [ledger])

        small.wait_for(30)
        yield check
        small.wait_for(10)


@pytest.mark.slow
def test_one_disk_grows_to_four_and_to_three_machines_under_load(tmp_path: Path) -> None:
    """Goal: the first machine begins on 127.0.0.1 without --join, and ends at another address with the line of the
    others. The copies rise by themselves. No request fails, and nothing acknowledged is lost
    when the first machine is then killed."""
    with MachineWorld(tmp_path, machines=3, disks=4, start=False) as world:
        one, listing = world.machines[0], tmp_path / "atoll.toml"
        line = one.options.index("--join")
        del one.options[line:]
        one.listed, one.environment["ATOLL_CONFIG"] = True, str(listing)
        listing.write_text(f'[serve]\ndata = ["{one.disks[0]}"]\n')
        one.start()
        settle(world, 1)
        assert cluster_of(one)["replicas"] == 1
        with load(one, "disks") as check_disks:
            listing.write_text(f"[serve]\ndata = {json.dumps([*map(str, one.disks)])}\n")
            one.signal(signal.SIGHUP)
            settle(world, 4)
        assert (cluster_of(one)["replicas"], cluster_of(one)["epoch"]["number"]) == (3, 3)

        assert one.stop() == 0
        shutil.copy(one.disks[0] / "cluster.key", world.key_file)
        for number, machine in enumerate(world.machines):
            machine.host = f"127.0.0.{number + 2}"
        listed = ",".join(f"{machine.host}:{machine.port + 2}" for machine in world.machines)
        for machine in world.machines:
            machine.options[line:] = ["--join", listed, "--cluster-key-file", str(world.key_file)]
        one.start().wait_ready()
        with load(one, "machines") as check_machines:
            for machine in world.machines[1:]:
                machine.start()
            settle(world, 12)
        one.kill()
        with client_of(world.machines[2]) as last:
            check_disks(last)
            check_machines(last)
        assert [machine.log.count("joined cluster") for machine in world.machines] == [1, 1, 1]
