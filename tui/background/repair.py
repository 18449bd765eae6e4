"""Page 5: the mechanisms of self-healing, the background workers of every peer, and the actions on them."""

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from rich.text import Text
from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.containers import Vertical
from textual.geometry import Size
from textual.widget import Widget
from textual.widgets import Static

from atoll.errors import AtollError
from tui import reading
from tui.background.mechanisms import mechanism_lines
from tui.background.workercommands import VERBS, Verb, outcome, question, rate_problem, where
from tui.background.workers import IDLE, WORKER_COLUMNS, Line, detail_lines, lines_of, silent_words, summary
from tui.clean import one_line
from tui.page import Page
from tui.state import State
from tui.widgets.dialog import Ask, Confirm
from tui.widgets.newest import Newest
from tui.widgets.rows import Rows, lines_text

if TYPE_CHECKING:
    from peer.base.reports.records import Workers

ROOMY_ROWS = 36
"""In a terminal of this height, the page also lists the idle workers and the latest repairs."""
PURPOSE_ROWS = 30
"""In a lower terminal, the workers need the rows that would explain the mechanisms."""
MEANING = (
    'A line is a worker on all peers; Enter shows it peer by peer. "oldest" is how long the first item in the queue has'
    ' waited, "limit" the rate that was set, "left" the time until the queue is empty at this rate. A command applies to'
    " the selected line: the worker on all peers, or on one."
)


class Repair(Page):
    """Self-healing, the table of workers below its summary, the details of the selected row, and the latest repairs."""

    TITLE: ClassVar[str] = "Repair"
    MEANING: ClassVar[str] = MEANING
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("space", "unfold", "unfold", key_display="space"),
        *(Binding(verb.key, f"command('{verb.verb}')", verb.label) for verb in VERBS.values()),
    ]

    def __init__(self, id: str | None = None) -> None:
        super().__init__(id=id)
        self._repair: Workers = {"workers": [], "failed": [], "kinds": []}
        self._unfolded: set[str] = set()
        self._drawn: object = None

    def compose(self) -> ComposeResult:
        yield _panel(Static(id="mechanisms"), "Self-healing")
        with _panel(Vertical(id="all-workers"), "Workers"):
            yield Static(id="repair-sum")
            yield Rows(WORKER_COLUMNS, key=lambda line: line.key, empty="no worker is known", id="workers")
        yield _panel(Static(id="worker"), "Details")
        yield _panel(Newest(id="repairs"), "Latest repairs")

    def show(self, state: State) -> None:
        is_roomy = self.app.size.height >= ROOMY_ROWS
        if is_roomy and not self.has_class("-box"):
            self._unfolded.add(IDLE)
        self.set_class(is_roomy, "-box")
        self.set_class(not is_roomy, "-rule")
        mechanism_rows = 8 if self.app.size.height >= PURPOSE_ROWS else 4
        room = Size(self.app.size.width - (4 if is_roomy else 2), mechanism_rows)
        mechanisms = mechanism_lines(state, room, unicode=self.unicode)
        self.query_one("#mechanisms", Static).update(
            Text("\n", style="dim" if state.stale else "").join(mechanisms)
        )
        self._show_workers(state)
        self.query_one(Newest).show_entries([entry for entry in state.journal if entry.kind == "repair"], {})

    def _show_workers(self, state: State) -> None:
        redundancy = state.cluster.record["redundancy"] if state.cluster is not None else None
        drawn = (state.changed.get("repair"), redundancy, self.filter, frozenset(self._unfolded), state.stale)
        if drawn == self._drawn:
            return
        self._drawn = drawn
        self._repair = state.repair or self._repair
        text = Text.assemble(*summary(self._repair))
        if redundancy is not None and redundancy["message"]:
            text.append(
                f"\n{one_line(redundancy['message'])}", style="green" if redundancy.get("whole") else "yellow"
            )
        if silent := silent_words(self._repair):
            text.append(f"\n{silent}", style="yellow")
        self.query_one("#repair-sum", Static).update(text)
        lines = lines_of(self._repair, self._unfolded, self.filter, unicode=self.unicode)
        table = self.query_one(Rows)
        was_all_idle = self.line is not None and self.line.idle and self.line is table.rows[0]
        table.show(lines, dim=state.stale)
        if was_all_idle:  # select the work that has begun, instead of following the idle workers down
            table.action_end(-1)
        self._show_detail()

    @property
    def line(self) -> Line | None:
        current = self.query_one(Rows).current
        return current if isinstance(current, Line) else None

    def _show_detail(self) -> None:
        self.query_one("#worker", Static).update(lines_text(detail_lines(self.line)), layout=False)

    def on_rows_moved(self) -> None:
        self._show_detail()

    def on_rows_chosen(self) -> None:
        self.action_unfold()

    def action_unfold(self) -> None:
        """An unfolded worker has a row for each peer. A filter keeps all workers unfolded until it is cleared."""
        line = self.line
        if line is None or not (line.worker or line.idle):
            return
        self._unfolded ^= {line.worker or IDLE}
        if line.peer is not None:  # its row is gone: put the cursor on the worker's
            self.query_one(Rows).choose(f"{line.worker}/")
        self.top.redraw_page()

    # --- commands

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        return not (action == "command" and self.top.readonly)

    def commands(self) -> Iterable[SystemCommand]:
        if self.top.readonly:
            return
        for verb in VERBS.values():
            help_text = f"the worker under the cursor ({verb.key})"
            yield SystemCommand(verb.label.capitalize(), help_text, partial(self.action_command, verb.verb))

    def action_command(self, verb: str) -> None:
        line = self.line
        if line is None or not line.worker:
            self.top.say("no worker is selected", "warning")
        elif self.top.source.client() is None:
            self.top.say("there is no cluster to change: this is a recording", "warning")
        else:
            self.run_worker(
                self._command(VERBS[verb], line), name=f"{verb} {line.worker}", exit_on_error=False
            )

    async def _command(self, verb: Verb, line: Line) -> None:
        per_second = None
        if verb.verb == "throttle":
            per_second = await self._ask_rate(line)
            if per_second is None:
                return
        title, lines = question(verb, line, self._repair, per_second)
        if not await self.app.push_screen_wait(Confirm(title, lines, yes=verb.verb.capitalize())):
            return
        client = self.top.source.client()
        assert client is not None
        self.top.say(f"{verb.verb} {line.worker} {where(line, self._repair)}: requested")
        try:
            answer = await client.command_workers(
                verb.verb, line.worker, node=line.peer_id, per_second=per_second
            )
        except AtollError as error:
            self.top.say(f"{verb.verb} {line.worker}: {error}", "error")
        else:
            self.top.say(*outcome(verb, line, reading.workers(answer)))

    async def _ask_rate(self, line: Line) -> float | None:
        """Ask the user for the limit in items a second (0: no limit); None if the user cancels."""
        limits = {report["per_second"] or 0.0 for report in line.reports}
        ask = Ask(
            f"Throttle {line.worker} {where(line, self._repair)}",
            ["Most items a second; 0: no limit."],
            f"{limits.pop():g}" if len(limits) == 1 else "",
            check=rate_problem,
            yes="Next",
        )
        answer = await self.app.push_screen_wait(ask)
        return None if answer is None else float(answer)

    def copied(self) -> str:
        return self.query_one(Rows).plain()


def _panel(widget: Widget, title: str) -> Widget:
    widget.border_title = title
    return widget.add_class("tile")
