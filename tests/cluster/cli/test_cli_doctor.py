"""Goal: `atoll doctor` finds problems of a peer's machine, directory and cluster, says what to do, and changes nothing."""

import socket
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from atoll.client.methods.people import KeyInfo
from atoll.client.model import format_time, parse_time
from peer.base.reports.records import Node
from peer.health.status.standing import with_standing
from peer.runtime import examine
from peer.runtime.examine import OK, PROBLEM, WARNING, Finding
from peer.runtime.settings import PeerConfig
from peer.storage.syscalls import FileSystem
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, fake_cluster
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import ClusterWorld
from tests.support.ports import free_base
from tools.cli.cluster import checkup

NOW = parse_time("2026-01-01T00:00:00Z")


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    """A runner on a machine without problems of its own."""
    monkeypatch.setattr(examine, "machine", lambda: iter([Finding("packages", OK, "")]))
    return Atoll(tmp_path, monkeypatch)


def found(ran: Ran) -> dict[str, list[str]]:
    """Return the states of each check."""
    told: dict[str, list[str]] = {}
    for row in ran.json:
        assert row["remedy"] or row["state"] == OK, row
        assert "\n" not in row["message"] + row["remedy"]
        told.setdefault(row["check"], []).append(row["state"])
    return told


def test_packages_open_files_and_clock_of_the_machine_are_checked() -> None:
    """Goal: packages, limit of open files and clock are checked."""
    packages, files, clock = examine.machine()
    assert packages.state == OK and "SQLite" in packages.message
    assert (files.check, clock.check) == ("open files", "clock")


def test_the_options_of_a_first_start_are_checked_without_creating_the_directory(
    atoll: Atoll, tmp_path: Path
) -> None:
    """Goal: the options of a first start are checked (directory, ports, seeds, key, certificates), and the directory is not
    created."""
    base, data = str(free_base(1)), tmp_path / "a" / "peer"
    fine = atoll("doctor", "--data", str(data), "--port", base, "-o", "json")
    assert fine.code == 0 and found(fine) == {"packages": [OK], "directory": [OK], "ports": [OK]}
    assert "all is well" in fine.err and not data.parent.exists()
    (key := tmp_path / "key").write_text("00" * 32)
    with socket.create_server(("127.0.0.1", int(base) + 1)):
        taken = atoll("doctor", "--data", str(data), "--port", base, "-o", "json")
        assert taken.code == 11 and found(taken)["ports"] == [PROBLEM]
        assert f"port {int(base) + 1}" in taken.out and "choose another" in taken.json[-1]["remedy"]
        seeds = f"127.0.0.1:{int(base) + 1}", f"127.0.0.1:{int(base) + 2}"
        for seed, state in zip(seeds, (OK, WARNING), strict=True):
            joins = (
                "doctor",
                "--data",
                str(data),
                "--port",
                str(int(base) + 3),
                "--join",
                seed,
                "-o",
                "json",
            )
            assert "cluster.key" in atoll(*joins).json[-1]["remedy"]
            join = atoll(*joins, "--cluster-key-file", str(key))
            assert found(join)["other peers"] == [state]
    assert "is a file" in atoll("doctor", "--data", str(key / "peer"), "--port", base).out
    tls = atoll("doctor", "--data", str(data), "--port", base, "--tls-cert", str(key), "--tls-key", "nix")
    assert tls.code == 11 and "put the files of --tls-cert" in tls.out
    data.mkdir(parents=True)
    (data / "letter").write_text("x")
    assert "give an empty directory" in atoll("doctor", "--data", str(data), "--port", base).out
    wrong = atoll("doctor", "--data", str(data), "--host", "0.0.0.0")
    assert wrong.code == 11 and "--advertise" in wrong.out


def test_unsuitable_file_systems_and_readable_keys_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a directory on a network file system, in memory, or on one that cannot punch holes is reported, as are keys that
    other users can read."""

    def states(config: PeerConfig) -> list[tuple[str, str]]:
        return [
            (one.state, one.remedy)
            for one in examine.directory_and_ports(config, running=True)
            if one.check != "ports"
        ]

    config = PeerConfig(data=tmp_path)
    for system, state in (("network", PROBLEM), ("memory", WARNING), ("local", OK)):
        kind = FileSystem("X", system)
        monkeypatch.setattr("peer.storage.datadir.file_system", lambda path, kind=kind: kind)
        assert states(config)[0][0] == state
    (tmp_path / "cluster.key").write_text("00")
    (tmp_path / "cluster.key").chmod(0o644)
    assert (PROBLEM, f"chmod 600 {tmp_path}/cluster.key") in states(config)

    def refuse(*_: Any) -> None:
        raise OSError(95, "not supported")

    monkeypatch.setattr(examine, "punch_hole", refuse)
    assert "ext4" in states(config)[0][1] and list(tmp_path.iterdir()) == [tmp_path / "cluster.key"]


def test_dead_peers_and_wrong_credentials_are_reported_with_a_remedy(atoll: Atoll) -> None:
    """Goal: dead or unreachable peers and wrong credentials are reported with what to do. A healthy cluster has no
    warnings or problems."""
    unknown = atoll("doctor", "-o", "json")
    assert unknown.code == 0 and "atoll dev" in unknown.json[-1]["remedy"]
    with fake_cluster() as cluster:
        atoll.use(cluster)
        fine = atoll("doctor", "-o", "json")
        checks = {"packages", "health", "reach", "API", "clocks", "versions", "space"}
        assert fine.code == 0 and found(fine).keys() == checks, fine.out
        cluster.verdict = "degraded"
        cluster.believes = {f"{3:016x}": "dead"}
        cluster.peers[2].kill()
        ill = atoll("doctor", "-o", "json")
        assert ill.code == 10 and found(ill)["API"] == [WARNING] and found(ill)["health"].count(WARNING) >= 2
        assert "peer-3" in ill.out
        for peer in cluster.peers[:2]:
            peer.kill()
        down = atoll("doctor")
        assert down.code == 11
        for text in (down.out, atoll("put", __file__, "box/a").err):
            assert "  if none runs" in text and "\\n" not in text
    with fake_cluster() as cluster:
        wrong = atoll("doctor", "--endpoint", cluster.urls[0], "--access-key", ACCESS_KEY, "-o", "json")
        assert wrong.code == 11 and SECRET_KEY not in wrong.out
        (others := atoll.home / "root.json").write_text('{"access_key": "A", "secret_key": "B"}')
        without = atoll(
            "doctor", "--endpoint", cluster.urls[0], "--credentials-file", str(others), "-o", "json"
        )
        assert without.code == 0 and "--credentials-file" in without.json[-1]["remedy"]


def test_mixed_versions_full_disks_and_clock_skew_are_reported() -> None:
    """Goal: peers of different versions, almost full disks and wrong clocks are reported."""

    def node(name: str, **told: Any) -> Node:
        return with_standing({"name": name, "version": "1", "capacity_bytes": 100, "used_bytes": 10} | told)

    assert checkup.versions([node("a"), node("b")]).state == OK
    mixed = checkup.versions([node("a"), node("b", version="2"), node("c")])
    assert mixed.message.endswith("1 on a and c; 2 on b") and "docs/upgrade.md" in mixed.remedy
    assert [one.state for one in checkup.space([node("a"), node("b")])] == [OK]
    (full,) = checkup.space([node("a"), node("b", used_bytes=90), node("c", used_bytes=None)])
    assert full.state == WARNING and full.message.startswith("b uses")
    told = {"time": format_time(NOW), "nodes": [{"clock_skew_s": -0.5}, {}]}
    assert "0.5 s" in checkup.clocks(told, NOW).message
    assert "60 s behind" in checkup.clocks(told, NOW - timedelta(minutes=1)).message


def test_access_keys_that_expire_within_two_weeks_are_reported() -> None:
    """Goal: access keys that expire within two weeks are reported, ten of them by name."""

    def key(days: float | None) -> KeyInfo:
        expires = None if days is None else NOW + timedelta(days=days)
        return KeyInfo("AK", "ann", "backup", NOW, expires, None)

    assert not list(checkup.expiring([], NOW))
    assert [one.state for one in checkup.expiring([key(None), key(15), key(-1)], NOW)] == [OK]
    (soon,) = checkup.expiring([key(3), key(None)], NOW)
    assert soon.state == WARNING and "AK (backup) of ann expires on 2026-01-04" in soon.message
    assert "2 more" in list(checkup.expiring([key(3)] * 12, NOW))[-1].message


def test_the_directory_of_a_running_peer_is_enough_to_check_its_cluster(
    atoll: Atoll, cluster: ClusterWorld
) -> None:
    """Goal: the directory of a running peer is enough to check its whole cluster."""
    told = found(atoll("doctor", "--data", str(cluster.place(0).directory), "-o", "json"))
    assert told["directory"] == told["ports"] == told["reach"] == told["API"] == [OK], told


def test_keys_on_the_command_line_override_the_root_key_of_the_directory(
    atoll: Atoll, cluster: ClusterWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: --access-key is used instead of the directory's root.json. Keys that are only in the environment, and may be
    those of another cluster, are not."""
    doctor = ("doctor", "--data", str(cluster.place(0).directory), "-o", "json")
    monkeypatch.setenv("ATOLL_SECRET_KEY", "wrong")
    assert "give the keys of this cluster" in atoll(*doctor, "--access-key", "AKOTHER").json[-1]["message"]
    monkeypatch.setenv("ATOLL_ACCESS_KEY", "AKOTHER")
    assert found(atoll(*doctor))["API"] == [OK]
