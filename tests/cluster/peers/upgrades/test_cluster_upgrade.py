"""Running clusters of released versions are upgraded one peer at a time while clients work."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from peer.client import Client
from peer.errors import NotFound
from ring.levels import READS, needs
from tests.support.cli.watching import watching
from tests.support.cluster.kill_loads import Reader
from tests.support.cluster.ledgers import NUMBER, Ledger, check_ledgers
from tests.support.cluster.steps import is_refused
from tests.support.cluster.tools import MIB, Writer, content
from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import WITH_ACCOUNTS, earlier_code, replace_code, runs
from tests.support.s3.world import boto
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
def test_a_rolling_upgrade_under_load_loses_no_acknowledged_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, record_property: Callable[[str, object], None]
) -> None:
    """Goal: during the upgrade no request fails for good, no acknowledged write is lost, conditional writes are right, and
    peers of both versions serve each other's objects. A downgrade works until `atoll ring upgrade`. After that the earlier
    version no longer starts on a peer's directory."""
    earlier = earlier_code(tmp_path / "earlier")
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path / "peers"))
    with ClusterWorld(tmp_path / "peers", options=["--chunk-size", "1MiB"], code=earlier) as world:
        assert runs(world, 0, earlier) and not runs(world, 0, None)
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
            replace_code(world, 0, earlier)
            works_both_ways(world, "upgraded", "back")
            assert world.atoll("ring", "upgrade", "--yes", peer=1).returncode == 6
            upgrade(world, 0)
            reader.wait_for(5, writer, *ledgers)
            assert world.atoll("ring", "upgrade", "--yes", peer=1).returncode == 0
            for peer in range(3):
                wait_until(lambda peer=peer: level(world, peer) == READS, "it has the newest format level")  # type: ignore[misc]
            works_both_ways(world, "upgraded", "raised")
            reader.wait_for(5, writer, *ledgers)
            check_watch(watch, tmp_path / "watch")
        assert reader.failure is None, f"a read failed: {reader.failure!r}"
        assert world.stop(0) == 0
        is_refused(world, 0, earlier, f"format {needs(READS).database}, this one reads 3")
        world.code = None
        world.restart(0)
        for peer in (0, 1):
            with world.client(peer, pin=True) as client:
                check_ledgers(client, "upgraded", ledgers)
                writer.check(client)
        record_property("reads", reader.steps)
        record_property("writes", len(writer.state))
        record_property("conditional writes", sum(one.added + len(one.claimed) for one in ledgers))
        record_property("refused", sum(one.refused for one in ledgers))


def test_accounts_versions_and_encryption_outlive_a_rolling_upgrade(tmp_path: Path) -> None:
    """Goal: while 0.7.0 is replaced, a user's key and session, old versions, an encrypted bucket and its policy work
    through peers of both versions, other tenants see nothing, and no write of the user is lost."""
    master = tmp_path / "master"
    master.write_text(bytes(range(32)).hex())
    environment = {"ATOLL_ENCRYPTION_KEY_FILE": str(master)}
    earlier = earlier_code(tmp_path / "earlier", WITH_ACCOUNTS)
    account = {"user": "ada", "password": "correct horse battery staple 7"}
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::safe/steady/*",
    }
    denial = statement | {"Effect": "Deny", "Resource": "arn:aws:s3:::safe/secret"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement, denial]})
    with (
        ClusterWorld(tmp_path / "peers", environment=environment, code=earlier) as world,
        ExitStack() as stack,
    ):
        root = stack.enter_context(world.client())
        keys = {}
        for name in ("ada", "stranger"):
            root.create_tenant(f"of-{name}")
            root.create_user(name, password=account["password"], tenant=f"of-{name}")
            key = root.create_access_key(user=name)
            keys[name] = (key.access_key, str(key.secret_key))

        def client_of(name: str, *peers: int) -> Client:
            access, secret = keys[name]
            urls = [world.api_url(peer) for peer in peers]
            client = Client(
                urls, access_key=access, secret_key=secret, pin=len(urls) == 1, patience_s=HEALTHY_S
            )
            return stack.enter_context(client)

        token = world.call("POST", "/v1/auth/login", json.dumps(account), authorised=False).json["token"]
        ada = client_of("ada", 0, 1, 2)
        ada.create_bucket("safe", shards=4)
        ada.encrypt_bucket("safe")
        ada.set_versioning("safe", enabled=True)
        boto(world, key=keys["ada"]).put_bucket_policy(Bucket="safe", Policy=policy)
        for number, size in enumerate(STEADY):
            ada.put("safe", f"steady/{number}", content(number, size))
        versions: dict[str, bytes] = {}
        session = {"Authorization": f"Bearer {token}"}

        def names_the_deny(peer: int) -> bool:
            notes = world.json_of("/v1/cluster", peer=peer).get("notes", [])
            return any(one["code"] == "deny_widened" and "safe" in one["message"] for one in notes)

        def add_a_version_and_read_all(peer: int) -> None:
            client, body = client_of("ada", peer), content(100 + len(versions), 30_000)
            versions[str(client.put("safe", "diary", body).version)] = body
            listed = [one.version for one in client.versions("safe", "diary")]
            assert listed == list(reversed(versions))
            assert {one: client.get("safe", "diary", version=one).read() for one in listed} == versions
            path = "/v1/buckets/safe/objects/diary"
            assert world.call("GET", path, headers=session, peer=peer).body == body
            with pytest.raises(NotFound):
                client_of("stranger", peer).stat("safe", "diary")
            public = boto(world, peer, key=keys["stranger"]).get_object(Bucket="safe", Key="steady/1")
            assert (public["Body"].read(), public["ServerSideEncryption"]) == (
                content(1, STEADY[1]),
                "AES256",
            )

        add_a_version_and_read_all(0)
        with Reader(ada, "safe", STEADY, 1) as reader, Writer(ada, "safe", "w/", size=40_000) as writer:
            for peer in range(3):
                upgrade(world, peer)
                for asked in (peer, (peer + 1) % 3):
                    add_a_version_and_read_all(asked)
                    secret = world.call("GET", "/v1/buckets/safe/objects/secret", headers=session, peer=asked)
                    assert secret.status == (403 if asked <= peer else 404), "only new peers obey a Deny here"
                wait_until(partial(names_the_deny, peer), "the status does not name the bucket", HEALTHY_S)
                reader.wait_for(5, writer)
        assert reader.failure is None, f"a read failed: {reader.failure!r}"
        assert writer.check(ada)
