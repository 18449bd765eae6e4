"""Goal: the figures and journal entries about self-healing are true, short and few, whatever the peers report."""

import asyncio
import re
from contextlib import closing, suppress
from types import SimpleNamespace
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from peer.base.ticks import until_tick_s
from peer.health.status.self_healing import mechanisms
from peer.health.status.timeline.journal import START, Journal
from peer.health.status.timeline.repair_journal import RepairJournal
from peer.health.status.timeline.reporter import Reporter
from tests.support.api.listening import check
from tools.lab.sim.machine.loop import VirtualLoop

NOW_US = 10**15
IDS = [f"{number:016x}" for number in range(5)]
"""The last one is a former member."""
COUNTS = st.sampled_from([0, 0, 1, 5, 110, 9999])
TALLY_FIELDS = ("read_repairs", "fetched", "taken_over")
TALLIES = st.fixed_dictionaries({"count": COUNTS, "last_us": st.integers(NOW_US - 10**10, NOW_US + 10**6)})


def worker(name: str, done: int = 0, state: str = "idle") -> dict[str, Any]:
    """Its queue is as long as that of anti-entropy at the start of a pass."""
    return {"name": name, "state": state, "done": done, "queue": 3712, "last_error": "", "detail": {}}


@st.composite
def reports(draw: st.DrawFn) -> dict[str, Any]:
    states = st.sampled_from(["idle", "idle", "busy", "paused"])
    healing = {
        "hints": draw(st.dictionaries(st.sampled_from(IDS), COUNTS, max_size=3)),
        "behind": draw(st.booleans()),
        "missing": draw(COUNTS),
        "workers": [
            worker(name, draw(COUNTS), draw(states)) for name in ("hints", "anti-entropy", "transition")
        ],
    }
    healing |= {field: draw(TALLIES) for field in TALLY_FIELDS}
    return {"healing": healing, "pending": draw(st.binary(max_size=4))}


@st.composite
def clusters(draw: st.DrawFn) -> tuple[Any, Any]:
    """The nodes, and their last reports. A member that has never answered has an empty one."""
    ids = IDS[: draw(st.integers(1, 4))]
    prefix = draw(st.sampled_from(["peer-", "a-machine-with-a-long-name-"]))
    states = st.sampled_from(["alive", "alive", "suspect", "dead", "left", "unknown"])
    nodes = [{"id": member, "name": f"{prefix}{member[-1]}", "state": draw(states)} for member in ids]
    return nodes, {member: draw(reports() | st.just({})) for member in ids}


@given(clusters())
def test_the_mechanisms_match_the_schema_and_fit_their_columns(cluster: tuple[Any, Any]) -> None:
    found = mechanisms(*cluster, NOW_US)
    rates = dict.fromkeys(("all", "errors", "bytes_in", "bytes_out", "backlog"), 0)
    check("requests", {"time": "2026-11-21T01:02:03.456789Z", "nodes": [], **rates, "self_healing": found})
    assert [mechanism["name"] for mechanism in found] == [
        "hinted_handoff",
        "read_repair",
        "anti_entropy",
        "moving_data",
    ]
    for mechanism in found:
        assert (
            len(mechanism["purpose"]) <= 76 and len(mechanism["now"]) <= 50 and len(mechanism["total"]) <= 47
        )
        assert (mechanism["total"] == "") == (mechanism["done"] is None)
        assert not mechanism["done"] or mechanism["total"].startswith(f"{mechanism['done']:,}")
        assert mechanism["active"] or not mechanism["waiting"]


@given(clusters())
def test_totals_stay_while_peers_are_away_and_their_queues_do_not(cluster: tuple[Any, Any]) -> None:
    nodes, last_reports = cluster
    away = mechanisms([node | {"state": "dead"} for node in nodes], last_reports, NOW_US)
    assert [gone["done"] for gone in away] == [here["done"] for here in mechanisms(*cluster, NOW_US)]
    assert not any(mechanism["waiting"] for mechanism in away)


def healing(hints: int = 0, read_repairs: int = 0, **more: Any) -> Any:
    return {
        "workers": [worker("hints", hints), worker("anti-entropy", 3712)],
        "read_repairs": {"count": read_repairs, "last_us": NOW_US - 3_000_000},
        "fetched": {"count": 0, "last_us": 0},
        "taken_over": {"count": 0, "last_us": 0},
        **more,
    }


def test_one_missed_write_is_shown_as_one() -> None:
    nodes: Any = [
        {"id": IDS[0], "name": "peer-1", "state": "alive"},
        {"id": IDS[1], "name": "peer-2", "state": "dead"},
    ]
    report: Any = {"healing": healing(read_repairs=5) | {"hints": {IDS[1]: 1}}}
    found = mechanisms(nodes, {IDS[0]: report}, NOW_US)
    assert [(mechanism["now"], mechanism["total"], mechanism["look"]) for mechanism in found] == [
        ("1 hint waits for peer-2", "none so far", "mind"),
        ("reads are repairing stale copies", "5 stale copies, the last 3 s ago", "fine"),
        ("nothing to fetch", "none so far", "fine"),
        ("nothing moves", "none so far", "fine"),
    ]


def test_delivered_hints_stay_when_their_target_restarts_and_leave_out_redirected_ones() -> None:
    nodes: Any = [{"id": member, "name": member, "state": "alive"} for member in IDS[:2]]
    keeper = healing(workers=[worker("hints") | {"detail": {"delivered": 9, "redirected": 2}}])
    last_reports: Any = {IDS[0]: {"healing": keeper}, IDS[1]: {"healing": healing(hints=1)}}
    assert mechanisms(nodes, last_reports, NOW_US)[0]["total"] == "7 hints delivered"


def test_read_repair_claims_only_that_it_made_no_repairs() -> None:
    nodes: Any = [{"id": IDS[0], "name": "peer-1", "state": "alive"}]
    report: Any = {"healing": healing()}
    assert mechanisms(nodes, {IDS[0]: report}, NOW_US)[1]["now"] == "no repair under way"


# --- the journal


def messages(journal: Journal) -> list[str]:
    return [entry.message for entry in journal.since(START, 1000)]


def test_a_day_of_repairs_gives_few_entries_with_the_whole_number() -> None:
    journal = Journal(int, 1)
    repairs = RepairJournal(journal)
    for second in range(0, 90_000, 5):
        repairs.check("peer-1", healing(read_repairs=12 * min(second, 86_400)), second)
    assert len(messages(journal)) < 50
    assert (
        sum(int(re.findall(r"[\d,]+", text)[0].replace(",", "")) for text in messages(journal)) == 12 * 86_400
    )


def test_hints_of_keepers_that_deliver_soon_after_each_other_get_one_entry() -> None:
    journal = Journal(int, 1)
    repairs = RepairJournal(journal)
    for second in range(30):
        repairs.check("peer-2", healing(hints=60 if second < 3 else 110, collecting=second < 3), second)
    assert messages(journal) == ["peer-2 has caught up on 110 hints (hinted handoff)"]


def test_a_stuck_hint_does_not_hold_back_the_entry_about_the_others() -> None:
    journal = Journal(int, 1)
    repairs = RepairJournal(journal)
    for second in range(10):
        repairs.check("peer-2", healing(hints=109, collecting=True), second)
    assert messages(journal) == ["peer-2 has caught up on 109 hints (hinted handoff)"]
    assert not repairs.has_unwritten


def test_kept_hints_get_one_entry_for_each_outage() -> None:
    journal = Journal(int, 1)
    repairs = RepairJournal(journal)
    for state in ("suspect", "alive", "suspect", "dead", "dead", "left", "alive", "dead"):
        view: Any = SimpleNamespace(id=IDS[1], label="peer-2", state=state)
        repairs.member(view)
        repairs.check("peer-1", healing() | {"hints": {IDS[1]: 3}}, 0)
    assert messages(journal) == ["hints are kept for the writes that peer-2 misses (hinted handoff)"] * 2


def test_an_idle_peer_writes_its_last_repairs_soon_and_then_rests() -> None:
    loop, journal, checks_s = VirtualLoop(), Journal(int, 1), []
    env: Any = SimpleNamespace(
        now=loop.time, sleep=asyncio.sleep, until_tick_s=lambda pause_s: until_tick_s(loop.time(), pause_s)
    )

    def report() -> Any:
        checks_s.append(loop.time())
        intact = healing(read_repairs=5, damaged=0, damaged_rows=0, missing=0)
        return {"healing": intact, "condition": {}, "replication": {}}

    async def watch() -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(8):
                await Reporter(journal, me="peer-1", on_damage=lambda: None).watch(env, report, int)

    with closing(loop):
        loop.run_until_complete(watch())
    assert messages(journal) == ["reads repaired 5 stale copies via peer-1 (read repair)"]
    assert len(checks_s) == 2
