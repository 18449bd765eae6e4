"""Today's alerts beside those of earlier versions, in virtual time."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

from peer.alerts.service import Alerts
from peer.base import remedies
from peer.status import cluster, health_texts, node_status
from peer.status.backups import BackupHealth
from peer.status.members import Snapshot
from peer.status.summary import causes, title
from peer.status.verdict import answers
from tests.support.alerts.site import DUE_S, SLOW, TIMES, AlertPeer, AlertPeers, Fault, play
from tests.support.released.earlier import BEFORE_SNAPSHOTS, earlier_code

BEFORE_REMINDERS = "a7e9178f426995ea252fbe34a450ec4696919853"
"""Version 0.27.0."""


class OlderView:
    """Today's `ClusterView`, with the names by which the earlier alerts call it."""

    def __init__(self, view: cluster.ClusterView) -> None:
        self._view = view

    def __getattr__(self, name: str):
        return getattr(self._view, "min_pause_s" if name == "rest_s" else name)

    def infos(self, anew: bool):
        return self._view.poll_reports(force=anew)

    def refresh(self, anew: bool):
        return self._view.refresh(force=anew)


def alerts_of(commit: str, home: Path, monkeypatch) -> Callable[..., Alerts]:
    """The unchanged alerts of an earlier version, on top of today's status, which also gets its former names."""
    monkeypatch.setitem(sys.modules, "peer.status.standing", node_status)
    monkeypatch.setitem(sys.modules, "peer.status.verdict.causes", causes)
    monkeypatch.setattr(answers, "leading", title.leading_causes, raising=False)
    monkeypatch.setattr(remedies, "remedy", health_texts.remedy, raising=False)
    monkeypatch.setattr(Snapshot, "lives", Snapshot.is_living, raising=False)
    monkeypatch.setattr(BackupHealth, "troubles", BackupHealth.alert_warnings, raising=False)
    code = earlier_code(home, commit) / "peer" / "alerts"
    with monkeypatch.context() as patch:
        for name in ("teller", "faults", "service"):
            module = ModuleType(f"peer.alerts.{name}")
            patch.setitem(sys.modules, module.__name__, module)
            exec((code / f"{name}.py").read_text(), module.__dict__)

    def older_alerts(env, notes, view, journal, receivers, board, times) -> Alerts:
        older_times = module.Times(*times[: len(module.Times._fields)])  # the fields are in the same order
        return module.Alerts(env, notes, OlderView(view), journal, receivers, board, older_times)

    return older_alerts


@pytest.mark.slow
@pytest.mark.parametrize(("commit", "older"), [(BEFORE_SNAPSHOTS, (0,)), (BEFORE_REMINDERS, (0, 2))])
def test_beside_older_peers_each_fault_is_told_once(tmp_path, monkeypatch, commit, older) -> None:
    """Goal (ALERT-9): they neither resolve a fault that they do not know, nor keep it or a reminder from being sent."""
    monkeypatch.setattr(cluster, "time", SimpleNamespace(monotonic=float))
    alerts = alerts_of(commit, tmp_path, monkeypatch)

    async def scenario(site: AlertPeers) -> None:
        for member in [list(site.peers)[index] for index in older]:
            site.peers[member].task.cancel()
            site.peers[member] = AlertPeer(site, member, "a", alerts)
        await site.lookers()
        site.more["m2-1"] = SLOW
        await asyncio.sleep(3 * DUE_S)
        assert site.told == [("a", True)]
        site.full.add("m3-1")
        await asyncio.sleep(3 * DUE_S + TIMES.remind_after_s)
        assert site.told == [("a", True), ("a", True), ("a", False)] and "Reminder" in site.titles[-1]
        site.more.clear()
        site.full.clear()
        await asyncio.sleep(3 * DUE_S + TIMES.remind_after_s)
        assert site.told[3:] == [("a", False)] * 2 and site.titles[3:] == ["All is well"] * 2

    play(scenario, "aaa")


@pytest.mark.slow
def test_older_peers_send_in_place_of_a_watcher_that_is_cut_off(tmp_path, monkeypatch) -> None:
    """Goal (ALERT-11): they must agree with it on whose turn it is."""
    monkeypatch.setattr(cluster, "time", SimpleNamespace(monotonic=float))
    alerts = alerts_of(BEFORE_REMINDERS, tmp_path, monkeypatch)

    async def scenario(site: AlertPeers) -> None:
        first, *others = site.peers
        for member in others:
            site.peers[member].task.cancel()
            site.peers[member] = AlertPeer(site, member, "a", alerts)
        await site.lookers()
        site.faults = [Fault(first, member, "connecting", site.first.now()) for member in others]
        await asyncio.sleep(3 * DUE_S)
        assert site.told == [("a", True)]

    play(scenario, "aaa")
