"""A repair is no fault while it advances."""

from collections.abc import Collection

from peer.health.alerts.faults import current_faults
from peer.health.alerts.notifier import Notifier, SentRecord
from peer.health.alerts.progress import Progress
from tests.support.status.machines import Machines


def faults_after(cluster: Machines, *working: str, told: Collection[str] = ()) -> set[str]:
    """After two minutes in which these members repair something between any two looks."""
    progress = Progress(60.0)
    for now_s in range(0, 121, 30):
        cluster.healing |= {name: {"repaired": now_s} for name in working}
        overview, snapshot = cluster.told(), cluster.view.snapshot()
        advances = progress.advances(snapshot, now_s)
    return current_faults(overview, snapshot, told, advances=advances)


def catching_up(*names: str) -> Machines:
    cluster = Machines(2, 2, 2)
    cluster.behind = set(names)
    return cluster


def test_catching_up_is_a_fault_only_if_it_stalls() -> None:
    assert faults_after(catching_up("m3-1"), "m3-1") == set()
    assert faults_after(catching_up("m3-1")) == {"degraded"}


def test_the_progress_of_others_hides_no_stall() -> None:
    assert faults_after(catching_up("m3-1", "m3-2"), "m3-2", "m1-1") == {"degraded"}


def test_progress_ends_no_fault_that_was_told() -> None:
    assert faults_after(catching_up("m3-1"), "m3-1", told=["degraded"]) == {"degraded"}


def test_progress_hides_no_other_fault() -> None:
    cluster = catching_up("m3-1")
    cluster.dead.add("m3-2")
    assert faults_after(cluster, "m3-1") == {"degraded", "down m3-2"}


def test_reconnects_do_not_add_up_although_the_home_catches_up_between_them() -> None:
    cluster, progress, notifier = (
        catching_up("m3-1", "m3-2"),
        Progress(60.0),
        Notifier("m1", SentRecord(), 0.0),
    )
    for now_s in range(0, 240, 5):
        is_away = now_s % 60 < 40
        cluster.dead = {"m3-1", "m3-2"} if is_away else set()
        overview, snapshot = cluster.told(), cluster.view.snapshot()
        faults = current_faults(overview, snapshot, (), advances=progress.advances(snapshot, now_s))
        assert overview["verdict"] == "degraded" and not notifier.evaluate(faults, {}, now_s, 0)
        cluster.healing = {name: {"repaired": now_s} for name in cluster.behind}
