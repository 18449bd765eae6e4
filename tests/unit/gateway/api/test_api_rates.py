"""Goal: rates are computed from the difference of two counts, and the counts of former members are forgotten."""

from typing import Any

from peer.health.status.timeline.rates import Rates


def node(name: str) -> dict[str, Any]:
    return {"id": name, "name": name, "used_bytes": 1, "last_heard_s": 0.1}


def info(uptime_s: float, got: int) -> dict[str, Any]:
    return {
        "process": {"uptime_s": uptime_s, "cpu_s": got / 100, "rss_bytes": 5000},
        "storage": {"read_bytes": 10 * got, "append_bytes": 20 * got, "syncs": got, "groups": 2 * got},
        "requests": {"GET": got},
        "healing": {"workers": []},
    }


def test_a_rate_covers_the_time_since_the_last_sample_or_restart() -> None:
    """Goal: a rate covers the time since the last look, or since the peer's start if it was restarted."""
    rates = Rates()
    assert rates.event("", [node("a")], {"a": info(10.0, 100)})["all"] == 0
    assert rates.event("", [node("a")], {"a": info(12.0, 140)})["all"] == 20
    assert rates.event("", [node("a")], {"a": info(2.0, 10)})["all"] == 5


def test_each_peer_has_its_use_of_processor_memory_and_disk_unless_it_is_silent() -> None:
    rates, nodes = Rates(), [node("a"), node("silent")]
    rates.event("", nodes, {"a": info(10.0, 100)})
    busy, silent = rates.event("", nodes, {"a": info(12.0, 140)})["nodes"]
    expected = {"cpu_percent": 20, "rss_bytes": 5000, "disk_read": 200, "disk_written": 400, "syncs": 60}
    assert expected.items() <= busy.items() and busy["all"] == 20
    assert dict.fromkeys(expected).items() <= silent.items()


def test_counts_of_former_members_are_dropped() -> None:
    """Goal: counts are kept for current members alone, however many ids peers have had."""
    rates = Rates()
    for number in range(100):
        one = f"id-{number}"
        rates.event("", [node(one)], {one: info(10.0, 100)})
    assert list(rates._last_counters) == ["id-99"]


def test_the_latency_is_the_median_of_the_last_ten_seconds() -> None:
    """Goal: older requests, and those from before a restart, do not count. Without requests the latency is null."""

    def latency_ms(uptime_s: float, fast: int, slow: int) -> float | None:
        durations = {"GET": [fast, 0, 0, 0, 0], "PUT": [0, 0, 0, 0, slow]}  # up to 0.5 ms; 5 to 10 ms
        report = info(uptime_s, 0) | {"durations": durations}
        return rates.event("", [node("a")], {"a": report})["nodes"][0]["latency_ms"]

    rates = Rates()
    assert latency_ms(100, fast=50, slow=0) is None
    assert latency_ms(105, fast=90, slow=0) == 0.25
    assert latency_ms(112, fast=90, slow=2) == 7.5
    assert latency_ms(1, fast=2, slow=0) == 0.25
    assert rates.event("", [node("a")], {})["nodes"][0]["latency_ms"] is None
