"""`atoll top`: shows the cluster live in a terminal."""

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
EXIT_TIMEOUT_S = 5
TERMINAL_POLL_S = 1.0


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
    from tools.clikit import session
    from tui.source import Live, Recorded

    if replay is not None:
        return Recorded(replay)
    settings = common_options.current()
    profile = session.resolve(settings)
    keys = (profile.access_key or "", profile.secret_key or "")
    pinned = settings.endpoint is not None
    return Live(profile.endpoints, lambda: keys, token=profile.token, pinned=pinned, tls=profile.tls_context)


async def _run(source: Source, readonly: bool, theme: str, ascii_only: bool) -> None:
    from tui.app import TopApp
    from tui.terminal import can_unicode, is_light

    app = TopApp(source, unicode=can_unicode() and not ascii_only, readonly=readonly)
    light = is_light() if theme == "auto" else theme == "light"
    app.theme = "textual-light" if light else "textual-dark"
    with _quit_on_hangup(app.exit):
        try:
            await app.run_async()
        finally:
            await source.close()


@contextmanager
def _quit_on_hangup(quit_app: Callable[[], object]) -> Iterator[None]:
    """Within the block, call `quit_app` on SIGTERM, on SIGHUP, or if the terminal is gone.

    Otherwise a signal would leave the terminal in a mode where mouse movements type characters, and a process that has
    lost its terminal would run forever. If quitting hangs, as when the terminal accepts no output, SIGALRM ends it.
    """
    loop = asyncio.get_running_loop()
    terminal = sys.__stdout__.fileno() if sys.__stdout__ is not None else 1

    def request_quit(*_: object) -> None:
        if sys.platform != "win32":
            signal.alarm(EXIT_TIMEOUT_S)
        loop.call_soon_threadsafe(quit_app)

    async def watch_terminal() -> None:
        while os.isatty(terminal):  # noqa: ASYNC110 (an ignored SIGHUP gives no signal)
            await asyncio.sleep(TERMINAL_POLL_S)
        request_quit()

    old_handlers = {number: signal.signal(number, request_quit) for number in END_SIGNALS}
    watcher = asyncio.create_task(watch_terminal(), name="terminal")
    try:
        yield
    finally:
        watcher.cancel()
        for number, handler in old_handlers.items():
            signal.signal(number, handler)
        if sys.platform != "win32":
            signal.alarm(0)
