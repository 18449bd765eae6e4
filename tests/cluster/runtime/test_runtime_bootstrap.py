"""`atoll init` founds a cluster only once, whatever disks are lost afterwards and wherever the command was interrupted."""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import StartupError
from peer.runtime import bootstrap
from peer.runtime.bootstrap import found_once
from peer.runtime.settings import PeerConfig
from tests.support.cluster import forked
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.effort import FULL
from tests.support.waiting import wait_until
from tools.dev.layout import Place, peer_environment

KEY, OTHER_KEY = "ab" * 32, "cd" * 32


class Disks:
    """The directories of three peers and of the keys, and a simulated founding that only writes files."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.secrets = root / "secrets"
        self.peers = [root / f"peer-{number}" for number in (1, 2, 3)]
        self.secrets.mkdir()
        for path in self.peers:
            path.mkdir()
        self.founded = 0
        monkeypatch.setattr(bootstrap, "found", self._found)

    def _found(self, config: PeerConfig) -> None:
        """Stands for founding a cluster: write its files."""
        assert config.found and not self.key(self.secrets), "the key is handed over last"
        self.founded += 1
        print("the root key is a secret")
        if not self.key(config.data):
            (config.data / "cluster.key").write_text(KEY)
        (config.data / "root.json").write_text("{}")
        (config.data / "peer.json").write_text("{}")

    def join(self, number: int, key: str = KEY) -> None:
        """Write the files of a peer that has joined."""
        (self.peers[number] / "cluster.key").write_text(key)
        (self.peers[number] / "peer.json").write_text("{}")

    def init(self) -> str:
        config = PeerConfig(data=self.peers[0], found=True)
        return found_once(config, self.secrets, self.peers[1:])

    @staticmethod
    def key(path: Path) -> str:
        """The cluster key in this directory; "" if there is none."""
        file = path / "cluster.key"
        return file.read_text().strip() if file.exists() else ""

    @staticmethod
    def lose(path: Path) -> None:
        """Replace a disk by an empty one."""
        shutil.rmtree(path)
        path.mkdir()


@pytest.fixture
def disks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Disks:
    return Disks(tmp_path, monkeypatch)


def test_init_founds_a_cluster_once_and_later_runs_do_nothing(
    disks: Disks, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: the first run founds a cluster and copies the keys without printing them. Later runs do nothing."""
    assert disks.init().startswith("founded a cluster in ")
    assert disks.key(disks.secrets) == KEY and (disks.secrets / "root.json").exists()
    assert (disks.secrets / "cluster.key").stat().st_mode & 0o777 == 0o600
    for _ in range(2):
        assert disks.init().startswith("nothing to do")
    assert disks.founded == 1 and "secret" not in capsys.readouterr().out


@pytest.mark.parametrize("lost", [(0,), (0, 1, 2)], ids=["the founder's", "all"])
def test_init_founds_no_second_cluster_after_disks_are_lost(disks: Disks, lost: tuple[int, ...]) -> None:
    """Goal: if the founder's disk or those of all peers are lost, the marker beside the keys keeps `init` from founding a
    second cluster."""
    disks.init()
    for number in lost:
        disks.lose(disks.peers[number])
    assert disks.init().startswith("nothing to do") and disks.founded == 1


def test_init_restores_a_lost_cluster_key_from_a_peer_directory(disks: Disks) -> None:
    """Goal: if the directory of the keys is lost, the cluster key is copied from any peer. If the founder's disk is lost,
    too, the message says that the root key is missing."""
    disks.init()
    disks.join(2)
    (disks.peers[0] / "root.json").write_text("{}")
    for lost in ((), (disks.peers[0],)):
        for path in (disks.secrets, *lost):
            disks.lose(path)
        said = disks.init()
        assert said.startswith("nothing was founded: a peer has run in ")
        assert ("put your copy of it there" in said) == bool(lost)
        assert disks.key(disks.secrets) == KEY
    assert disks.founded == 1


def test_init_founds_nothing_if_another_peer_directory_has_a_cluster_key(disks: Disks) -> None:
    """Goal: a cluster key in another peer's directory shows that a cluster exists, also if that peer was never admitted."""
    (disks.peers[1] / "cluster.key").write_text(KEY)
    disks.init()
    assert disks.founded == 0 and disks.key(disks.secrets) == KEY


def test_an_interrupted_init_is_finished_with_the_same_key(disks: Disks) -> None:
    """Goal: a founding that was interrupted after it made the key is finished with that key. One that was interrupted before
    the keys were copied copies them."""
    (disks.peers[0] / "cluster.key").write_text(OTHER_KEY)
    disks.init()
    assert disks.founded == 1 and disks.key(disks.secrets) == OTHER_KEY
    (disks.secrets / "cluster.key").unlink()
    disks.init()
    assert disks.founded == 1 and disks.key(disks.secrets) == OTHER_KEY


def test_init_founds_nothing_if_a_peer_directory_is_missing(disks: Disks) -> None:
    """Goal: if a peer's directory is missing, nothing is founded, as its disk may only not be mounted."""
    disks.peers[2].rmdir()
    with pytest.raises(StartupError, match="peer-3 does not exist; mount it"):
        disks.init()
    assert disks.founded == 0


def test_init_refuses_directories_of_different_clusters(disks: Disks) -> None:
    """Goal: if the directories belong to different clusters, `init` changes nothing and raises StartupError."""
    disks.join(1)
    disks.join(2, OTHER_KEY)
    with pytest.raises(StartupError, match="belong to different clusters; nothing was done"):
        disks.init()
    (disks.peers[2] / "cluster.key").unlink()
    with pytest.raises(StartupError, match=r"cluster\.key is missing"):
        disks.init()
    assert disks.founded == 0 and not disks.key(disks.secrets)


def test_a_second_concurrent_init_is_refused(disks: Disks, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: of two runs at once one founds the cluster and the other is refused."""

    def meanwhile(config: PeerConfig) -> None:
        with pytest.raises(StartupError, match="in use by another `atoll init`"):
            disks.init()
        disks._found(config)

    monkeypatch.setattr(bootstrap, "found", meanwhile)
    disks.init()
    assert disks.founded == 1


def atoll(*words: Any) -> subprocess.CompletedProcess[str]:
    return forked.run(
        [sys.executable, "-m", "tools.cli", *map(str, words)],
        env=peer_environment(), capture_output=True, text=True, timeout=120,
    )  # fmt: skip


class Alike(ClusterWorld):
    """Peers that all start with the same options after `init`: none founds, and each joins any other."""

    def start_all(self) -> None:
        """Found the cluster once, then start all peers alike."""
        self.secrets = self.layout.data / "secrets"
        for path in (self.secrets, *(place.directory for place in self.layout.places)):
            path.mkdir(parents=True)
        assert self.init().startswith("founded a cluster in ")
        for index in range(self.layout.peers):
            self.start(index)
        for index in range(self.layout.peers):
            self.wait_ready(index)
        self.wait_all_alive()

    def init(self) -> str:
        """Run `atoll init`, and return what it prints. It must not print a secret."""
        first, *others = self.layout.places
        words = [word for place in others for word in ("--other", place.directory)]
        done = atoll("init", "--secrets", self.secrets, *words, *self.options(first), *(() if FULL else FEW))
        assert done.returncode == 0 and "secret" not in done.stdout.replace(str(self.secrets), ""), done
        assert "Traceback" not in done.stderr, done.stderr
        return done.stdout

    @staticmethod
    def options(place: Place) -> list[str]:
        return ["--data", str(place.directory), "--port", str(place.port), "--name", place.name]

    def command(self, index: int) -> list[str]:
        seeds = [word for place in self.layout.places for word in ("--join", f"127.0.0.1:{place.peer_port}")]
        key = ["--cluster-key-file", str(self.secrets / "cluster.key")]
        return [sys.executable, "-m", "tools.cli", "peer", *self.options(self.place(index)), *seeds, *key]


def test_after_init_peers_form_one_cluster_that_survives_losing_the_founders_disk(tmp_path: Path) -> None:
    """Goal: after `init`, peers with equal options form one cluster. If the founder's disk is lost, `init` does nothing, and
    the peer returns with `--replace`, without loss of data. `atoll health --ready` and `--alive` report each state of a
    peer."""
    with Alike(tmp_path) as world:
        assert world.init().startswith("nothing to do")
        cluster_id = world.json_of("/v1/cluster", peer=1)["cluster_id"]
        assert world.call("PUT", "/v1/buckets/kept", peer=1).status == 201
        assert world.call("PUT", "/v1/buckets/kept/objects/one", b"one", peer=1).status == 200
        asked = [("health", f"--{what}", "--endpoint", world.api_url()) for what in ("ready", "alive")]
        assert [atoll(*words).returncode for words in asked] == [0, 0]
        world.kill_all()
        assert [atoll(*words).returncode for words in asked] == [11, 11]
        world.start(0)
        wait_until(lambda: atoll(*asked[1]).returncode == 0, "it answers")
        alone = atoll(*asked[0])
        assert alone.returncode == 11 and "to confirm this peer's identity" in alone.stderr
        world.start_again()
        world.kill(0)
        lost = world.place(0).directory
        shutil.rmtree(lost)
        lost.mkdir()
        assert world.init().startswith("nothing to do") and not list(lost.iterdir())
        world.start(0)
        wait_until(lambda: not world.running(0), "it is refused: the cluster has a peer of that name")
        assert "--replace peer-1" in world.place(0).log.read_text().splitlines()[-1]
        world.start(0, "--replace", "peer-1")
        world.wait_ready(0)
        wait_until(lambda: world.json_of("/v1/cluster")["verdict"] == "healthy", "all is well again")
        told = world.json_of("/v1/cluster")
        assert told["cluster_id"] == cluster_id and len(told["nodes"]) == 3
        assert world.call("GET", "/v1/buckets/kept/objects/one").body == b"one"
    assert atoll("health", "--ready").returncode == 2


def test_the_liveness_check_over_plain_http_succeeds_for_a_tls_peer(tmp_path: Path) -> None:
    """Goal: `atoll health --alive` over plain HTTP succeeds for a peer that speaks TLS, as the image's health check does not
    know whether it does."""
    with ClusterWorld(tmp_path, peers=1, replicas=1, tls="auto") as world:
        plain = world.api_url().replace("https:", "http:")
        assert atoll("health", "--alive", "--endpoint", plain).returncode == 0
        assert atoll("health", "--ready", "--endpoint", plain).returncode not in (0, 11)
