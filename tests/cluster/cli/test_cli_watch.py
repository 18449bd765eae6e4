"""`atoll status --watch --plain`: each change is a line, progress is printed ever less often, and the output says which peer
answers."""

import asyncio
import io
import json
import os
import re
import signal
import sys
from collections.abc import AsyncIterator, Mapping
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from atoll.client.events.following import CONNECTED, UNREACHABLE, Event
from tests.support.cli.watching import watching
from tests.support.cluster.world import ClusterWorld
from tests.support.status.sent import as_sent
from tests.support.waiting import wait_until
from tools.cli.cluster import text as cluster_text
from tools.cli.cluster import watch
from tools.cli.cluster.changes import MAX_INTERVAL_S, STALE_S, Change, Changes
from tools.clikit.profiles import write_profile

STAMP = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ"
BEGINNING = datetime(2026, 1, 1, tzinfo=UTC)
NODES = tuple(
    {
        "id": f"id{number}", "name": f"peer-{number}", "state": "alive", "ring": "active", "flags": [], "boot": 1,
        "version": "1.0", "zone": "a", "api_url": f"http://h{number}:7401", "self": number == 1, "share": 0.5,
        "used_bytes": 2048, "capacity_bytes": 1 << 30, "last_heard_s": 0.2,
    }
    for number in (1, 2)
)  # fmt: skip
HEALTHY: dict[str, Any] = {
    "verdict": "healthy", "tolerates": 1, "reasons": [], "warnings": [], "nodes": list(NODES), "replicas": 3,
    "peer": {"name": "peer-1", "version": "1.0"}, "epoch": {"generation": 0, "number": 3, "kind": "final"},
    "redundancy": {"whole": True, "message": "Every object has its 3 copies."},
    "partitions": {"total": 4096, "full": 4096, "degraded": 0, "unavailable": 0},
}  # fmt: skip


class Listener:
    """A `Changes` with a clock that the test sets."""

    def __init__(self, pace_s: float = 1.0) -> None:
        self.now = 0.0
        self.changes = Changes(pace_s, lambda: BEGINNING + timedelta(seconds=self.now))

    def hear(self, kind: str, data: Mapping[str, Any], after_s: float = 0.0) -> list[Change]:
        """Apply an event that comes `after_s` seconds after the last one. Returns the changes to report."""
        self.now += after_s
        return self.changes.apply(Event(kind, as_sent(data) if kind == "cluster" else data), self.now)

    def lines(self, kind: str, data: Mapping[str, Any], after_s: float = 0.0) -> list[str]:
        return [change.message for change in self.hear(kind, data, after_s)]

    def start(self) -> None:
        self.hear(CONNECTED, {"url": "http://h1:7401", "before": None, "why": None})
        self.hear("cluster", HEALTHY)
        self.hear("repair", {"workers": []})


@pytest.fixture
def listener() -> Listener:
    found = Listener()
    found.start()
    return found


def with_node(number: int, **changed: Any) -> dict[str, Any]:
    """A healthy cluster, in which these fields of one peer differ."""
    nodes = [node | changed if node["name"] == f"peer-{number}" else node for node in NODES]
    return HEALTHY | {"nodes": nodes}


def reason(message: str, code: str, **more: Any) -> dict[str, Any]:
    return {"message": message, "code": code, **more}


def test_status_prints_the_summary_and_remedies_before_the_verdict() -> None:
    """Goal: `status` begins with the summary, its questions and answers, and what to do. The verdict follows."""
    words = [("Can people work?", "Yes", "all answer"), ("May another peer fail?", "Not now", "no")]
    answers = [{"question": q, "answer": a, "because": b, "look": "fine"} for q, a, b in words]
    remedies = [{"code": "peer_down", "remedy": "Start h2 again."}, {"code": "disk_slow", "remedy": "Look."}]
    summary = {"title": "Working", "told": "h2 is down.", "answers": answers, "remedies": remedies}
    summary |= {"advice": ["Start h2 again.", "Look."], "tolerance": "tolerates 1 failure now"}
    ill = HEALTHY | {"verdict": "degraded", "tolerates": 1, "reasons": [reason("h2 is dead", "peer_down")]}
    verdict = ["degraded: tolerates 1 failure now, seen by peer-1", "  h2 is dead (peer_down)"]
    assert list(cluster_text.summary(as_sent(ill) | {"summary": summary})) == [
        "Working. h2 is down.",
        "",
        "Can people work?        Yes      all answer",
        "May another peer fail?  Not now  no",
        "",
        "To do: Start h2 again.",
        "Last scrub: not every peer has finished one yet.",
        *verdict,
    ]


def test_the_whole_state_is_printed_first_and_then_only_differences() -> None:
    """Goal: the first output is the whole state, one sentence a line. Later states print only their differences."""
    listener = Listener()
    assert listener.lines(CONNECTED, {"url": "http://h1:7401", "before": None}) == [
        "following http://h1:7401"
    ]
    (state,) = listener.hear("cluster", HEALTHY | {"warnings": [reason("peer-2: disk slow", "disk_slow")]})
    assert state.kind == "state" and state.data["cluster"]["verdict"] == "healthy"
    assert state.message.splitlines() == [
        "The cluster is healthy: tolerates 1 failure now.",
        "Can people work? Yes: files can be read and written.",
        "Is anything lost? No: all files can be read.",
        "May another peer fail? Yes, one: reads and writes would continue; but all peers are on one machine.",
        "When is repair done? Not needed: nothing waits for repair.",
        "Every object has its 3 copies.",
        "Last scrub: not every peer has finished one yet.",
        "Warning: peer-2: disk slow (disk_slow)",
        "To do: Check the disk of that peer, and what else uses it.",
        "Partitions: 4096 of 4096 healthy, 0 degraded, 0 unavailable.",
        "Epoch 0.3, 3 replicas.",
        "All of this is what peer-1 sees, version 1.0.",
        "Peer peer-1: alive, active in the ring, zone a, 2.0 KiB used, 1.0 GiB free, 50.0 % of the ring, version 1.0,"
        " API at http://h1:7401.",
        "Peer peer-2: alive, active in the ring, zone a, 2.0 KiB used, 1.0 GiB free, 50.0 % of the ring,"
        " last seen 0.2 s ago, version 1.0, API at http://h2:7401.",
    ]
    nothing = "Repair: there is nothing to do, and no worker is paused or fails."
    assert listener.lines("repair", {"workers": []}) == [nothing]
    assert listener.lines("cluster", HEALTHY, 1.0) == ["warning is over: peer-2: disk slow (disk_slow)"]
    assert listener.hear("cluster", HEALTHY | {"time": "later"}, 1.0) == []


def test_changes_of_the_verdict_reasons_and_warnings_are_printed_at_once(listener: Listener) -> None:
    """Goal: each change of the verdict, and each reason or warning that begins or ends, is printed at once."""
    down, full = (
        reason("peer-2 is dead", "peer_down"),
        reason("peer-1 is short of space", "disk_full", node="peer-1"),
    )
    degraded = HEALTHY | {"verdict": "degraded", "tolerates": 0, "reasons": [down, full]}
    assert listener.lines("cluster", degraded) == [
        "degraded: tolerates no further failure now (before: healthy: tolerates 1 failure now)",
        "reason: peer-2 is dead (peer_down)",
        "reason: peer-1 is short of space (disk_full)",
        "warning: no failure is tolerated now: if one more peer fails, some data cannot be reached (no_failures_tolerated)",
    ]
    only_full = degraded | {"reasons": [full]}
    assert listener.lines("cluster", only_full) == ["reason is over: peer-2 is dead (peer_down)"]
    assert [change.kind for change in listener.hear("cluster", HEALTHY)] == [
        "verdict",
        "reason_over",
        "warning_over",
    ]


def test_reasons_with_the_same_code_are_tracked_for_each_peer(listener: Listener) -> None:
    """Goal: two reasons with the same code are tracked separately if they are about different peers."""
    two = [reason(f"peer-{n} has lost the bytes of {n} chunks", "chunks_damaged") for n in (1, 2)]
    assert len(listener.hear("cluster", HEALTHY | {"reasons": two})) == 2
    (over,) = listener.lines("cluster", HEALTHY | {"reasons": two[1:]})
    assert over == "reason is over: peer-1 has lost the bytes of 1 chunks (chunks_damaged)"


def test_changes_of_peers_members_and_epoch_are_printed(listener: Listener) -> None:
    """Goal: changes of a peer's state, flags and version, its restarts, and changes of members and epoch are printed."""
    assert listener.lines("cluster", with_node(2, state="suspect", flags=["slow"], ring="draining")) == [
        "peer-2 is suspect (before: alive)",
        "peer-2 is draining in the ring (before: active)",
        "peer-2: flag slow is set",
    ]
    assert listener.lines("cluster", with_node(2, boot=2, version="2.0")) == [
        "peer-2 is alive (before: suspect)",
        "peer-2 is active in the ring (before: draining)",
        "peer-2 runs version 2.0 (before: 1.0)",
        "peer-2 was restarted (start 2)",
        "peer-2: flag slow is cleared",
    ]
    stopped = listener.lines("cluster", with_node(2, boot=2, version="2.0", state="left"))
    assert stopped == ["peer-2 is stopped (before: alive)"]
    left = HEALTHY | {"nodes": [NODES[0]], "epoch": {"generation": 0, "number": 4, "kind": "joint"}}
    assert listener.lines("cluster", left) == [
        "peer-2 is no longer a member",
        "epoch 0.4 joint is in force (before: 0.3)",
    ]
    came = listener.lines("cluster", HEALTHY)
    assert came[0].startswith("peer-2 is a member now. Peer peer-2: alive, ")


def moving(left: int) -> dict[str, Any]:
    """A cluster whose ring is changing, with so many partitions left to merge."""
    return HEALTHY | {
        "verdict": "degraded",
        "reasons": [reason(f"{left} partitions to merge", "ring_changing")],
    }


def test_progress_is_printed_at_growing_intervals(listener: Listener) -> None:
    """Goal: a change of the ring that takes an hour prints at most 70 lines of progress, and its end at once."""
    listener.hear("cluster", moving(5000))
    told_s = []
    for left in range(3600, 0, -1):
        if listener.hear("cluster", moving(left), 1.0):
            told_s.append(listener.now)
    gaps = [after - before for before, after in pairwise(told_s)]
    assert told_s[0] <= 2 and gaps == sorted(gaps) and max(gaps) == MAX_INTERVAL_S and 60 <= len(told_s) <= 70
    assert [change.kind for change in listener.hear("cluster", HEALTHY)] == ["verdict", "reason_over"]


@pytest.mark.parametrize("ended", [0, 1])
def test_of_two_warnings_with_one_code_the_right_one_is_over(listener: Listener, ended: int) -> None:
    def warned(*messages: str) -> dict[str, Any]:
        return HEALTHY | {"warnings": [reason(one, "backup_failing") for one in messages]}

    both = ["the backup east is failing for 1 min", "the backup west is failing for 1 min"]
    listener.hear("cluster", warned(*both))
    over, going_on = listener.hear("cluster", warned(both[1 - ended].replace("1", "2")), 5.0)
    assert over.kind == "warning_over" and both[ended] in over.message
    assert going_on.kind == "warning" and "2 min" in going_on.message


def test_a_change_that_comes_too_soon_is_printed_with_a_later_event(listener: Listener) -> None:
    """Goal: a change that comes too soon after the last line is printed with a later event."""
    listener.hear("cluster", moving(10), 5.0)
    assert listener.hear("cluster", moving(9), 0.1) == []
    assert listener.hear("requests", {}, 0.1) == []
    assert listener.lines("requests", {}, 1.0) == ["reason: 9 partitions to merge (ring_changing)"]


def hints(queue: int, **more: Any) -> dict[str, Any]:
    return {"workers": [{"worker": "hints", "node": {"id": "id2", "name": "peer-2"}, "queue": queue} | more]}


@pytest.mark.parametrize(("rate", "says"), [(0.0709, "0.0709"), (12.34, "12.3"), (4260.0, "4,260")])
def test_rates_are_printed_without_an_exponent(rate: float, says: str) -> None:
    """Goal: rates are printed without an exponent."""
    assert cluster_text.worker({"queue": 6, "rate": rate}) == f"6 waiting, {says} a second"


def test_a_worker_is_printed_when_it_gets_work_finishes_or_is_paused(listener: Listener) -> None:
    """Goal: a worker is printed when it has work, is paused or fails, and when that ends."""
    assert listener.lines("repair", hints(0)) == []
    told_now = listener.lines("repair", hints(7, rate=2.0, left_s=3.5), 5.0)
    assert told_now == ["repair: hints on peer-2: 7 waiting, 2 a second, 3.5 s left"]
    assert listener.lines("repair", hints(6), 0.1) == []
    assert listener.lines("repair", hints(0), 2.0) == ["repair: hints on peer-2: no work is left"]
    paused = hints(0, state="paused", last_error="no way")
    assert listener.lines("repair", paused, 60.0) == ["repair: hints on peer-2: paused, last error: no way"]


def test_former_members_are_forgotten(listener: Listener) -> None:
    """Goal: nothing is kept about peers that have left the ring, so a long watch does not grow."""
    listener.hear("repair", hints(7), 5.0)
    before = len(listener.changes._reported)
    assert listener.lines("cluster", HEALTHY | {"nodes": [NODES[0]]}) == ["peer-2 is no longer a member"]
    assert listener.lines("repair", {"workers": []}) == [] and len(listener.changes._reported) == before - 1


def test_a_move_to_another_peer_is_printed_with_both_names_and_the_reason(listener: Listener) -> None:
    """Goal: when the watch moves to another peer, the line names both peers and the reason."""
    moved = {"url": "http://h2:7401", "before": "http://h1:7401", "why": "connection refused"}
    assert listener.lines(CONNECTED, moved) == [
        "peer-1 at http://h1:7401 does not answer any more (connection refused): moved to peer-2 at http://h2:7401"
    ]
    again = {"url": "http://h2:7401", "before": "http://h2:7401", "why": "it ended the stream"}
    assert listener.lines(CONNECTED, again) == [
        "peer-2 at http://h2:7401: it ended the stream; connected again"
    ]


def test_an_outage_of_all_peers_is_printed_with_its_start_and_duration(listener: Listener) -> None:
    """Goal: if no peer answers, the output says since when, repeats that ever less often, and finally says how long it
    lasted."""
    listener.hear("requests", {}, 5.0)
    failures = {
        "failures": [["http://h1:7401", "connection refused"], ["http://h2:7401", "no answer within 1.6 s"]]
    }
    assert listener.lines(UNREACHABLE, failures, 2.0) == [
        "no peer answers, the last news came at 2026-01-01T00:00:05Z; still trying (peer-1 at http://h1:7401: connection"
        " refused; peer-2 at http://h2:7401: no answer within 1.6 s)"
    ]
    found = [change for _ in range(600) for change in listener.hear(UNREACHABLE, failures, 1.0)]
    assert 10 <= len(found) <= 20 and all(change.data["since"] == "2026-01-01T00:00:05Z" for change in found)
    assert re.search(r"no peer answers for (9|10) min,", found[-1].message)
    back = {"url": "http://h2:7401", "before": "http://h1:7401", "why": "connection refused"}
    assert listener.lines(CONNECTED, back) == [
        "peer-2 at http://h2:7401 answers, after 10 min in which no peer did"
    ]


def test_no_time_of_a_last_answer_is_printed_if_no_peer_ever_answered() -> None:
    """Goal: if no peer has answered since the start, the output gives no time of a last answer."""
    (first,) = Listener().lines(UNREACHABLE, {"failures": [["http://h1:7401", "connection refused"]]})
    assert (
        first == "no peer answers, none has answered yet; still trying (http://h1:7401: connection refused)"
    )


def test_a_connected_peer_that_sends_no_news_is_reported_once(listener: Listener) -> None:
    """Goal: if a peer keeps its connection but sends nothing new for STALE_S, that is printed once."""
    assert listener.changes.tick(listener.now + STALE_S - 1) == []
    (stale,) = listener.changes.tick(listener.now + STALE_S)
    assert (
        stale.message == "peer-1 at http://h1:7401 answers, but has sent no news since 2026-01-01T00:00:00Z"
    )
    assert listener.changes.tick(listener.now + 100) == []


async def replayed(*events: Event) -> AsyncIterator[Event]:
    for event in events:
        yield event


STORY = (
    Event(CONNECTED, {"url": "http://h1:7401", "before": None, "why": None}),
    Event("cluster", as_sent(HEALTHY)),
    Event("repair", {"workers": []}),
    Event("cluster", as_sent(with_node(2, state="dead", name="peer\x1b[31m-2\r"))),
    Event("news of a later version", {"odd": 1}),
)


def written(form: Any, monkeypatch: pytest.MonkeyPatch) -> str:
    """What `watch` prints for STORY in this form."""
    out = io.TextIOWrapper(io.BytesIO(), encoding="utf-8")
    monkeypatch.setattr(sys, "stdout", out)
    asyncio.run(watch.tell(replayed(*STORY), Changes(), form))
    return out.buffer.getvalue().decode()  # type: ignore[attr-defined, no-any-return]


def test_plain_output_has_only_printable_ascii(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the plain output has only printable ASCII, without tables or colours, even if a name contains control
    characters."""
    text = written(watch.as_text, monkeypatch)
    assert all(line.isprintable() and line.isascii() for line in text.removesuffix("\n").split("\n"))
    first, second, *state, last = text.splitlines()
    assert re.fullmatch(f"{STAMP} following http://h1:7401", first)
    assert re.fullmatch(f"{STAMP} the state of the cluster:", second)
    assert len(state) == 13 and not any(re.match(STAMP, line) for line in state)
    assert re.fullmatch(STAMP + r" peer\\x1b\[31m-2\\r is dead \(before: alive\)", last)


def test_json_output_has_one_document_on_each_line(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: with -o json or jsonl each line is a JSON document with the kind of change."""
    documents = [json.loads(line) for line in written(watch.as_json, monkeypatch).splitlines()]
    assert [one["kind"] for one in documents] == ["connected", "state", "workers", "peer"]
    assert all(re.fullmatch(STAMP, one["time"]) for one in documents)
    assert documents[1]["cluster"] == as_sent(HEALTHY) and documents[3]["state"] == "dead"


def test_name_output_has_only_the_verdicts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: with -o name only changes of the verdict are printed, a word each."""
    assert written(watch.as_verdict, monkeypatch).splitlines() == ["healthy"]


# --- on real peers


@pytest.mark.slow
def test_the_watch_follows_real_peers_through_deaths_and_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the watch goes on through other peers when the one in its profile dies, and prints the death. It prints when no
    peer answers and when one does again, and exits with 130 at Ctrl-C."""
    with ClusterWorld(tmp_path / "peers") as world:
        monkeypatch.setenv("ATOLL_CONFIG_HOME", str(world.layout.data))
        write_profile("watched", [world.api_url(0)], *world.credentials, True)
        out = tmp_path / "out"
        with out.open("wb") as file, watching(world, "--plain", stdout=file) as process:

            def says(pattern: str) -> None:
                wait_until(lambda: re.search(pattern, out.read_text(), re.MULTILINE) is not None, pattern)

            says(r"^Peer peer-3: (alive|catching up), ")
            says(
                r"^The cluster is healthy: |^\S+ healthy: "
            )  # else it may be degraded already, and that is no change
            world.kill(0)
            says(rf"^{STAMP} peer-1 at \S+ does not answer any more \(.*\): moved to peer-[23] at ")
            says(rf"^{STAMP} degraded: tolerates no further failure now")
            says(rf"^{STAMP} warning: .* \(no_failures_tolerated\)")
            says(rf"^{STAMP} peer-1 is dead")
            world.kill_all()
            says(rf"^{STAMP} no peer answers, the last news came at {STAMP}")
            world.start_again()
            says(rf"^{STAMP} peer-\d at \S+ answers, after .* in which no peer did")
            says(rf"^{STAMP} healthy: ")
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 130
            assert process.stderr is not None and process.stderr.read().strip() == b"atoll: interrupted"
            assert all(line.isprintable() for line in out.read_text().splitlines())

        def status() -> list[str]:
            """The output of `atoll status`, whose peer may lag behind the one that was watched."""
            return world.atoll("status", "--plain").stdout.splitlines()

        healthy = "The cluster is healthy: tolerates 1 failure now."
        wait_until(lambda: status()[:1] == [healthy], "the verdict of the peer that `status` asks")
        assert status()[-1].startswith("Repair: ")
        reading, writing = os.pipe()
        with watching(world, "-o", "jsonl", stdout=writing) as process:
            os.close(writing)
            with os.fdopen(reading, "rb") as lines:
                assert json.loads(lines.readline())["kind"] == "connected"
            assert process.wait(60) == 1, "nobody reads any more, and nothing need happen for it to notice"
            assert process.stderr is not None and process.stderr.read() == b""
