"""Whatever will stop the service or a backup on a foreseeable day is told before that day, and once."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.health.alerts.message import compose_message
from peer.health.status.local import damage_log
from peer.health.status.local.damage_log import DamageLog
from tests.support.alerts.cluster import BACKUP, NOW_US, FakeReports

DAY_S, NOW_S = 86_400, NOW_US // 10**6


def on_peer(cluster: FakeReports, name: str, **more: Any) -> None:
    """Add to the report of one peer."""
    general = cluster._report
    cluster._report = lambda id: general(id) | (more if id == cluster.member(name).id else {})


def certificate(days: float, **more: Any) -> dict[str, Any]:
    told = {"mode": "files", "names": ["nas.test"], "not_after": "2027-01-28T00:00:00Z", "problem": ""}
    return told | {"expires_in_s": days * DAY_S, "lifetime_s": 90 * DAY_S, **more}


@pytest.mark.parametrize(
    ("tls", "is_told"),
    [(certificate(15), False), (certificate(13), True), (certificate(80, problem="it has no key"), True)],
)
def test_a_certificate_is_told_two_weeks_ahead_once_for_its_machine(tls: dict, is_told: bool) -> None:
    cluster = FakeReports(2, 2, 2)
    for name in ("m2-1", "m2-2"):
        on_peer(cluster, name, tls=tls)
    message = cluster.message()
    assert message.begun == ["tls_certificate m2"] * is_told
    assert ("To do: Renew the TLS certificate of m2" in str(message)) == is_told


@pytest.mark.parametrize(
    ("report", "code", "title"),
    [
        (
            {"condition": {"slow": {"operation": "fsync", "took_s": 3}}},
            "disk_slow",
            "/mnt/disk2 on m2 is slow",
        ),
        (
            {"damage_found_s": [NOW_S - 61 * DAY_S, NOW_S - 31 * DAY_S, NOW_S]},
            "disk_unreliable",
            "damage keeps appearing on /mnt/disk2 on m2",
        ),
    ],
)
def test_an_ailing_disk_is_told_with_what_to_do(report: dict, code: str, title: str) -> None:
    cluster = FakeReports(2, 2, 2)
    on_peer(cluster, "m2-2", **report)
    message = cluster.message()
    assert (message.begun, message.title) == ([f"{code} m2-2"], f"Working, but {title}")
    assert message.lines[0] == f"New: {title}." and any(line.startswith("To do") for line in message.lines)


def test_a_warning_is_not_resolved_by_the_death_of_its_peer_but_by_its_removal() -> None:
    cluster, told = FakeReports(1, 1, 1), {"disk_slow m3-1", "disk_unreliable m3-1", "tls_certificate m3"}
    cluster.kill("m3")
    assert cluster.message({*told, "disk_unreliable m4-1"}).over == ["disk_unreliable m4-1"]
    cluster.dead.clear()
    assert cluster.message(told).over == sorted(told)


def test_a_renewal_is_told_although_a_disk_of_that_machine_is_down() -> None:
    cluster = FakeReports(2, 2, 2)
    cluster.fail("m2-1")
    assert cluster.message({"tls_certificate m2"}).over == ["tls_certificate m2"]


@given(st.lists(st.sampled_from([0, 1, 59, 60, DAY_S, 30 * DAY_S, 89 * DAY_S, 90 * DAY_S]), max_size=12))
def test_damage_recurs_with_three_separate_findings_in_ninety_days(pauses_s: list[int]) -> None:
    now_s, found_s, separate = NOW_S, [], []
    for pause_s in pauses_s:
        now_s += pause_s
        found_s = damage_log.with_finding(found_s, now_s)
        separate += [now_s] * (not separate or now_s - separate[-1] >= 60)
        assert len(found_s) <= 3
        assert damage_log.recurs(found_s, now_s) == (sum(now_s - one < 90 * DAY_S for one in separate) >= 3)
    assert not damage_log.recurs(found_s, now_s + 90 * DAY_S)


def test_findings_of_damage_outlast_a_restart() -> None:
    stored: dict[bytes, Any] = {}

    async def keep(key: bytes, value: Any) -> None:
        stored[key] = value

    notes: Any = SimpleNamespace(load=stored.get, keep=keep)
    env: Any = SimpleNamespace(wall_us=lambda: NOW_US, spawn=lambda work, _: asyncio.run(work))
    DamageLog(env, notes).note()
    assert DamageLog(env, notes).found_s == [NOW_S]


def growing(days_left: int) -> FakeReports:
    """Disks that are half full, after three weeks of even growth."""
    cluster = FakeReports(1, 1, 1)
    cluster.fill(0.5)
    cluster.more["storage"]["room_bytes"] = cluster.epoch.members[0].weight
    a_day = cluster.told()["room"]["bytes"] // days_left
    cluster.more["growth"] = [(NOW_S - day * DAY_S, cluster.used_bytes - day * a_day) for day in range(10)]
    return cluster


def test_room_for_less_than_a_month_is_told_and_does_not_flap() -> None:
    told = set[str]()
    for days, is_short in ((60, False), (35, False), (25, True), (35, True), (60, False)):
        assert (told := growing(days).faults(told)) == ({"room_short"} if is_short else set()), days
    message = growing(25).message()
    assert message.title == "Working, but the disks will be full in about 25 days"
    assert any(line.startswith("To do: Add a disk") for line in message.lines)


def test_short_room_does_not_end_while_data_moves() -> None:
    cluster = growing(25)
    cluster.healing["m2-1"] = {"fetching": 3}
    assert "full_in_days" not in cluster.told()["room"] and "room_short" in cluster.faults({"room_short"})


def test_the_disk_of_a_backup_is_told_before_it_is_full_and_does_not_flap() -> None:
    cluster, told = FakeReports(1, 1, 1), set[str]()
    for part, is_told in ((0.84, False), (0.86, True), (0.84, True), (0.7, False)):
        cluster.more["backups"] = [BACKUP | {"used_part": part}]
        assert (told := cluster.faults(told)) == ({"backup_filling usb"} if is_told else set()), part


@pytest.mark.parametrize(
    ("report", "fault", "title"),
    [
        ({"used_part": 0.9}, "backup_filling usb", "is running out of room"),
        ({"expires_s": NOW_S + 13 * DAY_S}, "backup_certificate usb", "will stop on 2027-01-28"),
    ],
)
def test_a_backup_that_will_stop_is_told_and_its_stop_resolves_nothing(report, fault, title) -> None:
    cluster = FakeReports(1, 1, 1)
    cluster.more["backups"] = [BACKUP | report]
    message = cluster.message()
    assert (message.begun, message.title) == ([fault], f"Working, but the backup usb {title}")
    assert any(line.startswith("To do") for line in message.lines) and "NAME" not in str(message)
    cluster.more["backups"] = [BACKUP | {"problem": "no", "cause": "unreachable", "failing_since_us": 1}]
    assert cluster.faults({fault}) == {fault, "backup_failing usb"}


def test_keys_that_have_expired_at_a_store_are_told_with_the_command_for_new_ones() -> None:
    """Goal: S3 does not show when keys expire, so this is the earliest moment."""
    cluster = FakeReports(1, 1, 1)
    cluster.more["backups"] = [BACKUP | {"problem": "no", "cause": "keys", "failing_since_us": 1}]
    assert "--to-credentials-file" in str(cluster.message()) and cluster.faults() == {"backup_failing usb"}


def test_a_reminder_says_what_is_still_wrong_and_begins_nothing() -> None:
    cluster = FakeReports(1, 1, 1)
    cluster.kill("m3")
    message = compose_message(cluster.told(), cluster.view.snapshot(), [], [], sorted(cluster.faults()))
    assert message.title == f"Reminder: {cluster.message().title}" and not message.begun
    assert message.lines[0] == "Still: m3 is down; the cluster is degraded."
    assert message.lines[1:] == cluster.message().lines[1:]
