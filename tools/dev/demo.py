"""`atoll demo`: a guided tour of a cluster that is founded for it and removed afterwards.

Each step is checked: the tour ends with an error if the cluster does not do what the text says.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
import tempfile
import textwrap
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

from peer.base.words import seconds_text
from peer.client import AsyncClient, AtollError, ClusterInfo, NotFound
from tools.clikit.exits import sentence
from tools.clikit.output import size_text, write
from tools.dev.cluster import DevCluster, Peer
from tools.dev.layout import DevError, Layout, check_ports, free_port
from tools.dev.run import signals, unless

PEERS = 3
FILE_BYTES = 8 << 20
READING_S = 2.0
"""Pause for reading each step, on a terminal."""
START_S, CHANGE_S = 120.0, 120.0
"""How long the peers may take to start, and how long to notice a death or to heal."""
LOOK_S = 0.2


@click.command()
@click.option("--fast", is_flag=True, help="Without pauses for reading.")
@click.option("-q", "--quiet", is_flag=True, help="Print nothing unless something fails, and make no pauses.")
@click.option("--port", type=click.IntRange(1, 65513), help="First port of the three peers.  [free ones]")
def demo(fast: bool, quiet: bool, port: int | None) -> None:
    """Watch a tour of less than a minute. It starts a cluster, stores files as two users, kills a peer, reads
    everything back, and shows the cluster heal.

    The cluster lives in a temporary folder of this machine. The end of the tour or Ctrl-C removes it.
    """
    pause_s = 0.0 if fast or quiet or not sys.stdout.isatty() else READING_S
    folder = Path(tempfile.mkdtemp(prefix="atoll-demo-"))
    try:
        whole = asyncio.run(_run(_layout(folder, port), Guide(quiet, pause_s)))
    except AtollError as error:
        raise click.ClickException(f"the tour ended early: {sentence(error)}") from None
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    if not whole:
        raise click.Abort


def _layout(folder: Path, port: int | None) -> Layout:
    """A layout in `folder` with free ports. Raises DevError if there are none."""
    layout = Layout(folder, PEERS, port or free_port(PEERS), 3)
    check_ports(layout.places)
    return layout


async def _run(layout: Layout, guide: Guide) -> bool:
    """Give the tour and end every peer. Returns False if a signal interrupted it. Raises DevError or AtollError if the
    tour fails."""
    ended = asyncio.Event()
    with signals(ended.set):
        cluster = DevCluster(layout)
        try:
            return await unless(ended, _Tour(cluster, guide).run())
        finally:
            await cluster.kill_all()


class Guide:
    """Prints the texts of the tour."""

    def __init__(self, quiet: bool, pause_s: float) -> None:
        """`quiet`: print nothing. `pause_s`: the pause after the text of each step."""
        self._quiet = quiet
        self._pause_s = pause_s
        self._step = 0

    async def explain(self, text: str) -> None:
        """Unless quiet, print the next step with its number. Then pause for `pause_s`."""
        self._step += 1
        self._write(f"{self._step}. ", text)
        await asyncio.sleep(self._pause_s)

    def show(self, text: str) -> None:
        """Unless quiet, print a result."""
        self._write("   > ", text)

    def _write(self, start: str, text: str) -> None:
        """Unless quiet, print text, wrapped to the terminal and to at most 100 columns. `start` stands before its first
        line."""
        if not self._quiet:
            width = min(shutil.get_terminal_size().columns, 100)
            write(textwrap.fill(text, width, initial_indent=start, subsequent_indent=" " * len(start)))
            sys.stdout.flush()


class _Tour:
    """The steps of the tour. They run on `cluster`, which the tour starts but does not stop, and `guide` prints them."""

    def __init__(self, cluster: DevCluster, guide: Guide) -> None:
        self._cluster = cluster
        self._guide = guide
        self._urls = [peer.place.api_url for peer in cluster.peers]

    async def run(self) -> None:
        """Run all steps. Raises DevError if the cluster does not do what the text says, AtollError if a request fails."""
        guide, peers = self._guide, self._cluster.peers
        await guide.explain(
            "Three peers found a cluster on this machine. They are equal: none of them is a leader."
        )
        began_s = time.monotonic()
        await self._cluster.start(START_S)
        guide.show(f"ready after {seconds_text(time.monotonic() - began_s)}, in {self._cluster.layout.data}")
        root = self._cluster.layout.credentials()
        async with self._client(root) as operator:
            await guide.explain(
                "Two people get accounts, through different peers. Every peer knows every account."
            )
            keys = [await self._account(name, root, at) for at, name in enumerate(("ann", "bob"))]
            guide.show("ann and bob have access keys")
            async with self._client(keys[0]) as ann, self._client(keys[1]) as bob:
                await self._privacy(ann, bob)
                await self._failure(operator, ann, bob, peers[1])
        await guide.explain("The tour is over. The peers stop, and their folder is removed.")
        guide.show("`atoll dev` runs such a cluster and keeps its data")

    async def _privacy(self, ann: AsyncClient, bob: AsyncClient) -> None:
        """Have both users store a file, whose bytes are kept for `_failure`. Raises DevError if a user sees another
        bucket than their own, or if bob can see ann's file."""
        guide = self._guide
        await guide.explain("Each stores a file. Every byte is kept three times, on three peers.")
        self._file = os.urandom(FILE_BYTES)
        for name, client in (("ann", ann), ("bob", bob)):
            await client.create_bucket(f"{name}-files")
            began_s = time.monotonic()
            stored = await client.put(f"{name}-files", "holiday.mp4", self._file)
            took = seconds_text(time.monotonic() - began_s)
            guide.show(f"{name} stored {stored.bucket}/{stored.key}, {size_text(stored.size)}, in {took}")
        await guide.explain("Neither of them sees the other's data.")
        for name, client in (("ann", ann), ("bob", bob)):
            seen = [bucket.name for bucket in await client.buckets()]
            _expect(seen == [f"{name}-files"], f"{name} sees the buckets {seen}")
            guide.show(f"{name} sees one bucket: {seen[0]}")
        try:
            await bob.stat("ann-files", "holiday.mp4")
        except NotFound:
            guide.show("bob asks for ann's file, and the answer is that there is none")
        else:
            raise DevError("bob can see ann's file")

    async def _failure(self, operator: AsyncClient, ann: AsyncClient, bob: AsyncClient, victim: Peer) -> None:
        """Kill a peer, read and write without it, start it again, and wait until all copies are restored. Raises
        DevError if the file has changed, or if a wait runs out."""
        guide, name = self._guide, victim.place.name
        await guide.explain(f"{name} is killed, as by a power cut. The other peers are not told.")
        await self._cluster.kill(victim)
        began_s = time.monotonic()
        _expect(
            await (await ann.get("ann-files", "holiday.mp4")).read() == self._file, "ann's file has changed"
        )
        guide.show(
            f"ann reads her file in {seconds_text(time.monotonic() - began_s)}: the other peers have it, too"
        )
        await bob.put("bob-files", "new.txt", b"written while a peer was dead")
        guide.show("bob stores another file: two of three copies are a majority")
        await until(
            partial(_fulfils, operator, lambda info: _state(info, name) != "alive"),
            f"{name} still seems to be alive",
        )
        guide.show(f"the others have noticed that {name} is gone")
        await guide.explain(f"{name} starts again, and fetches automatically what it has missed.")
        began_s = time.monotonic()
        await self._cluster.revive(victim, START_S)
        await until(partial(_fulfils, operator, _is_whole), "the cluster has not healed")
        guide.show(
            f"every object has its three copies again, after {seconds_text(time.monotonic() - began_s)}"
        )

    def _client(self, keys: Sequence[str]) -> AsyncClient:
        """A client with `keys` (access key, secret) that uses any of the peers."""
        return AsyncClient(self._urls, access_key=keys[0], secret_key=keys[1])

    async def _account(self, name: str, root: Sequence[str], peer: int) -> tuple[str, str]:
        """Create a user with the `root` keys, through the peer with the index `peer`. Returns a new access key of the
        user and its secret."""
        async with AsyncClient(
            self._urls[peer], access_key=root[0], secret_key=root[1], pin=True
        ) as operator:
            await operator.create_user(name)
            key = await operator.create_access_key(user=name, label="demo")
        return key.access_key, key.secret_key or ""


async def until(holds: Callable[[], Awaitable[bool]], problem: str) -> None:
    """Wait for a condition. Raises DevError with `problem` after CHANGE_S."""
    try:
        async with asyncio.timeout(CHANGE_S):
            while not await holds():  # noqa: ASYNC110  # it happens in other processes
                await asyncio.sleep(LOOK_S)
    except TimeoutError:
        raise DevError(f"{problem} after {CHANGE_S:.0f} s") from None


async def _fulfils(client: AsyncClient, holds: Callable[[ClusterInfo], bool]) -> bool:
    """Whether `holds` is true of the cluster's state. False after an AtollError."""
    try:
        return holds(await client.cluster())
    except AtollError:  # may fail while peers stop and start
        return False


def _state(info: ClusterInfo, name: str) -> str:
    """The state of the peer with this name, such as "alive"; "unknown" if it is not listed."""
    return next((node.state for node in info.nodes if node.name == name), "unknown")


def _is_whole(info: ClusterInfo) -> bool:
    """Whether all peers are alive, the verdict is "healthy" and every object has all its copies."""
    redundancy: Any = info.raw.get("redundancy") or {}
    alive = all(node.state == "alive" for node in info.nodes)
    return alive and info.verdict == "healthy" and redundancy.get("whole") is True


def _expect(holds: bool, problem: str) -> None:
    """Raise DevError with `problem` unless the condition holds."""
    if not holds:
        raise DevError(problem)
