"""`atoll status --watch` as lines: first the state, then each change as it happens, until the user ends it."""

import asyncio
import os
import select
import sys
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import aclosing
from datetime import UTC, datetime

from atoll.client.events.following import Event
from tools.cli.cluster.changes import Change, Changes, stamp
from tools.clikit.common_options import Settings
from tools.clikit.output import clean, json_text, write
from tools.clikit.session import connect_async

TYPES = ("cluster", "repair", "requests")
"""Events that every version sends. `requests` comes every second, so a silent peer is noticed."""
TICK_S = 1.0
_FULL_STATE_KINDS = ("state", "workers")


def watch(settings: Settings, pace_s: float) -> None:
    """Print the cluster's changes until an error. `pace_s` is the shortest interval between two lines of progress."""
    asyncio.run(_watch(settings, pace_s))


async def _watch(settings: Settings, pace_s: float) -> None:
    async with connect_async(settings) as client:
        form = {"table": as_text, "name": as_verdict}.get(settings.output, as_json)
        await tell(client.events(TYPES), Changes(pace_s), form)


async def tell(
    events: AsyncIterator[Event], changes: Changes, form: Callable[[Change, datetime], Iterable[str]]
) -> None:
    """Apply each event to `changes` and print the result. Raises BrokenPipeError if the reader of stdout is gone."""
    loop = asyncio.get_running_loop()
    async with aclosing(events) as stream:  # type: ignore[type-var]
        next_event: asyncio.Future[Event] | None = None
        try:
            while True:
                next_event = next_event or asyncio.ensure_future(anext(stream))
                await asyncio.wait((next_event,), timeout=TICK_S)
                due = []
                if next_event.done():
                    done, next_event = next_event, None
                    try:
                        due = changes.apply(done.result(), loop.time())
                    except StopAsyncIteration:
                        return
                due += changes.tick(loop.time())
                moment = datetime.now(UTC)
                for line in (line for change in due for line in form(change, moment)):
                    write(line)
                sys.stdout.flush()
                _check_reader()
        finally:
            if next_event is not None:
                next_event.cancel()
                await asyncio.gather(next_event, return_exceptions=True)


def as_text(change: Change, moment: datetime) -> Iterable[str]:
    """Format a change as one line that begins with its time, and the first state as several lines."""
    if change.kind not in _FULL_STATE_KINDS:
        return [f"{stamp(moment)} {clean(change.message)}"]
    head = [f"{stamp(moment)} the state of the cluster:"] if change.kind == "state" else []
    return head + [clean(line) for line in change.message.split("\n")]


def as_verdict(change: Change, moment: datetime) -> Iterable[str]:
    """Only the verdict, at the start and whenever it or the number of tolerated failures changes."""
    if change.kind == "state":
        return [str(change.data["cluster"].get("verdict"))]
    return [str(change.data["verdict"])] if change.kind == "verdict" else []


def as_json(change: Change, moment: datetime) -> Iterable[str]:
    """One JSON document per line. A full state has the JSON of the API instead of a message."""
    message = {} if change.kind in _FULL_STATE_KINDS else {"message": change.message}
    header = {"time": stamp(moment), "kind": change.kind}
    return [json_text(header | message | dict(change.data))]


def _check_reader() -> None:
    """Raise BrokenPipeError if the reader of stdout is gone. The next write, which would notice, may be far off."""
    if sys.platform != "linux":
        return
    try:
        output = sys.stdout.fileno()
    except OSError, ValueError:
        return  # stdout is not a file
    poll = select.poll()
    poll.register(output, 0)
    if any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0)):
        raise BrokenPipeError(os.strerror(32))
