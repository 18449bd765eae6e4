"""A running cluster of the last release is upgraded one peer at a time while clients work."""

import json
import signal
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from ring.levels import FLOOR
from tests.support.cli.watching import watching
from tests.support.cluster.kill_loads import Reader
from tests.support.cluster.ledgers import NUMBER, Ledger, check_ledgers
from tests.support.cluster.tools import MIB, Writer, content
from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import earlier_code, replace_code, runs
from tests.support.waiting import wait_until
from tools.clikit.profiles import write_profile

STEADY = [900, 30_000, 300_000, 2 * MIB + 7]
HEALTHY_S = 60.0


def told(world: ClusterWorld, peer: int) -> set[str]:
    """The states of all peers as one peer reports them."""
    return {node["state"] for node in world.json_of("/v1/cluster", peer=peer)["nodes"]}


def level(world: ClusterWorld, peer: int) -> int:
    """The format level of the peer's ring."""
    return int(world.json_of("/v1/cluster/ring", peer=peer)["format_level"])


def works_both_ways(world: ClusterWorld, bucket: str, turn: str) -> None:
    """Check that every peer reads small and large objects that any other one stored, and answers all views."""
    for writer in range(3):
        for size in (500, MIB + 1):
            body, path = content(size + writer, size), f"/v1/buckets/{bucket}/objects/{turn}-{writer}-{size}"
            assert world.call("PUT", path, body, peer=writer).status == 200
            for reader in range(3):
                answer = world.call("GET", path, peer=reader)
                assert (answer.status, answer.body) == (200, body), (turn, writer, reader)
        for view in ("nodes", "views", "log", "workers"):
            assert world.call("GET", f"/v1/cluster/{view}", peer=writer).status == 200, (turn, view)
    for peer in range(3):
        wait_until(lambda peer=peer: told(world, peer) == {"alive"}, f"all are alive for peer {peer}")  # type: ignore[misc]


def upgrade(world: ClusterWorld, peer: int) -> None:
    """Upgrade a peer as docs/upgrade.md says: go on only when the cluster is healthy."""
    replace_code(world, peer, None)
    wait_until(lambda: world.json_of("/v1/cluster", peer=peer)["verdict"] == "healthy", "healthy", HEALTHY_S)
    # Under load a peer may be reported as slow for a moment.
    wait_until(lambda: world.atoll("status", peer=peer).returncode == 0, "the command says so", HEALTHY_S)


def check_watch(watch: subprocess.Popen[bytes], out: Path) -> None:
    """Check that `atoll status --watch` reported the restart of each peer, and moved to another peer when its own was
    stopped."""

    def seen() -> list[dict[str, Any]]:
        return [json.loads(line) for line in out.read_bytes().splitlines()]

    wanted = {"peer-1", "peer-2", "peer-3"}
    wait_until(lambda: {one["node"] for one in seen() if "boot" in one} == wanted, "each was started anew")
    kinds = [one["kind"] for one in seen()]
    assert kinds[:2] == ["connected", "state"] and kinds.count("connected") > 1
    watch.send_signal(signal.SIGINT)
    assert watch.wait(60) == 130
    assert watch.stderr is not None and watch.stderr.read().strip() == b"atoll: interrupted"


@pytest.mark.slow
@pytest.mark.parametrize("founded_at", [FLOOR - 1, FLOOR])
def test_a_rolling_upgrade_under_load_loses_no_acknowledged_write(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    record_property: Callable[[str, object], None],
    founded_at: int,
) -> None:
    """Goal: during the upgrade no request fails for good, no acknowledged write is lost, conditional writes are right, and
    peers of both versions serve each other's objects. A peer can go back, also from a ring that was raised to the floor."""
    earlier = earlier_code(tmp_path / "earlier", founded_at)
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path / "peers"))
    with ClusterWorld(tmp_path / "peers", options=["--chunk-size", "1MiB"], code=earlier) as world:
        assert runs(world, 0, earlier) and not runs(world, 0, None) and level(world, 0) == founded_at
        for options in ([], ["--plain"]):  # this version's command asks peers of the earlier version
            assert "tolerates" in world.atoll("status", *options).stdout
        with world.client() as client, ExitStack() as stack:
            write_profile("upgraded", [world.api_url(2)], *world.credentials, True)
            out = stack.enter_context((tmp_path / "watch").open("wb"))
            watch = stack.enter_context(watching(world, "-o", "jsonl", stdout=out))
            client.create_bucket("upgraded", shards=4)
            for number, size in enumerate(STEADY):
                client.put("upgraded", f"steady/{number}", content(number, size))
            client.put("upgraded", NUMBER, b"0")
            reader = stack.enter_context(Reader(client, "upgraded", STEADY, 1))
            writer = stack.enter_context(Writer(client, "upgraded", "w/", size=40_000, most=100_000))
            ledgers = [stack.enter_context(Ledger(client, "upgraded", who)) for who in range(2)]
            for peer in range(3):
                reader.wait_for(5, writer, *ledgers)
                upgrade(world, peer)
                works_both_ways(world, "upgraded", f"up-{peer}")
                assert {level(world, other) for other in range(3)} == {FLOOR}
            replace_code(world, 0, earlier)
            works_both_ways(world, "upgraded", "back")
            upgrade(world, 0)
            reader.wait_for(5, writer, *ledgers)
            assert world.atoll("ring", "upgrade", "--yes", peer=1).returncode == 0
            works_both_ways(world, "upgraded", "again")
            reader.wait_for(5, writer, *ledgers)
            check_watch(watch, tmp_path / "watch")
        assert reader.failure is None, f"a read failed: {reader.failure!r}"
        for peer in (0, 1):
            with world.client(peer, pin=True) as client:
                check_ledgers(client, "upgraded", ledgers)
                writer.check(client)
        record_property("reads", reader.steps)
        record_property("writes", len(writer.state))
        record_property("conditional writes", sum(one.added + len(one.claimed) for one in ledgers))
        record_property("refused", sum(one.refused for one in ledgers))
