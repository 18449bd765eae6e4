"""The trial message, and what the alerts of a peer do when its own software fails."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from peer.health.alerts import service
from peer.health.alerts.channel import Channel
from peer.health.alerts.message import Message
from peer.health.alerts.notifier import AlertTimes, SentRecord
from peer.health.alerts.receivers import Receiver
from peer.identity.accounts.sealing import Sealer
from tests.support.status.machines import Machines

SEALER = Sealer(bytes(32))


def test_a_message_that_cannot_be_worded_passes_the_turn_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (ALERT-4): no peer sends while another says that it does."""
    cluster, spawned, times = Machines(1, 1, 1), [], AlertTimes(alert_after_s=0)
    cluster.kill("m3")
    env: Any = SimpleNamespace(now=lambda: 0.0, wall_us=lambda: 1, spawn=lambda work, _: spawned.append(work))
    receiver: Any = SimpleNamespace(id="hook", send=None)
    alerts = service.Alerts(
        env, None, SEALER, cluster.view, None, [receiver], None, times, set_flags=lambda flags: None
    )  # type: ignore[arg-type]
    alerts._channels = {"hook": Channel(cluster.me, [SentRecord(), SentRecord()], 0.0, times)}
    monkeypatch.setattr(service, "compose_message", lambda *_: 1 / 0)

    async def look_until_it_sends() -> None:
        await alerts._poll()
        await alerts._poll()
        await asyncio.gather(*spawned)

    with pytest.raises(ZeroDivisionError):
        asyncio.run(look_until_it_sends())
    stance = alerts.report()["hook"]
    assert (stance["sending"], stance["failures"]) == (False, 1)


@pytest.mark.parametrize("suffix", ["", service.EXTENDED_SUFFIX])
def test_a_start_keeps_what_was_sent_under_a_key_that_confirms_no_address(
    monkeypatch: pytest.MonkeyPatch, suffix: str
) -> None:
    receiver, sent = Receiver("http://127.0.0.1:1/topic", None, "nas"), SentRecord(5, ("disk",), 0)
    stored = [{receiver.id + suffix: sent}]  # as by the last release
    monkeypatch.setattr(service, "every", lambda *_: asyncio.sleep(0))

    async def keep(_key: bytes, records: Any) -> None:
        stored.append(records)

    env: Any = SimpleNamespace(now=lambda: 0.0, spawn=lambda work, _: asyncio.create_task(work))
    notes: Any = SimpleNamespace(load=lambda *_: stored[-1], keep=keep)
    view: Any = SimpleNamespace(peer=lambda: {"id": "me"}, polls=SimpleNamespace(on_watcher=[]))
    for _start in range(2):
        asyncio.run(
            service.Alerts(
                env, notes, SEALER, view, None, [receiver], None, set_flags=lambda flags: None
            ).watch()
        )
        ((key, record),) = stored[-1].items()
        assert record == sent and receiver.id not in key and len(stored) == 2


def test_a_trial_message_says_nothing_about_health() -> None:
    """Goal: gossip takes seconds to notice a lost majority, and a trial must not say that all is well meanwhile."""
    sent: list[Message] = []

    async def send(message: Message, _stamp_us: int) -> str:
        sent.append(message)
        return ""

    receiver: Any = SimpleNamespace(name="hook", send=send)
    for dead in (set(), {"m2-1", "m3-1"}):
        cluster: Any = Machines(1, 1, 1)
        cluster.dead = dead
        alerts = service.Alerts(
            cluster, None, SEALER, cluster.view, None, [receiver], None, set_flags=lambda flags: None
        )  # type: ignore[arg-type]
        assert asyncio.run(alerts.send_test()) == ""
    assert sent[0] == sent[1] and "m1-1" in sent[0].title
