"""`atoll status` and `atoll health`: the state of the cluster."""

import shutil
import sys
import time
from dataclasses import replace
from importlib import import_module
from typing import TYPE_CHECKING, cast

import click

from atoll.client.model import ClusterInfo
from atoll.client.sync import Client
from atoll.errors import AtollError, Unavailable
from tools.cli.cluster import text
from tools.cli.cluster.commands import NODE_COLUMNS
from tools.cli.root import tell
from tools.clikit.common_options import Seconds, connects, current, lists
from tools.clikit.exits import DEGRADED, DOWN, sentence
from tools.clikit.output import Column, clean, emit_one, is_for_people, print_table, write
from tools.clikit.rules import excludes, needs
from tools.clikit.session import connect, note

if TYPE_CHECKING:
    from peer.base.reports.records import Cluster

_HEALTH = {"healthy": 0, "degraded": DEGRADED}
MINOR_COLUMNS = ("EPOCH", "RING", "FLAGS", "ZONE")
"""Columns to drop in a narrow terminal, least useful first. STATE already shows the worst of RING and FLAGS."""


@click.command()
@needs("--interval", "--watch")
@click.option(
    "--watch",
    is_flag=True,
    help="Keep showing it until Ctrl-C. Without --endpoint, ask another peer if this one dies.",
)
@click.option(
    "--interval",
    type=Seconds(0.1, 3600),
    default=1.0,
    show_default=True,
    help="Seconds between two updates, or at least between two lines about the same progress.",
)
@click.option(
    "--plain",
    is_flag=True,
    help="Print sentences, without tables or screen control; with --watch, a line for each change.",
)
@lists
@connects
def status(watch: bool, interval: float, plain: bool) -> None:
    """Show whether the cluster is healthy, which failures it can survive, and what you should do. Also lists the
    machines and their disks.

    With --watch and -o json or jsonl, each line is a JSON document: first the state, then each change.
    """
    if watch and (plain or not sys.stdout.isatty() or current().output != "table"):
        import_module("tools.cli.cluster.watch").watch(current(), interval)  # aiohttp is slow to import
        return
    with connect() as client:
        if watch:
            _watch_screen(client, interval)
        else:
            _show(client, plain)


def _show(client: Client, plain: bool) -> None:
    info = client.cluster()
    if current().output != "table":
        workers = {"workers": client.workers().get("workers", [])} if plain else {}
        emit_one({**info.raw, **workers}, info.verdict, [])
    elif plain:
        for line in (
            *text.everything(cast("Cluster", info.raw)),
            *text.workers(client.workers().get("workers", ())),
        ):
            write(clean(line))
    else:
        _show_table(info)


def _show_table(info: ClusterInfo) -> None:
    cluster = cast("Cluster", info.raw)
    for line in text.summary(cluster, for_people=is_for_people()):
        write(clean(line))
    write("")
    if "machines" in cluster:
        columns = [Column(title, str, right=title in ("USED", "FREE", "SHARE")) for title in text.TITLES]
        _print_fitted(columns, list(text.by_machine(cluster)))
        return
    rows = [{**node, "state": node["standing"]["word"]} for node in cluster["nodes"]]
    columns = [column for column in NODE_COLUMNS if column.title != "CAPACITY"]
    _print_fitted(columns, [[column.text(row) for column in columns] for row in rows])


def _print_fitted(columns: list[Column], rows: list[list[str]]) -> None:
    """Print a table with whole URLs. A narrow terminal loses the MINOR_COLUMNS before other cells are wrapped."""
    cells = {column.title: [row[at] for row in rows] for at, column in enumerate(columns)}
    for minor in MINOR_COLUMNS if is_for_people() else ():
        width = len("  ".join(max([title, *texts], key=len) for title, texts in cells.items()))
        if width > shutil.get_terminal_size().columns:
            cells.pop(minor, None)
    kept = [replace(column, wraps=column.title != "API") for column in columns if column.title in cells]
    print_table(kept, list(zip(*cells.values(), strict=True)))


def _watch_screen(client: Client, interval_s: float) -> None:
    while True:
        try:
            info: ClusterInfo | None = client.cluster()
            problem = ""
        except Unavailable as failure:
            info, problem = None, sentence(failure)
        click.clear()
        if info is not None:
            _show_table(info)
        else:
            write(f"unavailable: {problem}")
        write(f"\nevery {interval_s:g} s, last {time.strftime('%H:%M:%S')}; Ctrl-C ends")
        sys.stdout.flush()
        time.sleep(interval_s)


@click.command()
@excludes("--ready", "--alive")
@needs("--alive", "--endpoint")
@needs("--ready", "--endpoint")
@click.option("--alive", is_flag=True, help="Check only that the peer at --endpoint answers.")
@click.option("--ready", is_flag=True, help="Check only that the peer at --endpoint serves clients.")
@lists
@connects
def health(alive: bool, ready: bool) -> int:
    """Check the cluster's health, for scripts. Exit code 0 if healthy, 10 if degraded, 11 if unavailable or not
    reachable.

    With --alive or --ready the exit code is 0 or 11, for health checks of containers. If the peer answers --ready with
    an error, the exit code is that of the error. Without credentials, the reasons are not shown.
    """
    with connect() as client:
        if alive or ready:
            return _peer_health(client, "ready" if ready else "alive")
        try:
            verdict, raw, reasons = _fetch_health(client)
        except Unavailable as problem:
            tell(problem)
            verdict, raw, reasons = "unavailable", {"verdict": "unavailable"}, []
    if current().output == "table":
        write(verdict)
    else:
        emit_one(raw, verdict, [])
    for reason in reasons:
        note(f"  {clean(reason)}")
    return _HEALTH.get(verdict, DOWN)


def _peer_health(client: Client, what: str) -> int:
    try:
        reasons = list(client.ready())  # any answer means that the peer is alive
    except Unavailable as problem:
        tell(problem)
        return DOWN
    except AtollError as answer:
        if what != "alive":  # for `alive`, an error is an answer, too, such as that this port needs TLS
            raise
        reasons = [sentence(answer)]
    passed = what == "alive" or not reasons
    emit_one({what: passed, "reasons": reasons}, str(passed).lower(), [(what, "yes" if passed else "no")])
    for reason in reasons:
        note(f"  {clean(reason)}")
    return 0 if passed else DOWN


def _fetch_health(client: Client) -> tuple[str, dict[str, object], list[str]]:
    """Return the verdict, its JSON record, and lines that explain it."""
    try:
        info = client.cluster()
    except Unavailable:
        raise
    except AtollError:  # such as missing keys; a peer gives the bare verdict to anyone
        verdict = client.health()
        return verdict, {"verdict": verdict}, []
    cluster = cast("Cluster", info.raw)
    reasons, warnings = cluster["reasons"], cluster["warnings"]
    record: dict[str, object] = {"verdict": info.verdict, "tolerates": info.tolerates, "reasons": reasons}
    record |= {"warnings": warnings, "redundancy": info.raw.get("redundancy")}
    record |= {"coding": cluster["coding"]} if "coding" in cluster else {}
    lines = [
        text.redundancy(cluster),
        text.coding(cluster),
        *(reason["message"] for reason in (*reasons, *warnings)),
    ]
    return info.verdict, record, [line for line in lines if line]
