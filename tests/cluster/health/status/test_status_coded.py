"""What `status`, `ring lookup`, the metrics and the check before maintenance say of real peers with a code."""

import os
import re
from pathlib import Path
from signal import SIGKILL, SIGSTOP
from typing import Any

import pytest

from peer.base.reports import records
from tests.support.api.openapi_check import check
from tests.support.cluster.machine_world import FEW, MachineWorld
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

MIB = 1 << 20


def whole(told: Any) -> bool:
    return bool(told and told["verdict"] == "healthy" and told.get("coding", {"done": True})["done"])


@pytest.mark.slow
def test_status_follows_copies_into_fragments_and_back(tmp_path: Path) -> None:
    """Goal: progress, space, lookup, metrics and journal agree with what three peers store, with and without a code."""
    with ClusterWorld(tmp_path) as world, world.client() as client:

        def told() -> Any:
            return world.json_of("/v1/cluster")

        client.create_bucket("some")
        client.put("some", "big", os.urandom(12 * MIB + 100_000))
        assert "coding" not in told() and "CHUNK" not in world.atoll("ring", "lookup", "some/big").stdout
        client.command_workers("pause", "coder")
        world.set_code("2+1")
        assert "chunks_moving" not in str(told()["reasons"]), "a first code leaves nothing to fetch"
        wait_until(
            lambda: told()["coding"]["copy_bytes"] >= 12 * MIB and told()["redundancy"]["whole"],
            "copies count",
        )
        assert "is still copies; coding is paused on" in world.atoll("status").stdout
        assert world.atoll("ring", "lookup", "some/big").stdout.count("3 copies, to be coded") == 3
        wait_until(
            lambda: "stored anew as 2+1" in str(world.json_of("/v1/cluster/log")), "the journal has it"
        )

        for route, query in (("", ""), ("/ring", ""), ("/ring/lookup", "?bucket=some&key=big&chunks=true")):
            check(world.call("GET", f"/v1/cluster{route}{query}"), "GET", f"/v1/cluster{route}")

        client.command_workers("resume", "coder")
        wait_until(
            lambda: whole(told()) and told()["coding"]["done"] and told()["coding"]["used_bytes"] < 13 * MIB,
            "all is coded",
        )
        assert told()["coding"]["used_bytes"] > 12 * MIB
        assert told()["summary"]["told"].startswith("Every object has its full redundancy: 2+1")
        shown = world.atoll("ring", "lookup", "some/big").stdout
        assert len(re.findall(r"2\+1 +0:\S+\d 1:\S+\d 2:\S+\d$", shown, re.MULTILINE)) == 3, shown
        assert re.search(r"3 copies +\S+ \S+ \S+$", shown), "the short last chunk"
        page = world.call("GET", "/metrics").body.decode()
        assert 6 * MIB <= float(page.partition("\natoll_fragments_held_bytes ")[2].split()[0]) < 6.1 * MIB
        assert 'atoll_coding_survived_losses{of="disks"} 1.0' in page
        wait_until(
            lambda: 'are stored as 2+1"' in world.call("GET", "/v1/cluster/log").body.decode(), "and its end"
        )

        client.command_workers("pause", "coder")
        client.set_code("off")
        wait_until(
            lambda: "9 fragments are still to be turned into copies" in str(told()["reasons"]), "misplaced"
        )
        assert (told()["coding"]["survives_disks"], told()["redundancy"]["whole"]) == (None, False)
        assert world.call("GET", "/health/cluster?maintenance=self").status == 412
        assert world.atoll("ring", "lookup", "some/big").stdout.count("(misplaced,k=2)") == 9
        client.command_workers("resume", "coder")
        wait_until(lambda: whole(told()) and "coding" not in told(), "all is copies again")
        assert [one.get("code") for one in client.epochs()["epochs"]][-3:] == ["2+1", None, None]


@pytest.mark.slow
def test_status_tells_what_a_dead_disk_and_a_dead_machine_cost(tmp_path: Path) -> None:
    """Goal: at 4+2 on three machines, the sentences are true of what clients can read and how their puts are stored."""
    with (
        MachineWorld(tmp_path, 3, 2, options=[*FEW, "--code", "4+2"]) as world,
        world.client(0, pin=True) as client,
    ):
        first, second, third = world.machines

        def says(words: str) -> records.Cluster:
            found: list[Any] = []

            def holds() -> bool:
                found.append(first.json_of("/v1/cluster"))
                return bool(found[-1]) and words in found[-1]["summary"]["told"]

            wait_until(holds, words)
            return found[-1]

        def stored_as(key: str) -> str:
            return str(client.lookup("some", key, chunks=True)["object"]["chunks"][0]["standing"]["word"])

        body = os.urandom(MIB)
        client.create_bucket("some")
        client.put("some", "old", body)
        says(
            "Every object has its full redundancy: 4+2. Reads and writes continue if any disk or machine fails."
        )
        wait_until(lambda: stored_as("old") == "4+2", "it is coded")
        wait_until(lambda: first.call("GET", "/health/cluster?maintenance=m3").status == 200, "m3 may stop")

        third.signal(SIGSTOP)  # or it would start its peer again
        third.signal_peer(0, SIGKILL)
        says("No further disk may fail. New data is stored as copies.")
        assert stored_as("old") == "5 of 6 fragments"
        assert first.call("GET", "/health/cluster?maintenance=m2").status == 412
        assert first.call("GET", "/health/cluster?maintenance=m3").status == 200

        third.kill()
        says("Clients are served by the others. No further disk may fail. New data is stored as copies.")
        client.put("some", "new", os.urandom(MIB))
        assert "copies, to be coded" in stored_as("new")
        assert client.get("some", "old").read() == body

        second.kill()
        wait_until(lambda: first.json_of("/v1/cluster")["coding"]["unreadable"] > 0, "data is unreadable")
        assert "(fragments_unreadable)" in world.atoll("status").stdout


@pytest.mark.slow
def test_a_peer_is_drained_only_when_its_fragments_have_moved(tmp_path: Path) -> None:
    """Goal: while a peer without seats still holds fragments, it is not shown as drained and may not be stopped."""
    with ClusterWorld(tmp_path, 4) as world, world.client(0, pin=True) as client:
        world.set_code("2+1")
        client.create_bucket("some")
        for number in range(12):
            client.put("some", f"key-{number}", os.urandom(MIB))
        wait_until(lambda: whole(world.json_of("/v1/cluster")), "all is coded")
        leaver = max(client.nodes(), key=lambda node: (not node.raw["self"], node.raw["used_bytes"])).name
        client.command_workers("pause", "coder")
        client.change_node(leaver, "drain")
        wait_until(lambda: client.node(leaver).raw["seats"] == 0, "it has no seat")
        wait_until(
            lambda: [one["code"] for one in client.cluster().raw["reasons"]] == ["fragments_moving"],
            "only they wait",
        )
        assert client.node(leaver).raw["ring"] == "draining"
        assert world.call("GET", f"/health/cluster?maintenance={leaver}").status == 412
        client.command_workers("resume", "coder")
        wait_until(lambda: client.node(leaver).raw["ring"] == "drained", "it is drained")
        wait_until(
            lambda: world.call("GET", f"/health/cluster?maintenance={leaver}").status == 200, "it may stop"
        )
