"""Goal: on a terminal, commands about the cluster show only what a person needs. A pipe still gets everything."""

from pathlib import Path
from typing import Any

import pytest

from atoll.client.sync import Client
from tests.support.api.fake_api import FakeCluster, with_box
from tests.support.cli.runner import Atoll

cluster = pytest.fixture(with_box)


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: FakeCluster) -> Atoll:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use(cluster)
    return atoll


def test_idle_workers_are_only_counted(atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> None:
    idle = {"node": {"name": "peer-1"}, "state": "idle", "queue": 0, "done": 0, "bytes": 0}
    differences: dict[str, dict[str, Any]] = {
        "sweep": {},
        "hints": {"queue": 5},
        "scrub": {"part": 0.5},
        "backup": {"last_error": "refused"},
        "eviction": {"state": "paused"},
    }
    answer = {"workers": [idle | {"worker": name} | more for name, more in differences.items()]}
    monkeypatch.setattr(Client, "workers", lambda client: answer)
    monkeypatch.setattr(Client, "command_workers", lambda *_, **__: answer)
    shown = atoll("repair", "status", on_terminal=True).out
    assert [name for name in differences if name not in shown] == ["sweep"]
    assert "Idle: 1 of 5 workers" in shown and "OLDEST" not in shown
    assert atoll("repair", "resume", on_terminal=True).lines[0].startswith("Told 5 workers to resume.")
    for verb in ("status", "pause"):
        piped = atoll("repair", verb).out
        assert "sweep" in piped and "OLDEST" in piped and "Idle" not in piped
    assert len(atoll("repair", "status", "-o", "json", on_terminal=True).json) == 5


def test_a_change_of_the_ring_is_told_in_sentences(atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> None:
    gain = {"name": "peer-1", "copies": 7, "bytes": 0}
    answer = {"change": "remove b", "partitions": 7, "nodes": [gain], "epoch": {"kind": "joint"}} | gain
    monkeypatch.setattr(Client, "change_node", lambda *_, plan: answer | {"applied": not plan})
    remove = ("node", "remove", "b", "--confirm", "b")
    shown = atoll(*remove, on_terminal=True)
    assert shown.err == "remove b: only metadata and small objects move\n"
    assert len(shown.lines) == 1 and "has begun" in shown.out
    planned = atoll(*remove, "--plan", on_terminal=True)
    assert planned.err == shown.err and "Nothing was changed" in planned.out
    piped = atoll(*remove)
    assert "about 0 B to copy" in piped.err and "applied     yes" in piped.out and "peer-1" in piped.out
    answer["bytes"] = 2048
    assert "about 2.0 KiB to copy" in atoll(*remove, on_terminal=True).err
    answer.update(bytes=0, copies=0, epoch={"kind": "final"})
    assert atoll(*remove, on_terminal=True).out == "Done.\n"
