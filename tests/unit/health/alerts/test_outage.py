"""A machine on which no disk can be used."""

from types import SimpleNamespace
from typing import Any

import pytest

from peer.health.alerts.notifier import TIMES
from peer.runtime.machine import outage


def test_an_outage_that_lasts_is_recalled_weekly(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s, sent = 0, []

    def job(tell: Any) -> Any:
        sent.append((now_s // 86_400, tell.args[-1]))
        return SimpleNamespace(code=0, value=True)

    monkeypatch.setattr(outage, "time", SimpleNamespace(monotonic=lambda: now_s))
    watch = outage.Outage(SimpleNamespace(job=job), TIMES._replace(max_poll_gap_s=7200))
    while (now_s := now_s + 3600) < 15 * 86_400:
        watch.follow(None, ["no disk is mounted"], serving=False)
    assert sent == [(0, False), (7, True), (14, True)]
