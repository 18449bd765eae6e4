"""Asks a peer where a key is stored, and repeats the request every few seconds while the answer is shown."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from textual.worker import Worker

from atoll.errors import AtollError, NotFound
from tui import reading
from tui.page import Page
from tui.partitions.found import next_of

if TYPE_CHECKING:
    from peer.base.reports import records

REFRESH_S = 3.0


class Lookup:
    """A lookup of a key or a bucket, with its latest answer (`result`) or error (`problem`)."""

    def __init__(self, page: Page, answered: Callable[..., None]) -> None:
        """`answered(first=...)` is called after each answer or failure. `first` is True if there was no result before."""
        self._page = page
        self._answered = answered
        self._after = 0
        self._asked_at = 0.0
        self._answered_at = 0.0
        self._worker: Worker[None] | None = None
        self.forget()

    def forget(self) -> None:
        if self._worker is not None:
            self._worker.cancel()
        self._worker = None
        self.asked, self.problem = "", ""
        self.result: records.Lookup | None = None
        self._after = 0

    @property
    def age_s(self) -> float:
        """Seconds since `result` was received; meaningless while that is None."""
        return max(0.0, self._page.top.clock() - self._answered_at)

    @property
    def has_further(self) -> bool:
        """Whether the object has more chunks than those shown, before or after them."""
        return self.result is not None and (next_of(self.result) is not None or self._after > 0)

    def ask(self, words: str) -> None:
        """Start a new lookup of `bucket/key`, or of a bucket."""
        self.forget()
        self.asked = words.removeprefix("/")
        self._ask()

    def further(self) -> None:
        """Request the next chunks, or the first ones again after the last."""
        if self.has_further and self.result is not None:
            self._after = next_of(self.result) or 0
            self._ask()

    def refresh_if_old(self) -> None:
        busy = self._worker is not None and not self._worker.is_finished
        if self.asked and not busy and self._page.top.clock() - self._asked_at >= REFRESH_S:
            self._ask()

    def _ask(self) -> None:
        """This cancels a request that is still running."""
        self._asked_at = self._page.top.clock()
        self._worker = self._page.run_worker(
            self._answer(), name="lookup", group="lookup", exclusive=True, exit_on_error=False
        )

    async def _answer(self) -> None:
        client = self._page.top.source.client()
        bucket, _, key = self.asked.partition("/")
        first = self.result is None
        if client is None:
            self.problem = "this is a recording, so keys cannot be looked up"
            self._answered(first=False)
            return
        try:
            answer = await client.lookup(bucket, key or None, chunks=True, after=self._after)
        except NotFound as error:
            self.result, self.problem = None, str(error)
        except AtollError as error:
            self.problem = str(error)  # the last answer stays on the screen, and its age grows
        else:
            self.result, self.problem, self._answered_at = reading.lookup(answer), "", self._page.top.clock()
        self._answered(first=first)
