"""What the alerts of a peer do when its own software fails."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from peer.alerts import service
from peer.alerts.teller import Teller, Times, Told
from tests.support.status_machines import Machines


def test_a_message_that_cannot_be_worded_passes_the_turn_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (ALERT-4): no peer sends while another says that it does."""
    cluster, spawned, times = Machines(1, 1, 1), [], Times(hold_s=0)
    cluster.kill("m3")
    env: Any = SimpleNamespace(now=lambda: 0.0, wall_us=lambda: 1, spawn=lambda work, _: spawned.append(work))
    receiver: Any = SimpleNamespace(id="hook", send=None)
    alerts = service.Alerts(env, None, cluster.view, None, [receiver], None, times)  # type: ignore[arg-type]
    alerts._tellers = {"hook": Teller(cluster.me, Told(), 0.0, times)}
    monkeypatch.setattr(service, "message_of", lambda *_: 1 / 0)

    async def look_until_it_sends() -> None:
        await alerts._look()
        await alerts._look()
        await asyncio.gather(*spawned)

    with pytest.raises(ZeroDivisionError):
        asyncio.run(look_until_it_sends())
    stance = alerts.report()["hook"]
    assert (stance["sending"], stance["failures"]) == (False, 1)
