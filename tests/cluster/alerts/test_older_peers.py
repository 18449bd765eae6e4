"""Today's alerts beside those of earlier versions, in virtual time."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

from peer.alerts.service import Alerts
from peer.status import cluster
from tests.support.alerts.site import DUE_S, SLOW, TIMES, Peer, Site, play
from tests.support.released.earlier import BEFORE_SNAPSHOTS, earlier_code

BEFORE_REMINDERS = "a7e9178f426995ea252fbe34a450ec4696919853"
"""Version 0.27.0."""


def alerts_of(commit: str, home: Path, monkeypatch) -> type[Alerts]:
    """The alerts of an earlier version, on top of today's status."""
    code = earlier_code(home, commit) / "peer" / "alerts"
    with monkeypatch.context() as patch:
        for name in ("teller", "faults", "service"):
            module = ModuleType(f"peer.alerts.{name}")
            patch.setitem(sys.modules, module.__name__, module)
            exec((code / f"{name}.py").read_text(), module.__dict__)
    return module.Alerts


@pytest.mark.slow
@pytest.mark.parametrize(("commit", "older"), [(BEFORE_SNAPSHOTS, (0,)), (BEFORE_REMINDERS, (0, 2))])
def test_beside_older_peers_each_fault_is_told_once(tmp_path, monkeypatch, commit, older) -> None:
    """Goal (ALERT-9): they neither resolve a fault that they do not know, nor keep it or a reminder from being sent."""
    monkeypatch.setattr(cluster, "time", SimpleNamespace(monotonic=float))
    alerts = alerts_of(commit, tmp_path, monkeypatch)

    async def scenario(site: Site) -> None:
        for member in [list(site.peers)[index] for index in older]:
            site.peers[member].task.cancel()
            site.peers[member] = Peer(site, member, "a", alerts)
        await site.lookers()
        site.more["m2-1"] = SLOW
        await asyncio.sleep(3 * DUE_S)
        assert site.told == [("a", True)]
        site.full.add("m3-1")
        await asyncio.sleep(3 * DUE_S + TIMES.remind_s)
        assert site.told == [("a", True), ("a", True), ("a", False)] and "Reminder" in site.titles[-1]
        site.more.clear()
        site.full.clear()
        await asyncio.sleep(3 * DUE_S + TIMES.remind_s)
        assert site.told[3:] == [("a", False)] * 2 and site.titles[3:] == ["All is well"] * 2

    play(scenario, "aaa")
