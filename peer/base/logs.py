"""The format of a peer's log: text on a terminal, JSON elsewhere. Lines written for a client's request have its id.

A line of JSON is one object with `time` (UTC, RFC 3339), `level`, `logger` and `message`, and if they are known `peer`,
`peer_id`, `request_id` and `exception` (the traceback).
"""

import json
import logging
import queue
import sys
import threading
from datetime import UTC, datetime
from time import monotonic
from typing import TextIO

from peer.base.requestid import CURRENT


class LoggingPeer:
    """Name and id of the peer that logs, "" until they are known."""

    def __init__(self) -> None:
        """Begin without name and id, and with `debugs` off."""
        self.name = ""
        self.id = ""
        self.has_siblings = False
        """Whether other peers write to the same log. Then lines of text name the peer, too."""
        self.debugs = False
        """Whether the log shows level debug. Frequent callers check this first, which takes less time than a call."""


PEER = LoggingPeer()
"""The peer that runs in this process; there is one at a time."""


class TextLines(logging.Formatter):
    """One line of text for each entry, and more lines for a traceback."""

    def __init__(self) -> None:
        """Set the format of a line: local time, level, logger and message."""
        super().__init__("%(asctime)s %(levelname)s %(name)s %(message)s")

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - logging's name
        """Format the line, and append the id of the current request, if any."""
        if PEER.has_siblings and PEER.name:
            record.message = f"{PEER.name}: {record.message}"
        line = super().formatMessage(record)
        request_id = CURRENT.get()
        return f"{line} [request {request_id}]" if request_id else line


class JsonLines(logging.Formatter):
    """One JSON object a line, whatever the message holds."""

    def __init__(self, who: LoggingPeer) -> None:
        """`who` gives the peer's name and id. They are read anew for each line."""
        super().__init__()
        self._who = who

    def format(self, record: logging.LogRecord) -> str:
        """The record as one line of JSON, with the peer, the request id and the traceback where there are any."""
        at = datetime.fromtimestamp(record.created, UTC)
        line = {
            "time": at.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if self._who.name:
            line["peer"] = self._who.name
        if self._who.id:
            line["peer_id"] = self._who.id
        if request_id := CURRENT.get():
            line["request_id"] = request_id
        if record.exc_info:
            line["exception"] = self.formatException(record.exc_info)
        return json.dumps(line)


LINES_KEPT = 10_000
"""Lines that may wait to be written. Further lines are dropped and counted."""
LAST_LINES_S = 2.0
"""How long a process that ends waits until these lines are written."""


class ThreadHandler(logging.StreamHandler[TextIO]):
    """Writes the log in a thread of its own, so that a disk that does not answer cannot block the event loop."""

    def __init__(self, stream: TextIO) -> None:
        """Start the thread that writes to `stream`. It runs until the process ends."""
        super().__init__(stream)
        self._lines: queue.Queue[str | threading.Event] = queue.Queue(LINES_KEPT)
        self._dropped = 0
        threading.Thread(target=self._write, name="log", daemon=True).start()

    def emit(self, record: logging.LogRecord) -> None:
        """Queue a record for the thread, without blocking. If the queue is full, drop the record and count it."""
        try:
            self._lines.put_nowait(self.format(record) + self.terminator)
        except queue.Full:
            self._dropped += 1
        except Exception:  # noqa: BLE001 (as every handler does: a line that cannot be formatted must not end its caller)
            self.handleError(record)

    def flush(self) -> None:
        """Wait until all lines so far are written, for LAST_LINES_S at most. `logging.shutdown` calls this at the end of a
        process."""
        written = threading.Event()
        until_s = monotonic() + LAST_LINES_S
        try:
            self._lines.put(written, timeout=LAST_LINES_S)
            written.wait(max(0.0, until_s - monotonic()))
        except queue.Full:
            pass

    def _write(self) -> None:
        """Runs in the thread: writes lines as they come, and a warning if lines were dropped. A line that the stream
        refuses is lost. An event in the queue is set, which ends the wait of `flush`."""
        while True:
            line = self._lines.get()
            if isinstance(line, threading.Event):
                line.set()
                continue
            try:
                self.stream.write(line)
                self.stream.flush()
            except OSError, ValueError:
                continue  # the disk is full, or the reader of a pipe has gone; the next line may succeed
            if self._dropped:
                dropped, self._dropped = self._dropped, 0
                logging.getLogger(__name__).warning(
                    "%d lines are missing here: the log could not be written fast enough", dropped
                )


def set_up(level: str, form: str, stream: TextIO | None = None, who: LoggingPeer = PEER) -> None:
    """Set up the log of this process: to `stream`, or without one to standard error (`ThreadHandler`).

    `form` is "text", "json", or "auto" for text on a terminal and JSON elsewhere. `level` is a name in lower case, such
    as "info"; `who.debugs` is set from it. If the root logger has a handler already, its level and handlers stay.
    """
    target = stream if stream is not None else sys.stderr
    handler = logging.StreamHandler(target) if stream is not None else ThreadHandler(target)
    plain = form == "text" or (form == "auto" and target.isatty())
    handler.setFormatter(TextLines() if plain else JsonLines(who))
    logging.basicConfig(level=level.upper(), handlers=[handler])
    who.debugs = level == "debug"


def flush() -> None:
    """Wait until all lines so far are written, for LAST_LINES_S at most."""
    for handler in logging.getLogger().handlers:
        handler.flush()
