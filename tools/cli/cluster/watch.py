"""`atoll status --watch` as lines: first the state, then each change as it happens, until the user ends it."""

from __future__ import annotations

import asyncio
import os
import select
import sys
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import aclosing
from datetime import UTC, datetime

from peer.client.events.following import Event
from tools.cli.cluster.changes import Change, Changes, stamp
from tools.clikit.common_options import Settings
from tools.clikit.output import clean, json_text, write
from tools.clikit.session import connect_async

TYPES = ("cluster", "repair", "requests")
"""Events that every version sends. `requests` comes every second, so a silent peer is noticed."""
TICK_S = 1.0
_WHOLE = ("state", "workers")


def watch(settings: Settings, pace_s: float) -> None:
    """Follow the cluster that the options name until an error ends it. `pace_s`: the shortest interval between two
    lines about the same progress.

    Raises BrokenPipeError if the reader of stdout is gone. A refusal by the cluster, such as Denied, is raised too.
    """
    asyncio.run(_watch(settings, pace_s))


async def _watch(settings: Settings, pace_s: float) -> None:
    """Print the cluster's state and then its changes, in the chosen output format, until an error or an interruption."""
    async with connect_async(settings) as client:
        form = {"table": as_text, "name": as_verdict}.get(settings.output, as_json)
        await tell(client.events(TYPES), Changes(pace_s), form)


async def tell(
    events: AsyncIterator[Event], changes: Changes, form: Callable[[Change, datetime], Iterable[str]]
) -> None:
    """Apply each event to `changes`, and print the lines that `form` makes of each change, until the events end. Raises
    BrokenPipeError if the reader of stdout is gone."""
    loop = asyncio.get_running_loop()
    async with aclosing(events) as following:  # type: ignore[type-var]
        coming: asyncio.Future[Event] | None = None
        try:
            while True:
                coming = coming or asyncio.ensure_future(anext(following))
                await asyncio.wait((coming,), timeout=TICK_S)
                found = []
                if coming.done():
                    done, coming = coming, None
                    try:
                        found = changes.apply(done.result(), loop.time())
                    except StopAsyncIteration:
                        return
                found += changes.tick(loop.time())
                moment = datetime.now(UTC)
                for line in (line for change in found for line in form(change, moment)):
                    write(line)
                sys.stdout.flush()
                _check_reader()
        finally:
            if coming is not None:
                coming.cancel()
                await asyncio.gather(coming, return_exceptions=True)


def as_text(change: Change, moment: datetime) -> Iterable[str]:
    """The lines for people. A change is one line that begins with `moment`. The first state of the cluster is several
    lines below a heading with `moment`; that of the workers has no time."""
    if change.kind not in _WHOLE:
        return [f"{stamp(moment)} {clean(change.message)}"]
    head = [f"{stamp(moment)} the state of the cluster:"] if change.kind == "state" else []
    return head + [clean(line) for line in change.message.split("\n")]


def as_verdict(change: Change, moment: datetime) -> Iterable[str]:
    """The verdict alone, for the first state and whenever it or the number of tolerated failures changes. No line for
    other changes."""
    if change.kind == "state":
        return [str(change.data["cluster"].get("verdict"))]
    return [str(change.data["verdict"])] if change.kind == "verdict" else []


def as_json(change: Change, moment: datetime) -> Iterable[str]:
    """One JSON document per line: {"time", "kind", "message", ...}. For the whole state it has the JSON of the API instead
    of a message."""
    said = {} if change.kind in _WHOLE else {"message": change.message}
    about = {"time": stamp(moment), "kind": change.kind}
    return [json_text(about | said | dict(change.data))]


def _check_reader() -> None:
    """Raise BrokenPipeError if the reader of stdout is gone. Otherwise this would be noticed only at the next write, which
    may be much later."""
    if sys.platform != "linux":
        return
    try:
        output = sys.stdout.fileno()
    except (OSError, ValueError):
        return  # stdout is not a file
    poll = select.poll()
    poll.register(output, 0)
    if any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0)):
        raise BrokenPipeError(os.strerror(32))
