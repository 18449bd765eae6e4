"""A machine founds alone, also if it is interrupted at any write."""

import asyncio
import itertools
import json
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import Invalid, StartupError, Unavailable
from peer.base import logs
from peer.replication.messages import Join
from peer.runtime.local_keys import root_document
from peer.runtime.machine import new_disk
from peer.runtime.machine.enrollment import enroll
from peer.runtime.machine.new_disk import NewDisk
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.peer import Peer
from peer.runtime.realenv import LoopEnv
from peer.runtime.recovery.disks import Disk
from peer.runtime.settings import PeerConfig, is_initialised
from peer.storage.datadir import DataDir
from ring.epoch import Epoch
from tests.support.objects.encrypted import Encrypted
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers, member, ring_of


class Crash(BaseException):
    """The process dies here."""


def configs_in(place: Path, disks: int, **options: Any) -> list[PeerConfig]:
    return [
        PeerConfig(data=place / f"d{at}", name=f"d{at}", peer_port=7402 + at, partition_power=8, **options)
        for at in range(disks)
    ]


def found(new: list[PeerConfig], may_found: bool = True, **machine: Any) -> None:
    paths = tuple(one.data for one in new)
    asyncio.run(enroll(MachineConfig(paths=paths, **machine), new, [], may_found, print))


def ring_in(config: PeerConfig) -> Epoch | None:
    with Disk(config.data) as disk:
        return disk.epoch()


@pytest.mark.parametrize(("disks", "replicas"), [(1, 1), (2, 2), (4, 3)])
def test_all_disks_are_in_the_first_epoch_with_the_copies_that_they_allow(
    tmp_path: Path,
    disks: int,
    replicas: int,
    caplog: pytest.LogCaptureFixture,
    capsys: pytest.CaptureFixture[str],
) -> None:
    caplog.set_level("INFO")
    found(new := configs_in(tmp_path, disks))
    (ring,) = set(map(ring_in, new))
    assert ring is not None and (ring.number, ring.replicas, ring.wanted_replicas) == (1, replicas, 3)
    assert {one.id for one in ring.members} == {
        json.loads((one.data / "peer.json").read_text())["id"] for one in new
    }
    assert len({(one.data / name).read_text() for one in new for name in ("cluster.key", "root.json")}) == 2
    assert f"{new[0].data}/root.json" in caplog.text
    assert root_document(new[0].data / "root.json")["secret_key"] not in caplog.text + "".join(
        capsys.readouterr()
    )


@pytest.mark.parametrize(
    ("disks", "code", "has"), [(4, "auto", "2+2"), (4, "3+1", "3+1"), (2, "auto", "None")]
)
def test_the_first_epoch_has_the_code(tmp_path: Path, disks: int, code: str, has: str) -> None:
    found(new := configs_in(tmp_path, disks), code=code)
    ring = ring_in(new[0])
    assert ring is not None and (ring.number, str(ring.code), ring.unsettled) == (1, has, False)


@pytest.mark.parametrize(
    ("options", "cause"),
    [({"replicas": 2}, "at least 3 replicas"), ({"chunk_bytes": 1 << 18}, "above 256 KiB")],
)
def test_a_code_that_does_not_suit_the_options_founds_nothing(
    tmp_path: Path, options: Any, cause: str
) -> None:
    with pytest.raises(
        Invalid, match=rf"^no cluster is founded with --code 2\+1: [^;`]*{cause}[^;`]*\. Change"
    ):
        found(new := configs_in(tmp_path, 3, **options), code="2+1")
    assert not is_initialised(new[0].data)


def test_an_interrupted_founding_is_completed_and_not_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: after a crash before any write of the first disk, the next start ends with one ring and one key. A crash
    after them leaves a member, through which the others find their epoch."""
    writers: list[tuple[Any, str]] = [
        (DataDir, "write_cluster_keys"),
        (new_disk, "store"),
        (DataDir, "write_json"),
    ]
    for step in itertools.count():
        new, calls = configs_in(tmp_path / str(step), 2), itertools.count()

        def or_crash(write: Any, step: int = step, calls: Any = calls) -> Any:
            def call(*arguments: Any) -> Any:
                if next(calls) == step:
                    raise Crash
                return write(*arguments)

            return call

        with monkeypatch.context() as patch, pytest.raises(Crash):
            for owner, name in writers:
                patch.setattr(owner, name, or_crash(getattr(owner, name)))
            found(new)
        before = ring_in(new[0])
        if is_initialised(new[0].data):
            assert step == 5 and before is not None and len(before.members) == 2
            return
        found(new)
        assert ring_in(new[1]) == ring_in(new[0]) == (before or ring_in(new[0])) is not None
        assert len({(one.data / "cluster.key").read_text() for one in new}) == 1


def test_a_machine_founds_nothing_alone_if_a_cluster_may_exist(tmp_path: Path) -> None:
    (config,) = configs_in(tmp_path, 1)
    with pytest.raises(StartupError, match="has been a member of a cluster, so it founds no other"):
        found([config], may_found=False)

    async def accept() -> None:
        with closing(NewDisk(LoopEnv(asyncio.get_running_loop()), config)) as disk:
            await disk.store_accepted(ring_of(disk.member, member(2)))

    asyncio.run(accept())
    with pytest.raises(StartupError, match=r"has agreed to found cluster .* give the same --join"):
        found([config])
    assert ring_in(config) is None


def test_a_missing_cluster_key_is_never_replaced_by_a_new_one(tmp_path: Path) -> None:
    (config,) = configs_in(tmp_path, 1)
    with pytest.raises(StartupError, match="--join needs the cluster's key"):
        found([config], join=(("other.invalid", 7402),))
    with pytest.raises(StartupError, match=r"no.key does not exist"):
        found([replace(config, cluster_key_file=tmp_path / "no.key")])
    assert not config.data.exists()
    found([config])
    for name in ("peer.json", "cluster.key"):
        (config.data / name).unlink()
    with pytest.raises(StartupError, match=r"its cluster.key is missing"):
        found([config])


def test_founders_with_master_keys_admit_nobody_before_encryption_is_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a peer that joined now would not know that new buckets are to be encrypted."""
    for name in ("name", "id"):  # a peer sets them for the whole process
        monkeypatch.setattr(logs.PEER, name, "")
    (tmp_path / "master").write_text("5a" * 32)
    found(new := configs_in(tmp_path, 1, encryption_key_file=tmp_path / "master"))

    async def owes() -> bool:
        with closing(DataDir.open(new[0].data)) as directory:
            peer = Peer(new[0], directory, asyncio.get_running_loop())
            parts, replies = peer._parts, list[Any]()
            if owed := parts.layer.objects.keys.founding:
                parts.core.replica.handle("", Join(0, 1, member(2), "", False), replies.append)
                assert isinstance(replies[0], Unavailable) and "being founded" in str(replies[0])
                await parts.core.replica.begin()
                await parts.core.replica.confirm()
                await peer._turn_on_encryption()
                assert (policy := await parts.layer.objects.keys.policy()) and policy.new_buckets
            await peer.stop()
        return owed

    assert [asyncio.run(owes()), asyncio.run(owes())] == [True, False]


def test_a_bucket_created_before_the_founding_is_complete_is_encrypted() -> None:
    """Goal: a client that is faster than the peers' own task gets an encrypted bucket. A founder that starts late does
    not undo what an operator has set since."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        it = Encrypted(world, stores)
        it.a.keys.founding = it.c.keys.founding = True
        assert await it.a.keys.number_for_new(b"bucket 1") == 1
        await it.b.keys.set_policy(False)
        await it.c.keys.set_up()
        assert await it.c.keys.number_for_new(b"bucket 2") == 0

    simulate_stores(scenario)
