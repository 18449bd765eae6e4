"""Page 5 shows the workers of all peers as these report them, and sends commands only after a confirmation."""

import asyncio
from typing import Any

import pytest
from hypothesis import given
from textual.pilot import Pilot

from atoll.client import Event
from atoll.errors import AtollError, Unavailable
from peer.base.reports.work import left_s
from peer.health.status.workers import with_states
from tests.support.effort import only
from tests.support.terminal.canned import (
    JSON,
    TERMINALS,
    cluster,
    finished,
    healing_events,
    healthy_events,
    play,
    screen,
    tell,
)
from tools.cli.cluster.repair import COLUMNS
from tui.app import TopApp
from tui.background.workercommands import VERBS, outcome, question, rate_problem
from tui.background.workers import IDLE, WORKER_COLUMNS, Line, detail_lines, lines_of, summary, total
from tui.reading import workers as repair_of
from tui.widgets.dialog import Ask, Confirm


def worker(name: str, number: int, **changes: Any) -> dict[str, Any]:
    """A worker's entry on peer-`number`."""
    entry = {
        "worker": name,
        "node": {"id": f"{number:016x}", "name": f"peer-{number}"},
        "state": "idle",
        "queue": 0,
        "oldest_s": None,
        "done": 7,
        "rate": 0.0,
        "bytes": 2048,
        "left_s": None,
        "per_second": None,
        "last_error": "",
        "detail": {"passes": 1},
    }
    return entry | changes


BUSY = {"state": "busy", "queue": 1200, "oldest_s": 75.0, "rate": 12.0, "left_s": 100.0}
FAILING = {"state": "failing", "last_error": "no majority of the owners answered", "per_second": 5.0}


def workers(peers: int = 3, silent: tuple[int, ...] = (), kinds: int = 2) -> dict[str, Any]:
    """The answer of GET /v1/cluster/workers: hints wait on peer-2, and anti-entropy fails on peer-3, where it has a
    limit."""
    told = []
    for number in range(1, peers + 1):
        told.append(worker("hints", number, **(BUSY if number == 2 else {})))
        told.append(worker("anti-entropy", number, **(FAILING if number == 3 else {})))
        told += [worker(f"other-{kind}", number) for kind in range(kinds)]
    return with_states(
        [one for one in told if int(one["node"]["id"], 16) not in silent],
        [{"node": f"peer-{number}", "message": "it did not answer"} for number in silent],
    )


def sent(*reports: Any) -> Any:
    return repair_of(with_states(list(reports), []))


class Commands:
    """A client that records commands, and returns `answer` or raises `error`."""

    def __init__(self, answer: dict[str, Any] | None = None, error: AtollError | None = None) -> None:
        self.asked: list[tuple[Any, ...]] = []
        self._answer = answer or with_states([worker("hints", 1), worker("hints", 2)], [])
        self._error = error

    async def command_workers(
        self, verb: str, worker: str, *, node: str | None, per_second: float | None
    ) -> dict[str, Any]:
        self.asked.append((verb, worker, node, per_second))
        if self._error is not None:
            raise self._error
        return self._answer


def cells(line: Line) -> dict[str, str]:
    return {column.title: column.cell(line)[0] for column in WORKER_COLUMNS}


# --- the lines of workers


def test_the_line_of_a_worker_sums_all_peers_and_shows_the_worst_state() -> None:
    """Goal: a worker's line sums up queues and rates of all peers, with the longest times and the worst state."""
    lines = lines_of(repair_of(workers()), (), "", unicode=True)
    assert [line.worker for line in lines] == ["hints", "anti-entropy", ""]
    hints, entropy = cells(lines[0]), cells(lines[1])
    assert (hints["state"], hints["queue"], hints["oldest"]) == ("● 1 busy", "1,200", "75 s")
    assert (hints["rate"], hints["left"], hints["moved"], hints["limit"]) == (
        "12/s",
        "100 s",
        "6.0 KiB",
        "",
    )
    assert (entropy["state"], entropy["limit"]) == ("✗ 1 failing", "varies")
    assert entropy["last error"] == "peer-3: no majority of the owners answered"
    assert cells(lines[2])["state"] == "○ idle"


def test_busy_workers_come_first_with_their_description_and_idle_ones_have_no_rate() -> None:
    reports = [worker("scrub", 1, rate=444.0), worker("garbage", 1, queue=5), worker("transition", 1, **BUSY)]
    repair = sent(*reports)
    lines = lines_of(repair, {IDLE}, "", unicode=False)
    assert [(row["worker"], row["what it does"], row["rate"]) for row in map(cells, lines)] == [
        ("+ transition", "Moving data to new owners", "12/s"),
        ("+ garbage", "Deleting unused data", "-"),
        ("- 1 worker", "", ""),
        ("+ scrub", "Checking disks", "-"),
    ]
    assert "After a peer was added" in detail_lines(lines[0])[0][0]
    assert "at 12/s" in summary(repair)[-1][0]


def test_a_pass_shows_its_progress_and_time_left_here_and_in_repair_status() -> None:
    walking, waiting = worker("garbage", 1, part=0.379, left_s=10_800.0), worker("garbage", 2, queue=5)
    (line,) = lines_of(sent(walking, waiting), (), "", unicode=True)
    assert (cells(line)["done"], cells(line)["left"]) == ("37 %", "3 h")
    row = {column.title: column.text(walking) for column in COLUMNS}
    assert (row["STATE"], row["PROGRESS"], row["LEFT"]) == ("busy", "37 %", "3 h")


def test_an_unfolded_worker_has_a_line_for_each_peer_and_a_filter_keeps_matches() -> None:
    """Goal: an unfolded worker shows a line for each peer. A filter shows the matching lines."""
    repair = repair_of(workers(silent=(2,)))
    names = [cells(line)["worker"] for line in lines_of(repair, {"hints"}, "", unicode=False)]
    assert names == ["+ anti-entropy", "+ 3 workers", "- hints", "  peer-1", "  peer-3", "peer-2"]
    found = lines_of(repair, (), "peer-3 failing", unicode=False)
    assert [cells(line)["worker"] for line in found] == ["- anti-entropy", "  peer-3"]
    assert cells(lines_of(repair, (), "peer-2", unicode=True)[0])["state"] == "◌ no answer"


def test_a_sum_is_unknown_if_the_value_of_one_peer_is() -> None:
    """Goal (VIEW-1): if one peer's value is not known the sum is not known either. If one worker makes no progress there is
    no time left."""
    reports = repair_of({"workers": [worker("hints", 1, **BUSY), worker("hints", 2, queue=None, rate=None)]})[
        "workers"
    ]
    line = Line("hints", reports)
    assert (cells(line)["queue"], cells(line)["rate"]) == ("-", "-")
    assert total([]) is None
    stuck = sent(worker("hints", 1, **BUSY), worker("hints", 2, queue=5))["workers"]
    assert left_s(stuck) is None and left_s(reports[:1]) == 100.0
    idle = summary(sent(worker("hints", 1)))[-1][0]
    assert idle == " nothing to do"
    assert "time left not known" in summary(sent(worker("hints", 2, queue=5)))[-1][0]


@given(JSON, JSON)
def test_arbitrary_json_raises_no_error(told: Any, entry: Any) -> None:
    """Goal: no JSON that a peer sends makes the page fail."""
    for answer in (
        told,
        {"workers": told, "failed": entry},
        {"workers": [entry, {"worker": "x", "node": told}]},
    ):
        repair = repair_of(answer)
        for line in lines_of(repair, {"x"}, "", unicode=False):
            assert all(isinstance(words, str) for words in cells(line).values())
            detail_lines(line)
        summary(repair)
    for key in worker("hints", 1):
        for line in lines_of(
            repair_of({"workers": [worker("hints", 1) | {key: entry}]}), {IDLE}, "", unicode=True
        ):
            cells(line), detail_lines(line)


# --- words of commands


def test_a_confirmation_names_the_peers_and_the_effect_of_its_command() -> None:
    """Goal: the confirmation says which peers a command is for, also with a filter, and which ones may not get it."""
    repair = repair_of(workers(silent=(2,)))
    group = lines_of(repair, (), "peer-3 failing", unicode=True)[0]
    title, lines = question(VERBS["pause"], group, repair, None)
    assert title == "Pause anti-entropy on all 3 peers?"
    assert "also after a restart" in lines[0] and "may continue as before: peer-2" in lines[1]
    one = lines_of(repair, {"hints"}, "", unicode=True)[3]
    title, lines = question(VERBS["throttle"], one, repair, 1.0)
    assert title == "Throttle hints on peer-1?" and len(lines) == 1
    assert lines[0] == "It handles at most 1 item a second, also after a restart."
    assert "without a limit" in question(VERBS["throttle"], one, repair, 0.0)[1][0]


def test_the_result_of_a_command_names_the_peers_that_did_not_carry_it_out() -> None:
    """Goal: the result of a command names the peers that did not carry it out."""
    line = Line("hints", ())
    told = {
        "workers": [worker("hints", 1)],
        "failed": [{"node": "peer-2", "message": "it goes on as before"}],
    }
    words, level = outcome(VERBS["pause"], line, repair_of(told))
    assert (words, level) == ("hints paused on peer-1; NOT on 1: peer-2: it goes on as before", "error")
    assert outcome(VERBS["resume"], line, repair_of(workers())) == ("hints resumed on 3 peers", "good")
    assert outcome(VERBS["start"], line, repair_of({})) == ("hints: nothing was done", "warning")
    many = {"failed": [{"node": f"peer-{number}", "message": "silent"} for number in range(300)]}
    assert outcome(VERBS["pause"], line, repair_of(many))[0].endswith("peer-9: silent and 290 more")


@pytest.mark.parametrize("words", ["", "x", "-1", "nan", "inf", "1e10"])
def test_an_empty_negative_huge_or_non_numeric_throttle_rate_is_refused(words: str) -> None:
    assert rate_problem(words)


# --- the page


def told(**options: Any) -> list[Event]:
    """The events of a cluster that lacks copies, with these workers."""
    redundancy = {"whole": False, "message": "About 12 of 60 objects lack a copy; about 4 min left."}
    return [*healthy_events(cluster(redundancy=redundancy)), Event("repair", workers(**options))]


@pytest.mark.parametrize(("size", "unicode"), TERMINALS)
def test_every_usual_size_shows_the_workers_and_their_failures(size: tuple[int, int], unicode: bool) -> None:
    """Goal: at every usual size the page shows the workers and how many fail. Taller ones add redundancy and errors."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5")
        await tell(app, pilot)
        text = " ".join(screen(app).split())
        for words in (
            "work on 2 peers: 1 worker failing",
            "anti-entropy",
            "1 failing",
            "anti-entropy on 2 peers: 14 done",
        ):
            assert words in text, (words, screen(app))
        if size[1] > 14:
            assert (
                "About 12 of 60 objects lack a copy" in text
                and "These figures leave out peer-2, which did not answer." in text
            )
            assert "peer-3: last error: no majority" in text
        assert unicode or screen(app).isascii()
        assert max(len(line) for line in screen(app).splitlines()) <= size[0]

    play(told(silent=(2,)), story, size=size, unicode=unicode)


def test_enter_unfolds_a_worker_space_folds_it_and_c_copies_all_columns() -> None:
    """Goal: Enter unfolds a worker and Space folds it, with the selection kept. `c` copies all columns."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5", "enter", "down", "down")
        await tell(app, pilot)
        assert "  peer-3" in screen(app) and "hints on peer-2" in screen(app)
        await pilot.press("c")
        assert "  peer-2\t\t● busy\t1,200\t75 s\t12/s\t\t2.0 KiB\t-\t100 s\t" in app.clipboard
        await pilot.press("space")
        await tell(app, pilot)
        assert "  peer-3" not in screen(app) and "hints on 3 peers" in screen(app)

    play(told(), story)


@pytest.mark.parametrize(
    ("keys", "asked"),
    only(
        [
            (["P", "tab", "enter"], ("pause", "hints", None, None)),
            (["T", "backspace", "5", "enter", "tab", "enter"], ("throttle", "hints", None, 5.0)),
            (["P", "escape"], None),
        ],
        [
            (["R", "tab", "enter"], ("resume", "hints", None, None)),
            (["S", "tab", "enter"], ("start", "hints", None, None)),
            (["enter", "down", "P", "tab", "enter"], ("pause", "hints", f"{1:016x}", None)),
            (["P", "enter"], None),
            (["T", "escape"], None),
            (["T", "backspace", "enter", "5"], None),
            (["T", "enter", "enter"], None),
        ],
    ),
)
def test_a_command_is_sent_only_after_its_confirmation(
    keys: list[str], asked: tuple[Any, ...] | None
) -> None:
    """Goal: a command is sent only after its confirmation, and exactly as the dialog described it."""
    client = Commands()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5")
        for key in keys:
            await pilot.press(key)
            await pilot.pause()
        if asked is not None:
            await finished(app)
            await tell(app, pilot)
            assert f"hints {VERBS[asked[0]].past_tense} on 2 peers" in screen(app)

    play(told(), story, client=client)
    assert client.asked == ([asked] if asked else [])


def test_an_idle_worker_can_be_started_once_enter_has_listed_it() -> None:
    client = Commands()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5", "end", "S")
        await tell(app, pilot)
        assert "other-0" not in screen(app) and "no worker is selected" in screen(app)
        await pilot.press("enter", "down", "S")
        await pilot.pause()
        await pilot.press("tab", "enter")
        await finished(app)

    play(told(), story, client=client)
    assert client.asked == [("start", "other-0", None, None)]


def test_a_failed_command_shows_the_message_of_the_server() -> None:
    """Goal: if a command fails the server's message is shown, and the page goes on."""
    client = Commands(error=Unavailable("pause hints: no peer answered within 30 s"))

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5", "P")
        await pilot.pause()
        assert isinstance(app.screen, Confirm)
        await pilot.press("tab", "enter")
        await finished(app)
        await tell(app, pilot)
        assert "pause hints: no peer answered within 30 s" in screen(app)

    play(told(), story, client=client)


def test_readonly_hides_commands_and_a_recording_refuses_them() -> None:
    """Goal: with --readonly there are no keys or commands for changes. In a recording they say that there is no cluster to
    change."""

    async def readonly(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5", "P", "T")
        await tell(app, pilot)
        assert not isinstance(app.screen, Confirm | Ask) and "throttle" not in screen(app)
        assert not list(app.page.commands()) and "unfold" in screen(app)

    async def replay(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5", "P")
        await tell(app, pilot)
        assert "there is no cluster to change: this is a recording" in screen(app) and "throttle" in screen(
            app
        )
        assert next(iter(app.page.commands())).title == "Pause worker"

    play(told(), readonly, client=Commands(), readonly=True)
    play(told(), replay)


@pytest.mark.slow
def test_with_300_peers_a_filter_finds_the_last_peer_of_a_worker() -> None:
    """Goal: with 300 peers each worker is one line, and a filter finds a worker's last peer."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5", "enter")
        await tell(app, pilot)
        assert "work on 300 peers" in screen(app) and "peer-300" not in screen(app)
        await pilot.press("slash", *"peer-300 hints", "enter", "end")
        await tell(app, pilot)
        assert "  peer-300" in screen(app) and "hints on peer-300" in screen(app)

    play(told(peers=300, kinds=8), story)


def test_the_app_stays_usable_while_a_command_runs() -> None:
    """Goal: while a command is being carried out the app stays usable."""
    let_go = asyncio.Event()

    class Slow(Commands):
        async def command_workers(self, *args: Any, **options: Any) -> dict[str, Any]:
            await let_go.wait()
            return await super().command_workers(*args, **options)

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5", "P")
        await pilot.pause()
        await pilot.press("tab", "enter", "2")
        await tell(app, pilot)
        assert "pause hints on all 3 peers: requested" in screen(app) and "rack-3" in screen(app)
        let_go.set()
        await finished(app)
        await tell(app, pilot)
        assert "hints paused on 2 peers" in screen(app)

    play(told(), story, client=Slow())


def test_a_small_terminal_shows_and_selects_the_work_that_begins_after_a_death() -> None:
    """Goal: at 80x24 the busy workers are seen, also if all were idle when the page was opened."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5")
        await tell(app, pilot, Event("repair", with_states([worker("other-0", 1)], [])))
        await tell(app, pilot, *healing_events()[1:], Event("repair", workers(4, silent=(1,))))
        text = screen(app).partition("Workers")[2]
        assert "1 busy" in text and "1 failing" in text, screen(app)
        assert "Enter lists them" not in text

    play(healthy_events(), story)
