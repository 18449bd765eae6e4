"""`atoll top`: shows the cluster live in a terminal."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from peer.base.system import HANG_UP
from tools.clikit import common_options
from tools.clikit.rules import overrides

if TYPE_CHECKING:
    from tui.source import Source

END_SIGNALS = (signal.SIGTERM, HANG_UP)
LEAVE_S = 5
LOOK_S = 1.0


@click.command()
@overrides("--replay", *common_options.CLUSTER)
@click.option("--ascii", "plain", is_flag=True, help="Draw without Unicode (also chosen by the locale).")
@click.option("--readonly", is_flag=True, help="Hide everything that changes the cluster.")
@click.option("--theme", type=click.Choice(["auto", "dark", "light"]), default="auto", show_default=True)
@click.option(
    "--replay",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Show a recording instead of a cluster.",
)
@common_options.connects
def top(plain: bool, readonly: bool, theme: str, replay: Path | None) -> None:
    """Show the cluster live: health, ring, peers, repair, log and objects.

    If the peer that it is connected to dies, it connects to another one, unless --endpoint is given. Keys: 1 to 7
    pages, : commands, ? help, q quit.
    """
    if not sys.stdout.isatty():
        raise click.UsageError(
            "top needs a terminal; without one, use `atoll status --watch --plain` or -o json"
        )
    asyncio.run(_run(_source(replay), readonly or replay is not None, theme, plain))


def _source(replay: Path | None) -> Source:
    """Where the terminal UI gets its events: from a recording, or from the cluster."""
    from tools.clikit import session
    from tui.source import Live, Recorded

    if replay is not None:
        return Recorded(replay)
    asked = common_options.current()
    profile = session.resolve(asked)
    keys = (profile.access_key or "", profile.secret_key or "")
    pinned = asked.endpoint is not None
    return Live(profile.endpoints, lambda: keys, token=profile.token, pinned=pinned, tls=profile.tls_context)


async def _run(source: Source, readonly: bool, theme: str, plain: bool) -> None:
    """Run the terminal UI until it quits, then close `source`. `plain`: draw without Unicode."""
    from tui.app import TopApp
    from tui.terminal import can_unicode, is_light

    app = TopApp(source, unicode=can_unicode() and not plain, readonly=readonly)
    light = is_light() if theme == "auto" else theme == "light"
    app.theme = "textual-light" if light else "textual-dark"
    with _ending(app.exit):
        try:
            await app.run_async()
        finally:
            await source.close()


@contextmanager
def _ending(end: Callable[[], object]) -> Iterator[None]:
    """Within the block, call `end` on SIGTERM, on SIGHUP or if the terminal is gone. `end` should quit like the key q.

    Otherwise, a process ended by a signal would leave the terminal in a mode where mouse movements type characters, and
    one that has lost its terminal would run on for ever. If the end takes longer than `LEAVE_S`, for example as the
    terminal accepts no output, SIGALRM ends the process.
    """
    loop = asyncio.get_running_loop()
    terminal = sys.__stdout__.fileno() if sys.__stdout__ is not None else 1

    def ended(*_: object) -> None:
        """Have the event loop call `end`, and set the alarm that ends the process after LEAVE_S."""
        if sys.platform != "win32":
            signal.alarm(LEAVE_S)
        loop.call_soon_threadsafe(end)

    async def look() -> None:
        """Check every LOOK_S whether stdout is still a terminal; call `ended` once it is not."""
        while os.isatty(terminal):  # noqa: ASYNC110 (an ignored SIGHUP gives no signal)
            await asyncio.sleep(LOOK_S)
        ended()

    before = {number: signal.signal(number, ended) for number in END_SIGNALS}
    looking = asyncio.create_task(look(), name="terminal")
    try:
        yield
    finally:
        looking.cancel()
        for number, handler in before.items():
            signal.signal(number, handler)
        if sys.platform != "win32":
            signal.alarm(0)
