"""`atoll events`: prints the cluster's events as they happen, or records them for `atoll top --replay`."""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import aclosing, nullcontext, suppress
from pathlib import Path
from typing import IO, Any

import click

from atoll.client.events.following import Event
from tools.clikit.common_options import Seconds, connects, current, lists
from tools.clikit.output import clean, json_text
from tools.clikit.rules import output, overrides
from tools.clikit.session import connect_async

Line = Callable[[float, Event], str]


@click.command()
@overrides("--record", output("table"), output("name"))
@click.option(
    "--types", metavar="A,B", default="", help="Only these: cluster, ring, views, repair, requests, log, ..."
)
@click.option(
    "--record",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write a recording to FILE; `atoll top --replay FILE` shows it.",
)
@click.option("--for", "for_s", metavar="SECONDS", type=Seconds(min=0), help="Stop after this time.")
@lists
@connects
def events(types: str, record: Path | None, for_s: float | None) -> None:
    """Print what happens in the cluster, until Ctrl-C or the end of --for.

    If the peer that sends the events dies, another one takes over within two seconds, and an event `connected` says so.
    With --endpoint, only that peer is tried. If --types lacks `cluster`, only the peers in the profile are tried. With
    -o json or jsonl, and in recordings, each line is {"at": seconds since the start, "event": ..., "data": ...}.
    """
    forms: dict[str, Line] = {"table": as_text, "name": lambda at_s, event: clean(event.kind)}
    form = recorded if record is not None else forms.get(current().output, recorded)
    with nullcontext(sys.stdout) if record is None else record.open("w", encoding="utf-8") as out:
        asyncio.run(_follow([kind for kind in types.split(",") if kind], for_s, form, out))


async def _follow(types: list[str], for_s: float | None, line: Line, out: IO[str]) -> None:
    """An empty `types` selects all events. `connected` and `unreachable` are always included."""
    async with connect_async(current()) as client:
        with suppress(TimeoutError):
            async with asyncio.timeout(for_s):
                await write_events(client.events(types), line, out)


async def write_events(source: AsyncIterator[Event], line: Line, out: IO[str]) -> None:
    """Write a line for each event. `line` formats it, given the seconds since this call began."""
    now = asyncio.get_running_loop().time
    began_s = now()
    async with aclosing(source) as stream:  # type: ignore[type-var]
        async for event in stream:
            out.write(line(now() - began_s, event) + "\n")
            out.flush()


def recorded(at_s: float, event: Event) -> str:
    """An event as a line of JSON, for recordings and JSON output."""
    record = {"at": round(at_s, 3), "event": event.kind, "data": event.data}
    return json_text(record, separators=(",", ":"))


def as_text(at_s: float, event: Event) -> str:
    return clean(f"{at_s:8.1f}  {event.kind:<10}  {_summary(event.kind, event.data)}".rstrip())


def _summary(kind: str, data: Mapping[str, Any]) -> str:
    """The most important facts of an event; "" for kinds that this version does not know, and for malformed data."""
    formatters: dict[str, Callable[[], str]] = {
        "connected": lambda: (
            f"{data['url']}" + (f", as {data['before']} {data['why']}" if data["why"] else "")
        ),
        "unreachable": lambda: "; ".join(f"{url}: {why}" for url, why in data["failures"]),
        "hello": lambda: f"{data['peer']['name']}, version {data['peer']['version']}",
        "cluster": lambda: (
            f"{data['verdict']}, tolerates {data['tolerates']}: {data['redundancy']['message']}"
        ),
        "ring": lambda: (
            f"epoch {data['epoch']['generation']}.{data['epoch']['number']}, {data['epoch']['kind']}"
        ),
        "views": lambda: (
            f"{sum(bool(entry['believes']) for entry in data['views'])} peers consider another peer not alive"
        ),
        "repair": lambda: f"{sum(entry['state'] == 'busy' for entry in data['workers'])} workers are busy",
        "requests": lambda: f"{data['all']:g} a second, {data['errors']:g} errors, backlog {data['backlog']}",
        "membership": lambda: f"{data['name']} is {data['state']} {' '.join(data['flags'])}",
        "epoch": lambda: (
            f"{data['generation']}.{data['number']}, {data['kind']}: {', '.join(data['members'])}"
        ),
        "log": lambda: f"{data['time']} {data['node']['name']} {data['level']}: {data['message']}",
        "lost": lambda: f"{data['events']} events, as they were not read in time",
    }
    with suppress(KeyError, TypeError, ValueError):
        return formatters.get(kind, lambda: "")()
    return ""
