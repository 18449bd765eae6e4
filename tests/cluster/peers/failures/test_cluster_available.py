"""While a majority is up, S3 clients that never retry see no error, and histories stay linearizable."""

import signal
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from atoll.client import Client
from tests.support.cluster.histories import Recorder
from tests.support.cluster.ring_changes import RingWorld, paused, state, wait_settled
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.importing.other_stores import VERSIONING
from tests.support.s3.comparison import Account
from tests.support.s3.unretried import (
    BUCKET,
    HOT_KEY,
    LARGE_BYTES,
    SMALL_BYTES,
    Caller,
    Step,
    Traffic,
    clients,
    fill,
    overwrite,
    use_new_key,
)
from tests.support.waiting import wait_until
from tools.lab.sim.judges import linear

pytestmark = pytest.mark.slow
PAUSE_S = 0.02


def list_bucket(caller: Caller) -> None:
    caller.send("GET", query={"list-type": "2"})


def read_hot_key(caller: Caller) -> None:
    caller.send("GET", HOT_KEY)


MIXED = [use_new_key] * 3 + [list_bucket] * 2


def account(world: ClusterWorld, peer: int = 0) -> Account:
    return Account(world.place(peer).s3_url, *world.credentials)


@contextmanager
def healthy(directory: Path, peers: int = 3) -> Iterator[ClusterWorld]:
    """A cluster with some objects, which one more peer can join."""
    with RingWorld(directory, peers + 1, peers) as world:
        wait_settled(world, list(range(peers)), peers)
        account(world).do("PUT", BUCKET)
        fill(account(world), few(40, 400))
        yield world


@contextmanager
def no_errors(
    world: ClusterWorld, peers: Iterable[int], steps: list[Step] = MIXED, pause_s: float = PAUSE_S
) -> Iterator[Traffic]:
    """Let clients work through these peers before, during and after the block."""
    with clients([account(world, peer) for peer in peers], steps, pause_s) as traffic:
        try:
            traffic.wait_for(1)
            yield traffic
            traffic.wait_for(3)
        finally:
            print(traffic)
    assert not traffic.failures, str(traffic)


def remove_fourth(world: ClusterWorld) -> None:
    done = world.atoll("node", "remove", "peer-4", "--confirm", "peer-4")
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("condition", ["healthy", "frozen"])
def test_a_peer_is_removed(tmp_path: Path, condition: str) -> None:
    with healthy(tmp_path, 4) as world, no_errors(world, [0, 1, 2]):
        if condition == "frozen":
            world.signal(3, signal.SIGSTOP)
        remove_fourth(world)
        wait_settled(world, [0, 1, 2], 3)


def test_a_peer_joins_while_another_is_stopped(tmp_path: Path) -> None:
    with healthy(tmp_path) as world, no_errors(world, [0, 1]) as traffic:
        world.stop(2)
        world.restart(3)
        traffic.wait_for(10)
        world.restart(2)
        wait_settled(world, [0, 1, 2, 3], 4)


@pytest.mark.parametrize("victim", [3, 2], ids=["itself", "another"])
@pytest.mark.parametrize("change", ["join", "removal"])
def test_a_peer_dies_in_the_middle_of_a_change(tmp_path: Path, change: str, victim: int) -> None:
    before, after = (3, 4) if change == "join" else (4, 3)
    with healthy(tmp_path, before) as world, no_errors(world, [0, 1]) as traffic:
        with paused(world, "transition", "peer-1"):
            if change == "join":
                world.restart(3)
            else:
                remove_fourth(world)
            wait_until(lambda: world.json_of("/v1/cluster/ring")["epoch"]["kind"] == "joint", "a joint ring")
            world.kill(victim)
            traffic.wait_for(5)
        wait_until(
            lambda: state(world, f"peer-{victim + 1}") not in ("alive", "suspect"), "its death is known"
        )
        traffic.wait_for(10)
        if victim < after:
            world.restart(victim)
        wait_settled(world, list(range(after)), after)


def test_the_settings_of_a_bucket_change(tmp_path: Path) -> None:
    rule = (
        b"<Status>Enabled</Status><Filter><Prefix>x</Prefix></Filter><Expiration><Days>9</Days></Expiration>"
    )
    changes = [
        ("PUT", "tagging", b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"),
        ("PUT", "lifecycle", b"<LifecycleConfiguration><Rule>%s</Rule></LifecycleConfiguration>" % rule),
        ("PUT", "versioning", VERSIONING),
        ("DELETE", "tagging", b""),
        ("DELETE", "lifecycle", b""),
        ("PUT", "versioning", VERSIONING.replace(b"Enabled", b"Suspended")),
    ]

    def change(caller: Caller) -> None:
        method, setting, body = changes[caller.steps % len(changes)]
        caller.send(method, query={setting: ""}, body=body)

    with healthy(tmp_path) as world, no_errors(world, [0, 1, 2], [*MIXED, change]) as traffic:
        traffic.wait_for(few(48, 300))


def test_sixteen_clients_delete_the_same_keys_in_bulk(tmp_path: Path) -> None:
    with healthy(tmp_path) as world, ThreadPoolExecutor(16) as pool:
        listed = "".join(f"<Object><Key>{key}</Key></Object>" for key in fill(account(world), 200))
        body = f"<Delete>{listed}</Delete>".encode()
        traffic = Traffic([Caller(account(world, number % 3)) for number in range(16)])
        list(pool.map(lambda caller: caller.send("POST", query={"delete": ""}, body=body), traffic.callers))
        print(traffic)
        assert not traffic.failures, str(traffic)
        assert not account(world).listed(BUCKET)


@pytest.mark.parametrize("size", [SMALL_BYTES, LARGE_BYTES])
def test_eight_clients_write_versions_of_one_key(tmp_path: Path, size: int) -> None:
    with healthy(tmp_path) as world:
        account(world).do("PUT", BUCKET, {"versioning": ""}, VERSIONING)
        with no_errors(world, [0, 1, 2], [overwrite(size)] * 8, pause_s=0) as traffic:
            traffic.wait_for(few(10, 100))
        assert len(account(world).listed(BUCKET)[HOT_KEY]) == len(traffic.waits_s)


def test_two_clients_overwrite_one_key(tmp_path: Path) -> None:
    with (
        healthy(tmp_path) as world,
        no_errors(world, [0, 1], [overwrite(SMALL_BYTES)] * 2, pause_s=0) as traffic,
    ):
        traffic.wait_for(few(500, 5000))


def test_a_writer_and_four_readers_share_a_key_while_a_peer_is_frozen(tmp_path: Path) -> None:
    with healthy(tmp_path) as world:
        account(world).do("PUT", f"{BUCKET}/{HOT_KEY}")
        with no_errors(world, [0, 1], [overwrite(SMALL_BYTES), *[read_hot_key] * 4], pause_s=0) as traffic:
            world.signal(2, signal.SIGSTOP)
            wait_until(lambda: state(world, "peer-3") == "dead", "the frozen peer counts as dead")
            traffic.wait_for(20)
            world.signal(2, signal.SIGCONT)
            wait_until(lambda: state(world, "peer-3") == "alive", "it is back")


@pytest.mark.parametrize("bucket_kind", ["plain", "versions"])
def test_histories_are_linearizable_while_peers_are_killed_and_frozen(
    tmp_path: Path, bucket_kind: str
) -> None:
    """Clients also use the peer that fails, so that coordinators are interrupted in the middle of a write."""
    with healthy(tmp_path) as world, ExitStack() as stack:
        if bucket_kind == "versions":
            account(world).do("PUT", BUCKET, {"versioning": ""}, VERSIONING)
        access, secret = world.credentials
        recorders = []
        for who in range(9):
            client = Client(
                world.api_url(who % 3), access_key=access, secret_key=secret, pin=True, patience_s=0
            )
            recorders.append(stack.enter_context(Recorder(stack.enter_context(client), BUCKET, who)))
        for victim in [0, 1, 2] * few(1, 10):
            first, *others = (recorder for who, recorder in enumerate(recorders) if who % 3 != victim)
            first.wait_for(10, *recorders)
            world.signal(victim, signal.SIGSTOP)
            first.wait_for(15, *others)
            world.signal(victim, signal.SIGCONT)
            first.wait_for(10, *recorders)
            world.kill(victim)
            first.wait_for(15, *others)
            world.restart(victim)
    assert not [recorder.failure for recorder in recorders if recorder.failure]
    history = [op for recorder in recorders for op in recorder.history]
    outcomes = Counter((op.kind, op.outcome) for op in history)
    print(outcomes)
    assert all(outcomes[kind, linear.OK] for kind in (linear.GET, linear.PUT, linear.PUT_IF_MATCH))
    for verdict in linear.check(history).values():
        assert verdict.ok, verdict.explain()
