"""Real peers keep a folder up to date while they die, restart and change the ring (BACKUP-1)."""

import asyncio
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.folders import folders_in
from peer.services.backup.target.names import key_of
from tests.support.cluster.steps import command
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until


class Backed:
    """A cluster with the bucket `one`, a plain backup in a folder, and a model of the bucket."""

    def __init__(self, world: ClusterWorld, folder: Path) -> None:
        self.world, self.folder = world, folder
        self.client = world.client()
        self.model: dict[str, bytes] = {}
        self._turn = 0
        self.client.create_bucket("one")
        self.change()
        folder.mkdir()
        self.client.set_backup("usb", str(folder), plain=True)

    def close(self) -> None:
        self.client.close()

    def put(self, key: str, data: bytes) -> None:
        self.client.put("one", key, data)
        self.model[key] = data

    def change(self) -> None:
        """Add, replace and delete keys."""
        self._turn += 1
        for key in (f"new {self._turn}", f"doomed {self._turn}", "replaced", f"{'long/' * 200}{self._turn}"):
            self.put(key, f"{key} in turn {self._turn}".encode())
        for key in (f"doomed {self._turn - 1}", f"{'long/' * 200}{self._turn - 1}"):
            if self.model.pop(key, None):
                self.client.delete("one", key)

    def state(self) -> dict[str, Any]:
        return dict(self.client.backups()[0].raw)

    def wait_for(self, what: str, holds: Any) -> dict[str, Any]:
        seen: list[dict[str, Any]] = []
        try:
            wait_until(lambda: seen.append(self.state()) or holds(seen[-1]), what, 150)
        except AssertionError as error:
            raise AssertionError(f"{what}: {seen[-1:]}") from error
        return seen[-1]

    def wait_claimed(self) -> dict[str, Any]:
        now = self.state()["as_of"]
        return self.wait_for("the claim reaches now", lambda state: (state["copied_up_to"] or "") >= now)

    def there(self, area: str = "one") -> list[bytes]:
        """The latest contents at the target."""

        async def read() -> list[bytes]:
            folders = [folder async for folder in folders_in(FolderStore(str(self.folder)), f"{area}/")]
            assert all(key_of(folder.name)[0] == area for folder in folders)
            names = [record.content.name for one in folders for record in one.at() if record.content]
            return sorted((self.folder / name).read_bytes() for name in names)

        return asyncio.run(read())

    def verify(self) -> None:
        self.wait_claimed()
        assert self.there() == sorted(self.model.values())

    def check(self, *, everything: bool) -> dict[str, Any]:
        asked = self.client.check_backup("usb", everything=everything).raw["check"]["asked"]
        ended = lambda state: state["check"]["asked"] >= asked and state["check"]["ended"]  # noqa: E731
        return dict(self.wait_for("the check ends", ended)["check"])

    def logged(self, pattern: str) -> list[tuple[str, int]]:
        """(line, peer), oldest first."""
        logs = [(self.world.place(peer).log, peer) for peer in range(self.world.layout.peers)]
        lines = [(line, peer) for log, peer in logs if log.exists() for line in log.read_text().splitlines()]
        return sorted(one for one in lines if re.search(pattern, one[0]))

    def leader(self) -> int:
        return self.logged("backup usb: this peer leads")[-1][1]

    def gaps(self) -> int:
        return len(self.logged(r"comparing everything with its target \(gap\)"))

    def settle(self) -> None:
        """Wait until all journals are trusted."""
        for _ in range(3):
            self.verify()


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Backed]:
    with ClusterWorld(tmp_path / "data") as world, closing(Backed(world, tmp_path / "usb")) as backed:
        yield backed


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Backed]:
    with (
        ClusterWorld(tmp_path / "data", peers=1, replicas=1) as world,
        closing(Backed(world, tmp_path / "usb")) as backed,
    ):
        yield backed


def test_changes_are_copied_and_a_check_mends_what_the_target_has_lost(alone: Backed) -> None:
    alone.verify()
    alone.change()
    alone.put("large", b"x" * 5_000_000)
    alone.verify()
    (lost,) = (one for one in alone.folder.glob("one/new 1@/*") if "_record_" in one.name)
    (damaged,) = (one for one in alone.folder.glob("one/new 2@/*") if "_content_" in one.name)
    lost.unlink()
    damaged.write_bytes(damaged.read_bytes().upper())
    check = alone.check(everything=True)
    assert (check["found"], check["mended"]) == (2, 2), check
    assert sorted(finding.partition(":")[0] for finding in check["findings"]) == ["one/new 1", "one/new 2"]
    alone.verify()
    assert alone.gaps() == 0


@pytest.mark.slow
def test_one_dead_peer_at_a_time_needs_no_comparison_and_a_restart_of_all_gets_one(three: Backed) -> None:
    world = three.world
    three.settle()
    for victim in (three.leader(), (three.leader() + 1) % 3):
        three.change()
        world.kill(victim)
        three.change()
        three.verify()
        world.restart(victim)
        three.change()
        three.settle()
    assert three.gaps() == 0
    command(world, "backup/pause")
    three.wait_for("it says that it is paused", lambda state: "paused" in state["problem"])
    three.change()
    world.kill_all()
    world.start_again()
    assert three.there() != sorted(three.model.values())
    wait_until(
        lambda: len(three.client.workers()["workers"]) and three.state()["problem"], "it is still paused"
    )
    command(world, "backup/resume")
    three.verify()
    assert three.gaps() >= 1


@pytest.mark.slow
def test_changes_are_found_while_a_member_leaves(tmp_path: Path) -> None:
    with (
        ClusterWorld(tmp_path / "data", peers=4) as world,
        closing(Backed(world, tmp_path / "usb")) as backed,
    ):
        backed.settle()
        backed.client.change_node(f"peer-{backed.leader() + 1}", "remove")

        def has_left() -> bool:
            backed.change()
            return len(backed.client.nodes()) == 3

        wait_until(has_left, "the leader has left the ring", 120)
        backed.change()
        backed.verify()
        assert backed.check(everything=True)["found"] == 0


@pytest.mark.slow
def test_a_journal_that_overflows_is_made_up_for_by_a_comparison(alone: Backed) -> None:
    alone.verify()
    command(alone.world, "backup/pause")
    alone.wait_for("it says that it is paused", lambda state: "paused" in state["problem"])
    alone.change()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: alone.put(f"{number % 50}{'x' * 1000}", b"hot"), range(8500)))
    command(alone.world, "backup/resume")
    alone.verify()
    assert alone.gaps() == 1


def test_without_its_marker_nothing_is_written_or_claimed(alone: Backed) -> None:
    alone.verify()
    marker, aside = alone.folder / ".atoll/backup.json", alone.folder.parent / "aside"
    marker.rename(aside)
    alone.client.check_backup("usb")
    alone.wait_for("the claim is withdrawn", lambda state: state["problem"] and not state["copied_up_to"])
    before = alone.there()
    alone.change()
    alone.wait_for("the keys wait", lambda state: state["waiting"] >= 4)
    assert alone.there() == before
    aside.rename(marker)
    alone.verify()


def test_a_deselected_bucket_is_left_alone_and_a_deleted_one_is_recorded(alone: Backed) -> None:
    client = alone.client
    for name in ("two", "three"):
        client.create_bucket(name)
        client.put(name, "key", name.encode())
    alone.verify()
    client.set_backup("usb", buckets=["one", "three"])
    for name in ("two", "three"):
        client.delete(name, "key")
        client.delete_bucket(name)
    alone.verify()
    assert alone.check(everything=False)["found"] == 0
    assert (alone.there("two"), alone.there("three")) == ([b"two"], [])
    assert [one.parent.name for one in alone.folder.glob(".buckets/*/*_deleted_*")] == ["three@"]


@pytest.mark.slow
def test_a_large_object_stalls_the_claim_but_no_other_key(three: Backed) -> None:
    three.verify()
    three.client.set_backup("usb", bytes_per_s=100_000)
    three.put("large", b"x" * 30_000_000)
    claimed = three.wait_for("it is named", lambda state: state["oldest"] == "one/large")["as_of"]
    three.put("small", b"small")
    wait_until(lambda: b"small" in three.there(), "the small one overtakes")
    assert three.state()["copied_up_to"] < claimed
    three.client.set_backup("usb", bytes_per_s=0)
    three.verify()
