"""What status says while machines lack the master key."""

from typing import Any

import pytest

from tests.support.status.backups import NOW, report
from tests.support.status.machines import Machines

LACKS = {"masters": [], "lacking": "aa", "affects": "all"}


def without_key(cluster: Machines, *machines: str, backup: bool = True, **keys: Any) -> Any:
    for member in cluster.epoch.members:
        own = LACKS | keys if member.zone in machines else {"masters": ["aa"]}
        cluster.more[member.name] = {"encryption": own, "wall_us": NOW, "backups": [report()] * backup}
    return cluster.told()


def answers(status: Any) -> tuple[str, str, str]:
    work, _, may_fail, _ = status["summary"]["answers"]
    return status["verdict"], work["answer"], may_fail["answer"]


def actions(status: Any) -> list[str]:
    remedies = (remedy for remedy in status["summary"]["remedies"] if remedy["code"] == "encryption_key")
    return [step["do"] for remedy in remedies for step in remedy["steps"]]


@pytest.mark.parametrize(
    ("keys", "why"), [({}, "none"), ({"masters": ["bb"]}, "another key"), ({"problem": "no file"}, "no file")]
)
def test_the_only_machine_lacks_the_key(keys: dict[str, Any], why: str) -> None:
    status = without_key(Machines(3), "m1", **keys)
    assert answers(status)[:2] == ("degraded", "No") and actions(status) == ["give_key", "restore"]
    assert status["summary"]["answers"][1]["answer"] == "Not known"
    assert why in status["summary"]["todo"]["why"] and "master key" in "{title} {told}".format_map(
        status["summary"]
    )


@pytest.mark.parametrize(
    ("affects", "said"), [("some", ("degraded", "Partly")), ("none", ("healthy", "Yes"))]
)
def test_plain_buckets_work(affects: str, said: tuple[str, str]) -> None:
    assert answers(without_key(Machines(3), "m1", affects=affects))[:2] == said


def test_the_last_machine_with_the_key_may_not_stop() -> None:
    cluster = Machines(2, 2, 2)
    assert answers(without_key(cluster, "m1")) == ("degraded", "Partly", "Yes, one")
    status = without_key(cluster, "m1", "m2")
    assert answers(status) == ("degraded", "Partly", "Not now") and actions(status) == ["give_key"] * 2
    assert [machine["may_fail"] for machine in status["machines"]["each"]] == [True, True, False]
    assert [cluster.view.safe_without(name) for name in ("m1", "m3-1", "m3")] == [True, True, False]
    assert answers(without_key(cluster, "m1", "m2", "m3")) == ("degraded", "No", "Not now")
    assert cluster.view.safe_without("m3"), "it must restart to get the key"


def test_a_restore_needs_a_backup_and_no_machine_that_may_have_the_key() -> None:
    assert "restore" not in actions(without_key(Machines(3), "m1", backup=False))
    cluster = Machines(1, 1, 1)
    cluster.kill("m3")
    assert "restore" not in actions(without_key(cluster, "m1", "m2"))


def test_single_peers_may_only_keep_copies() -> None:
    cluster = Machines(1, 1, 1, served=False)
    assert answers(without_key(cluster, "m1", "m2")) == ("healthy", "Partly", "Not now")
    assert answers(without_key(cluster, "m1", "m2", "m3")) == ("degraded", "No", "Not now")
