"""`atoll demo`: a guided tour of a cluster that is founded for it and removed afterwards.

Each step is checked: the tour ends with an error if the cluster does not do what the text says.
"""

import asyncio
import os
import shutil
import sys
import tempfile
import textwrap
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from atoll.client import AsyncClient, AtollError, ClusterInfo
from peer.base.words import counted, listed, seconds_text
from tools.clikit.exits import sentence
from tools.clikit.output import size_text, write
from tools.dev.cluster import DevCluster, Peer
from tools.dev.layout import DevError, Layout, check_ports, free_port
from tools.dev.run import signals, unless

PEERS = COPIES = 3
FILE, FILE_BYTES = "holiday.mp4", 12 << 20
MISSED_FILES = ("new-1.txt", "new-2.txt", "new-3.txt")
OLD_NOTE, NEW_NOTE = b"version 1", b"version 2"
REPAIR_WORKERS = ("hints", "anti-entropy")
GOSSIP_STATES = {"peer_alive": "alive", "peer_suspect": "suspect", "peer_dead": "dead"}
READING_S = 2.0
"""Pause for reading each step, on a terminal."""
START_S, CHANGE_S = 120.0, 120.0
"""How long the peers may take to start, and how long to notice a death or to heal."""
LOOK_S = 0.2


@click.command()
@click.option("--fast", is_flag=True, help="Without pauses for reading.")
@click.option("-q", "--quiet", is_flag=True, help="Print nothing unless something fails, and make no pauses.")
@click.option("--port", type=click.IntRange(1, 65513), help="First port of the four peers.  [free ones]")
def demo(fast: bool, quiet: bool, port: int | None) -> None:
    """Watch a tour of about a minute. It starts a cluster, and shows where files lie on the ring, how gossip notices a
    killed peer, how that peer catches up, and how a new one joins.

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
    layout = Layout(folder, PEERS, port or free_port(PEERS + 1), COPIES)
    check_ports(layout.grown().places)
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
        self._file = os.urandom(FILE_BYTES)

    async def run(self) -> None:
        """Run all steps. Raises DevError if the cluster does not do what the text says, AtollError if a request fails."""
        guide, peers = self._guide, self._cluster.peers
        await guide.explain(
            "Three peers form a cluster on this machine. They are equal: none of them is a leader."
        )
        began_s = time.monotonic()
        await self._cluster.start(START_S)
        guide.show(f"ready after {seconds_text(time.monotonic() - began_s)}, in {self._cluster.layout.data}")
        root = self._cluster.layout.credentials()
        async with self._client(root) as operator:
            await guide.explain(
                "Two people get accounts, through different peers. Every peer knows every account."
            )
            keys = [await self._account(name, root, peers[at]) for at, name in enumerate(("ann", "bob"))]
            for peer in peers:
                for key in keys:
                    async with self._client(key, peer) as user:
                        await user.buckets()
            guide.show("all three peers accept the access keys of ann and bob")
            async with self._client(keys[0]) as ann, self._client(keys[1]) as bob:
                await self._store(ann, bob)
                await guide.explain(
                    "A file is cut into chunks, and each chunk's hash picks a partition of the ring, which three peers own."
                )
                await self._show_chunks(operator)
                victim = peers[1]
                note = await self._prepare_stale_copy(operator, bob, victim)
                await self._failure(operator, ann, victim)
                await self._missed_writes(operator, bob, victim, note)
                await self._read_repair(operator, keys[1], victim, note)
                await self._handoff(operator, victim)
            await self._join(operator, keys[0])
        await guide.explain("The tour is over. The peers stop, and their folder is removed.")
        guide.show("`atoll dev` runs such a cluster and keeps its data")

    async def _store(self, ann: AsyncClient, bob: AsyncClient) -> None:
        guide = self._guide
        await guide.explain("Each of them stores a file.")
        for name, client in (("ann", ann), ("bob", bob)):
            await client.create_bucket(f"{name}-files")
            began_s = time.monotonic()
            stored = await client.put(f"{name}-files", FILE, self._file)
            took = seconds_text(time.monotonic() - began_s)
            guide.show(f"{name} stored {stored.bucket}/{stored.key}, {size_text(stored.size)}, in {took}")

    async def _show_chunks(self, operator: AsyncClient) -> None:
        placement = await observe(
            lambda: operator.lookup("ann-files", FILE, chunks=True),
            lambda answer: all(_all_hold(_owners(chunk)) for chunk in answer["object"]["chunks"]),
            "ann's file still lacks a copy",
        )
        for number, chunk in enumerate(placement["object"]["chunks"], 1):
            owners = listed(sorted(owner["name"] for owner in _owners(chunk)))
            self._guide.show(f"ann's chunk {number} hashes to partition {chunk['partition']}, on {owners}")

    async def _failure(self, operator: AsyncClient, ann: AsyncClient, victim: Peer) -> None:
        guide, name = self._guide, victim.place.name
        await guide.explain(f"{name} is killed, as by a power cut. The other peers are not told.")
        killed_at = datetime.now(UTC)
        await self._cluster.kill(victim)
        guide.show(f"ann reads her file in {await self._read(ann)}: the other peers have it, too")
        await guide.explain(
            "Peers ping each other and gossip about the answers: a silent peer is first suspect, and then dead."
        )
        # The journals also have a suspicion that began and ended between two polls.
        log = await observe(
            operator.log, lambda log: _is_dead_for_all(log, name), f"gossip has not declared {name} dead"
        )
        for event in _gossip_about(log, name):
            after_s = (datetime.fromisoformat(event["time"]) - killed_at).total_seconds()
            if after_s >= 0:
                observer, state = event["node"]["name"], GOSSIP_STATES[event["code"]]
                guide.show(f"{seconds_text(after_s)} after the kill, {observer} considers {name} {state}")

    async def _prepare_stale_copy(self, operator: AsyncClient, bob: AsyncClient, victim: Peer) -> str:
        """Store the note of which the victim will have a stale copy, and return its name.

        The victim's workers are paused, as they would repair it before anybody could look. A lookup reads the object,
        too. So the note gets a name of which the victim is the last owner, whom the other peers' reads do not ask.
        """
        for worker in REPAIR_WORKERS:
            await operator.command_workers("pause", worker, node=victim.place.name)
        for note in (f"note-{number}.txt" for number in range(1, 100)):
            if (await operator.lookup("bob-files", note))["owners"][-1]["name"] == victim.place.name:
                break
        await bob.put("bob-files", note, OLD_NOTE)
        await self._wait_for_copies(operator, note)
        return note

    async def _missed_writes(self, operator: AsyncClient, bob: AsyncClient, victim: Peer, note: str) -> None:
        guide, name = self._guide, victim.place.name
        await guide.explain(
            f"Writes go on, as two of three copies are a majority. For each one that {name} misses, a peer keeps a hint."
        )
        await bob.put("bob-files", note, NEW_NOTE)
        for file in MISSED_FILES:
            await bob.put("bob-files", file, b"written while a peer was dead")
        guide.show(f"bob changes {note} to version 2, and stores {listed(MISSED_FILES)}")
        workers = await observe(
            operator.workers, lambda answer: _waiting_hints(answer) > len(MISSED_FILES), "a hint is missing"
        )
        guide.show(f"{counted(_waiting_hints(workers), 'hint')} wait for {name}")

    async def _read_repair(
        self, operator: AsyncClient, bob_keys: Sequence[str], victim: Peer, note: str
    ) -> None:
        guide, name = self._guide, victim.place.name
        await guide.explain(
            f"{name} starts again, with its background repair paused for this step. A read that finds a stale copy"
            " replaces it: that is read repair."
        )
        await self._cluster.revive(victim, START_S)
        async with self._client(self._cluster.layout.credentials(), self._cluster.peers[0]) as witness:
            stale = await observe(
                lambda: witness.lookup("bob-files", note, chunks=True),
                lambda answer: None not in [owner["holds"] for owner in answer["owners"]],
                f"{name} does not answer",
            )
            guide.show(f"{note}: {_versions(stale)}")
            async with self._client(bob_keys, victim) as bob:
                repaired = await _read_until_repaired(bob, witness, note)
            guide.show(f"bob reads it through {name}, which asks a second owner, and gets version 2")
            guide.show(f"{note}: {_versions(repaired)}")
        guide.show(await _journal_entry(operator, "read_repaired", name))

    async def _handoff(self, operator: AsyncClient, victim: Peer) -> None:
        guide, name = self._guide, victim.place.name
        await guide.explain(
            f"Nobody has read the other files. {name} now asks for its hints, and fetches what they name:"
            " that is hinted handoff."
        )
        await operator.command_workers("resume", "hints", node=name)
        guide.show(await _journal_entry(operator, "hints_delivered", name))
        for file in MISSED_FILES:
            await self._wait_for_copies(operator, file)
        guide.show(f"{name} has {listed(MISSED_FILES)}")
        await operator.command_workers("resume", "anti-entropy", node=name)
        await observe(operator.cluster, lambda info: _is_whole(info, PEERS), "the cluster has not healed")
        guide.show("every object has its three copies again")

    async def _wait_for_copies(self, operator: AsyncClient, file: str) -> dict[str, Any]:
        """Wait until all owners have the newest version of this file of bob, and return its lookup."""
        return await observe(
            lambda: operator.lookup("bob-files", file, chunks=True),
            lambda answer: _all_hold(answer["owners"]),
            f"{file} still lacks a copy",
        )

    async def _join(self, operator: AsyncClient, ann_keys: Sequence[str]) -> None:
        guide = self._guide
        await guide.explain(
            "A fourth peer joins and takes over its share of the ring, so only that share moves."
        )
        joiner = await self._cluster.add()
        await self._cluster.wait_for(joiner, START_S)
        info = await observe(
            operator.cluster, lambda info: _is_whole(info, PEERS + 1), "the join has not finished"
        )
        shares = ", ".join(f"{node.name} {100 * node.raw['share']:.0f} %" for node in info.nodes)
        guide.show(f"shares of the ring: {shares}")
        await self._show_chunks(operator)
        async with self._client(ann_keys, joiner) as ann:
            guide.show(f"ann reads her file through {joiner.place.name} in {await self._read(ann)}")

    async def _read(self, ann: AsyncClient) -> str:
        """Read and check ann's file. Returns how long that took."""
        began_s = time.monotonic()
        _expect(await (await ann.get("ann-files", FILE)).read() == self._file, "ann's file has changed")
        return seconds_text(time.monotonic() - began_s)

    def _client(self, keys: Sequence[str], peer: Peer | None = None) -> AsyncClient:
        """A client with `keys` (access key, secret) that uses only `peer`, or else any peer."""
        urls = peer.place.api_url if peer else self._urls
        return AsyncClient(urls, access_key=keys[0], secret_key=keys[1], pin=peer is not None)

    async def _account(self, name: str, root: Sequence[str], peer: Peer) -> tuple[str, str]:
        """Create a user through `peer`. Returns a new access key of the user and its secret."""
        async with self._client(root, peer) as operator:
            await operator.create_user(name)
            key = await operator.create_access_key(user=name, label="demo")
        return key.access_key, key.secret_key or ""


async def observe[T](ask: Callable[[], Awaitable[T]], holds: Callable[[T], object], problem: str) -> T:
    """Ask until `holds` accepts an answer, and return that answer. Raises DevError with `problem` after CHANGE_S."""
    try:
        async with asyncio.timeout(CHANGE_S):
            while True:
                with suppress(AtollError):  # requests may fail while peers stop and start
                    if holds(answer := await ask()):
                        return answer
                await asyncio.sleep(LOOK_S)
    except TimeoutError:
        raise DevError(f"{problem} after {CHANGE_S:.0f} s") from None


def _owners(chunk: dict[str, Any]) -> list[dict[str, Any]]:
    return list(chunk["copies"][:COPIES])  # former owners follow, until they have deleted their copies


def _all_hold(owners: Sequence[dict[str, Any]]) -> bool:
    return len(owners) == COPIES and all(owner["holds"] for owner in owners)


def _gossip_about(log: dict[str, Any], name: str) -> list[dict[str, Any]]:
    return [event for event in log["events"] if event["code"] in GOSSIP_STATES and name in event["about"]]


def _is_dead_for_all(log: dict[str, Any], name: str) -> bool:
    latest = {event["node"]["name"]: event["code"] for event in _gossip_about(log, name)}
    return list(latest.values()) == ["peer_dead"] * (PEERS - 1)


def _waiting_hints(workers: dict[str, Any]) -> int:
    return sum(row["queue"] for row in workers["workers"] if row["worker"] == "hints")


async def _read_until_repaired(bob: AsyncClient, witness: AsyncClient, note: str) -> dict[str, Any]:
    """Return the note's lookup once all owners have it. One read may not do, because it skips an owner that is slow."""

    async def read() -> dict[str, Any]:
        content = await (await bob.get("bob-files", note)).read()
        _expect(content == NEW_NOTE, "bob has read the stale copy")
        return await witness.lookup("bob-files", note, chunks=True)

    return await observe(read, lambda answer: _all_hold(answer["owners"]), f"{note} still lacks a copy")


def _versions(lookup: dict[str, Any]) -> str:
    """Which version of the note each owner has."""
    fresh = sorted(owner["name"] for owner in lookup["owners"] if owner["holds"])
    stale = sorted(owner["name"] for owner in lookup["owners"] if not owner["holds"])
    return f"version 2 on {listed(fresh)}" + (f", but version 1 on {listed(stale)}" if stale else "")


async def _journal_entry(operator: AsyncClient, code: str, name: str) -> str:
    """Wait for an entry with this code about this peer, and return a line that quotes it."""

    def messages(log: dict[str, Any]) -> list[str]:
        return [
            event["message"] for event in log["events"] if event["code"] == code and name in event["about"]
        ]

    log = await observe(operator.log, messages, f"the journal has no entry {code}")
    return f"the journal says: {messages(log)[-1]}"


def _is_whole(info: ClusterInfo, peers: int) -> bool:
    """Whether that many peers are alive and own partitions, the cluster is healthy, and no object lacks a copy."""
    redundancy: Any = info.raw.get("redundancy") or {}
    owners = [node for node in info.nodes if node.state == "alive" and node.raw["partitions"]]
    return len(owners) == peers and info.verdict == "healthy" and redundancy.get("whole") is True


def _expect(holds: bool, problem: str) -> None:
    """Raise DevError with `problem` unless the condition holds."""
    if not holds:
        raise DevError(problem)
