"""What runs beside `atoll serve` in a container: the shared keys, the health check, the wait before a stop."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from atoll.errors import Invalid
from peer.storage.datadir import read_cluster_keys
from tools.container import healthy, may_stop
from tools.container.keys import share

GIVEN = {"ATOLL_ROOT_ACCESS_KEY": "admin", "ATOLL_ROOT_SECRET_KEY": 'a "secret"'}


@pytest.fixture
def shared(tmp_path: Path) -> Path:
    (tmp_path / "secrets").mkdir()
    return tmp_path / "secrets"


def test_the_first_container_makes_the_keys_and_later_ones_change_nothing(
    tmp_path: Path, shared: Path
) -> None:
    own = {"ATOLL_DATA": str(tmp_path)}
    share(shared, own | GIVEN)
    first = share(shared, own)
    key = read_cluster_keys(Path(first["ATOLL_CLUSTER_KEY_FILE"]))
    assert key is not None and GIVEN.items() <= first.items()
    assert share(shared, own) == first
    assert list(share(shared, own | dict.fromkeys(GIVEN, "another"))) == ["ATOLL_CLUSTER_KEY_FILE"]
    assert read_cluster_keys(shared / "cluster.key") == key
    assert {path.stat().st_mode & 0o077 for path in shared.iterdir()} == {0}


def test_the_key_of_a_data_volume_comes_before_a_new_one_and_no_root_key_is_invented(
    tmp_path: Path, shared: Path
) -> None:
    (tmp_path / "cluster.key").write_text("5a" * 32)
    assert list(share(shared, {"ATOLL_DATA": str(tmp_path)})) == ["ATOLL_CLUSTER_KEY_FILE"]
    assert {path.name: path.read_text() for path in shared.iterdir()} == {"cluster.key": "5a" * 32}


def test_a_member_keeps_the_root_key_of_its_environment_so_that_it_can_check_it(
    tmp_path: Path, shared: Path
) -> None:
    own = {"ATOLL_DATA": str(tmp_path)}
    share(shared, own | GIVEN)
    (tmp_path / "peer.json").write_text("{}")
    for given in ({}, dict.fromkeys(GIVEN, "another")):
        assert list(share(shared, own | given)) == ["ATOLL_CLUSTER_KEY_FILE"]


def test_half_a_root_key_is_refused_and_makes_no_keys(tmp_path: Path, shared: Path) -> None:
    with pytest.raises(Invalid, match="belong together"):
        share(shared, {"ATOLL_DATA": str(tmp_path), "ATOLL_ROOT_ACCESS_KEY": "admin"})
    assert not list(shared.iterdir())


@pytest.mark.parametrize(
    ("answer", "code"),
    [
        (None, 1),
        ({"ready": False, "reasons": ["no majority", "--apply: not done yet"], "starting": True}, 1),
        ({"ready": False, "reasons": ["no majority"], "starting": True}, 0),
        ({"ready": True, "reasons": []}, 0),
    ],
)
def test_healthy_means_applied_and_answering(monkeypatch: pytest.MonkeyPatch, answer: Any, code: int) -> None:
    monkeypatch.setattr(healthy, "ask", lambda _: answer)
    assert healthy.main() == code


@pytest.mark.parametrize(
    ("answer", "waits"),
    [
        ({"verdict": "degraded", "safe": False}, True),
        ({"verdict": "degraded", "safe": True}, False),
        ({"verdict": "unavailable", "safe": False}, False),
        ({"error": {"code": "NoSuchNode"}}, False),
        ({"error": {"code": "Unavailable"}}, True),
        ({}, True),
    ],
)
def test_a_pod_waits_only_if_its_stop_would_make_the_cluster_unavailable(
    monkeypatch: pytest.MonkeyPatch, answer: Any, waits: bool
) -> None:
    answers = {"/health/cluster?maintenance=atoll-1": answer}
    monkeypatch.setattr(may_stop, "ask", lambda path: answers[path])
    assert may_stop.is_needed("atoll-1") is waits


def test_the_hook_fails_if_the_pod_is_still_needed_at_its_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ATOLL_ZONE", "atoll-1")
    monkeypatch.setattr("sys.argv", ["may_stop", "0"])
    monkeypatch.setattr(may_stop, "LINGER_S", 0)
    monkeypatch.setattr(may_stop, "is_needed", Mock(side_effect=[False, True, True]))
    monkeypatch.setattr(may_stop, "ask", Mock(side_effect=[None, {"safe": False, "outdated": True}]))
    may_stop.main()
    with pytest.raises(SystemExit, match=r"has not confirmed that it can spare this pod$"):
        may_stop.main()
    with pytest.raises(SystemExit, match=r"too old.*From an older version"):
        may_stop.main()
