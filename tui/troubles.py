"""Reports unexpected errors. If a worker ends with one, it is written to the journal, so that the user sees why nothing
happens.

Errors that a peer answers with are handled where they occur. What arrives here is an invalid answer or a bug in this
program. Textual informs only the widget that began the worker, so each widget that begins workers has this base.
"""

from __future__ import annotations

from typing import cast

from textual.dom import DOMNode
from textual.worker import Worker, WorkerState

from tui.top import Top


class TellsTroubles(DOMNode):
    """Reports errors of the workers that a widget began. It must be the last base class, as Textual inherits styles from the
    first."""

    def on_worker_state_changed(self, event: Worker.StateChanged) -> None:
        """If the worker ended with an error, write that to the journal."""
        if event.state is WorkerState.ERROR:
            what = event.worker.name.strip("_") or "what was asked for"
            top = cast("Top", self.app)
            top.say(f"{what} failed unexpectedly; please report this: {event.worker.error!r}", "error")
