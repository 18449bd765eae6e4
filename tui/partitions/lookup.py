"""Asks a peer where a key is stored, and repeats the question every few seconds while the answer is shown. One request at a
time."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from textual.worker import Worker

from peer.errors import AtollError, Invalid, NotFound
from tui import reading
from tui.page import Page
from tui.partitions.found import next_of

if TYPE_CHECKING:
    from peer.client import AsyncClient
    from peer.reports import records

AGAIN_S = 3.0


class Lookup:
    """The question where a key or a bucket is stored, and the latest answer (`found`) or error (`problem`)."""

    def __init__(self, page: Page, answered: Callable[..., None]) -> None:
        """`page` runs the requests. `answered(first=...)` is called after each answer or failure. `first` is True if a
        request was sent while `found` was None."""
        self._page = page
        self._answered = answered
        self._at = 0
        self._asked_at = 0.0
        self._answered_at = 0.0
        self._worker: Worker[None] | None = None
        self.forget()

    def forget(self) -> None:
        """Drop the question and its answer, and cancel the request."""
        if self._worker is not None:
            self._worker.cancel()
        self._worker = None
        self.asked, self.problem = "", ""
        self.found: records.Lookup | None = None
        self._at = 0

    @property
    def age_s(self) -> float:
        """Seconds since `found` was received; meaningless while that is None."""
        return max(0.0, self._page.top.clock() - self._answered_at)

    @property
    def has_further(self) -> bool:
        """Whether the object has more chunks than those shown, before or after them."""
        return self.found is not None and (next_of(self.found) is not None or self._at > 0)

    def ask(self, words: str) -> None:
        """Drop the previous question and answer, and begin to ask where `words` is stored: `bucket/key`, or a
        bucket."""
        self.forget()
        self.asked = words.removeprefix("/")
        self._ask()

    def further(self) -> None:
        """Ask for the next chunks, and after the last ones for the first again. Does nothing unless `has_further`."""
        if self.has_further and self.found is not None:
            self._at = next_of(self.found) or 0
            self._ask()

    def refresh_if_old(self) -> None:
        """Repeat the question, if there is one, once `AGAIN_S` has passed since it was last sent and no request is
        under way."""
        busy = self._worker is not None and not self._worker.is_finished
        if self.asked and not busy and self._page.top.clock() - self._asked_at >= AGAIN_S:
            self._ask()

    def _ask(self) -> None:
        """Send the question. A request that is still running is cancelled."""
        self._asked_at = self._page.top.clock()
        self._worker = self._page.run_worker(
            self._answer(), name="lookup", group="lookup", exclusive=True, exit_on_error=False
        )

    async def _answer(self) -> None:
        """Make the request, set `found` or `problem`, and call `answered`. NotFound also clears `found`; any other
        AtollError leaves the last answer. Without a client nothing is sent, and `problem` is set."""
        client = self._page.top.source.client()
        bucket, _, key = self.asked.partition("/")
        first = self.found is None
        if client is None:
            self.problem = "this is a recording, so keys cannot be looked up"
            self._answered(first=False)
            return
        try:
            answer = await _asked(client, bucket, key or None, self._at)
        except NotFound as error:
            self.found, self.problem = None, str(error)
        except AtollError as error:
            self.problem = str(error)  # the last answer stays on the screen, and its age grows
        else:
            self.found, self.problem, self._answered_at = reading.lookup(answer), "", self._page.top.clock()
        self._answered(first=first)


async def _asked(client: AsyncClient, bucket: str, key: str | None, after: int) -> object:
    """Look up the owners and the chunks; `after` is 0 or the `next` of the previous answer. If the peer rejects the
    request as invalid, which older versions do, ask for the owners alone. Raises AtollError."""
    try:
        return await client.lookup(bucket, key, chunks=True, after=after)
    except NotFound:
        raise
    except Invalid:
        return await client.lookup(bucket, key)
