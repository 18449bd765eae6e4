"""Writes a worker's unexpected error to the journal, so that the user sees why nothing happens.

Errors that a peer answers with are handled where they occur. What arrives here is an invalid answer or a bug in this
program. Textual informs only the widget that started the worker, so each widget that starts workers has this base.
"""

from typing import cast

from textual.dom import DOMNode
from textual.worker import Worker, WorkerState

from tui.top import Top


class ReportsWorkerErrors(DOMNode):
    """Must be the last base class, because Textual inherits styles from the first."""

    def on_worker_state_changed(self, event: Worker.StateChanged) -> None:
        if event.state is WorkerState.ERROR:
            task = event.worker.name.strip("_") or "what was asked for"
            top = cast("Top", self.app)
            top.say(f"{task} failed unexpectedly; please report this: {event.worker.error!r}", "error")
