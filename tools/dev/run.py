"""Runs a dev cluster from the first check until its last peer has ended: the work of `atoll dev`."""

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from atoll.errors import AtollError
from tools.dev.cluster import DevCluster, Peer
from tools.dev.firstlink import FIRST_S, make_link
from tools.dev.layout import (
    DevError,
    Layout,
    Place,
    check_ports,
    credentials_file,
    dev_socket,
    give_up_lock,
    live_pid,
    load,
    peer_command,
    settle,
    take_lock,
)
from tools.dev.profile import Keys, dev_profile, for_founder, root_keys
from tools.dev.server import ask, serving
from tools.dev.settings import notices, peer_settings
from tools.dev.view import STARTING, MailView, PlainView, panel_lines

if TYPE_CHECKING:
    from atoll.client import SignInLink
    from tui.app import TopApp

START_DEADLINE_S = 60.0
FORMED_S = 30.0
"""A new cluster is shown when it is healthy, or this long after its peers are ready."""
LINK_AGAIN_S = 60.0
"""Pause before the next attempt if no link could be created."""
MAIL_SHOWN_S = 60.0
LEAVE_S = 10
END_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def run(
    data: Path, peers: int | None, port: int | None, replicas: int | None, tls: bool | None, *, plain: bool
) -> None:
    """Found or restart the cluster in `data`, run it until a signal comes or the user quits, and stop it. `plain`:
    print lines instead of the live view, as is also done without a terminal that can show it.

    Raises:
        DevError: ports are in use, a cluster is running there, or options contradict it: then nothing was started. Or
            `DevCluster.start` failed: then all peers have been stopped.
    """
    new = not data.exists()
    lock = take_lock(data)
    try:
        try:
            layout = settle(data, peers, port, replicas, tls)
            check_ports([place for place in layout.read_members() if live_pid(place) is None])
        except DevError:
            if new:
                give_up_lock(data)
            raise
        live = not plain and sys.stdout.isatty() and os.environ.get("TERM") != "dumb"
        asyncio.run(_live(layout) if live else _plain(layout))
    finally:
        os.close(lock)


async def _plain(layout: Layout) -> None:
    """Run the cluster and print a line for each change of a peer, until a signal comes. Then stop every peer."""
    view = PlainView(layout)
    keys = root_keys(layout)
    cluster = DevCluster(layout, view.changed, founder=for_founder(keys, layout), settings=peer_settings())
    ended = asyncio.Event()

    async def serve() -> None:
        """Start the peers, print how to reach them, and watch them until cancelled."""
        async with _started(cluster, keys, view.say):
            view.ready(cluster.peers, await _link(layout))
            await _watch(cluster, _follow_mails(layout, view, view.say))

    with signals(ended.set):
        await _until(ended, serve(), cluster)


async def _live(layout: Layout) -> None:
    """Run the cluster with the live view, until its user quits or a signal comes. Then stop every peer."""
    from tui.app import DevApp
    from tui.source import Live
    from tui.terminal import can_unicode

    ended = asyncio.Event()

    link: SignInLink | None = None
    forming = not layout.is_founded()
    ready, mail = False, ""

    def show_panel() -> None:
        """Redraw the panel with the dead peers, the addresses and the latest sign-in link."""
        app.show_panel(panel_lines(cluster.layout, cluster.peers, link, mail) if ready else STARTING)

    def show_mail(text: str) -> None:
        nonlocal mail
        mail = text
        show_panel()
        asyncio.get_running_loop().call_later(MAIL_SHOWN_S, hide_mail, text)

    def hide_mail(text: str) -> None:
        nonlocal mail
        if mail == text and app.is_running:
            mail = ""
            show_panel()

    def changed(peer: Peer) -> None:
        """Show a peer's new state in the journal and redraw the panel, unless the live view has ended."""
        if not app.is_running:
            return  # the screen is gone: the peers are being stopped
        app.say(*_notice(peer))
        show_panel()

    async def keep_link() -> None:
        """Keep a sign-in link on the screen: replace it when it expires, but not when it is used. After a failure, try
        again in LINK_AGAIN_S."""
        nonlocal link
        while True:
            link = await _link(layout)
            show_panel()
            left_s = 0.0 if link is None else (link.expires - datetime.now(UTC)).total_seconds()
            await asyncio.sleep(max(left_s, LINK_AGAIN_S))

    keys = root_keys(layout)
    cluster = DevCluster(layout, changed, founder=for_founder(keys, layout), settings=peer_settings())

    def credentials() -> tuple[str, str] | None:
        """The root keys; None while a new cluster forms, and until the founder has written them and, with TLS, the
        authority's certificate."""
        if forming or (layout.ca_file is not None and not layout.ca_file.exists()):
            return None
        return layout.operator() if credentials_file(layout.read_members()).exists() else None

    source = Live([place.api_url for place in layout.read_members()], credentials, tls=layout.trust)
    app = DevApp(source, title="atoll dev", unicode=can_unicode(), panel=STARTING)

    async def serve() -> None:
        """Start the peers. Then watch them and renew the link until cancelled."""
        nonlocal forming, ready
        mails = MailView(show_mail)
        async with _started(cluster, keys, app.say):
            forming, ready = False, True
            show_panel()
            await _watch(cluster, keep_link(), _follow_mails(layout, mails, app.say))

    with signals(ended.set):
        screen = asyncio.create_task(_show(app, ended), name="screen")
        await app.shown.wait()
        try:
            await _until(ended, serve(), cluster, lambda: _leave(app, screen))
        finally:
            await _leave(app, screen)
            await source.close()


@asynccontextmanager
async def _started(cluster: DevCluster, keys: Keys | None, say: Callable[[str], None]) -> AsyncIterator[None]:
    """Keep the profile and the socket during the block. Before it, start the peers and wait until a new cluster has
    formed. Raises as `DevCluster.start`."""
    new = not cluster.layout.is_founded()
    with dev_profile(cluster.layout, keys, say) as confirm:
        async with serving(cluster):
            for notice in notices():
                say(notice)
            await cluster.start(START_DEADLINE_S)
            confirm()
            if new:
                await cluster.formed(FORMED_S)
            cluster.layout.first_run_file.unlink(missing_ok=True)
            yield


async def _watch(cluster: DevCluster, *beside: Coroutine[None, None, None]) -> None:
    """Watch the peers, and run `beside`, until cancelled."""
    tasks = [asyncio.create_task(work, name="beside the watch") for work in beside]
    try:
        await cluster.watch()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def _follow_mails(layout: Layout, view: MailView, say: Callable[[str], None]) -> None:
    """Show each mail that a peer writes to its journal instead of sending it, until cancelled."""
    from atoll.client import AsyncClient

    try:
        access, secret = layout.operator()
        urls = [place.api_url for place in layout.read_members()]
        async with (
            AsyncClient(urls, access_key=access, secret_key=secret, tls=layout.trust()) as client,
            aclosing(client.events(["log"])) as events,  # type: ignore[type-var]
        ):
            async for event in events:
                if event.kind == "log" and event.data["code"] == "mail":
                    view.mail(event.data)
    except (AtollError, DevError) as error:
        say(f"mails are only in the peers' logs: {error}")


async def _link(layout: Layout) -> SignInLink | None:
    """Create a one-time link that signs the operator in. None if that fails; the password works as well."""
    with suppress(DevError):
        return await asyncio.to_thread(make_link, layout, FIRST_S)
    return None


async def _show(app: TopApp, ended: asyncio.Event) -> None:
    """Run the live view until it exits. Then, even after an error, set `ended`, which stops the cluster, and
    `app.shown`, so that the caller does not wait for a view that never appeared."""
    try:
        with _deadline_after_hangup():
            await app.run_async()
    finally:
        app.shown.set()
        ended.set()


@contextmanager
def _deadline_after_hangup() -> Iterator[None]:
    """Treat SIGHUP as SIGTERM, and have SIGALRM end the process unless the block ends within LEAVE_S of it. Output to a
    closed terminal can block the event loop for ever. The peers end with the process. Later hangups are ignored."""

    def hung_up(*_: object) -> None:
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        signal.alarm(LEAVE_S)
        signal.raise_signal(signal.SIGTERM)

    asyncio.get_running_loop().remove_signal_handler(signal.SIGHUP)
    signal.signal(signal.SIGHUP, hung_up)
    try:
        yield
    finally:
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        signal.alarm(0)


async def _leave(app: TopApp, screen: asyncio.Task[None]) -> None:
    """Close the live view and wait for its task `screen`, so that lines can be written to the terminal. Idempotent."""
    if not screen.done():
        app.exit()
    await asyncio.wait([screen])


def _notice(peer: Peer) -> tuple[str, str]:
    """A change of a peer as a message and its level in the journal."""
    return peer.news, "error" if peer.failed else "good" if peer.state == "ready" else "info"


async def _until(
    ended: asyncio.Event,
    serving: Awaitable[None],
    cluster: DevCluster,
    before_stop: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Run `serving` until it ends or `ended` is set. Then, in any case, await `before_stop()` and stop every peer. An
    error of `serving` is raised after that.

    `ended` is cleared before the peers are stopped: if a second signal sets it again, they are killed at once.
    """
    try:
        await unless(ended, serving)
    finally:
        if before_stop is not None:
            await before_stop()
        with suppress(OSError):  # the terminal is closed
            click.echo("stopping every peer; the data stays in " + str(cluster.layout.data), err=True)
        ended.clear()
        await unless(ended, cluster.stop())  # if cancelled, it kills what is left


async def unless(ended: asyncio.Event, work: Awaitable[None]) -> bool:
    """Run `work`, but cancel it if `ended` is set first. Returns whether it got to its end."""
    task, end = asyncio.ensure_future(work), asyncio.ensure_future(ended.wait())
    try:
        await asyncio.wait([task, end], return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            task.result()
        return task.done()
    finally:
        task.cancel()
        end.cancel()
        await asyncio.gather(task, end, return_exceptions=True)


@contextmanager
def signals(end: Callable[[], None]) -> Iterator[None]:
    """Within the `with` block, call `end` on SIGINT, SIGTERM and SIGHUP. Needs a running event loop."""
    loop = asyncio.get_running_loop()
    for number in END_SIGNALS:
        loop.add_signal_handler(number, end)
    try:
        yield
    finally:
        for number in END_SIGNALS:
            loop.remove_signal_handler(number)


def start_one(layout: Layout, place: Place) -> int:
    """Start one peer for an `atoll dev` that runs in another process, and return its pid. Raises DevError.

    That process starts it, because it has the peers' settings and remembers `cut` and `fill`. One of an early version has no
    socket; then the peer is started here as a daemon, and found by its pid file.
    """
    if dev_socket(layout.data) is not None:
        ask(layout, "start", place.name)
    else:
        asyncio.run(DevCluster(layout, command=peer_command, daemons=True).launch(Peer(place)))
    return _pid_of(place)


def add_one(layout: Layout) -> tuple[Place, int]:
    """As `start_one`, for one more peer, which joins the ring by itself. Returns its place and pid. If it does not start,
    the layout is unchanged."""
    if dev_socket(layout.data) is not None:
        name = ask(layout, "add").partition(" ")[0]
        place = (load(layout.data) or layout).place(name)
    else:
        place = asyncio.run(DevCluster(layout, command=peer_command, daemons=True).add()).place
    return place, _pid_of(place)


def _pid_of(place: Place) -> int:
    if (pid := live_pid(place)) is None:
        raise DevError(f"{place.name} ended right after its start: see {place.log}")
    return pid
