"""`atoll repair`: the background workers of all peers."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator
from itertools import chain
from typing import Any

import click

from peer.base.words import rate_text, seconds_text
from peer.client.model import parse_time
from peer.client.sync import Client
from tools.cli.cluster.text import coding, judged, redundancy
from tools.clikit.candidates import peers
from tools.clikit.common_options import connects, current, lists
from tools.clikit.damaged import each_damaged
from tools.clikit.exits import PARTLY
from tools.clikit.output import Column, clean, emit, size_text, time_text, write
from tools.clikit.session import connect, note

COLUMNS = (
    Column("PEER", lambda row: str(row["node"].get("name", "?"))),
    Column("WORKER", lambda row: str(row.get("worker"))),
    Column("STATE", lambda row: str(row.get("state"))),
    Column("QUEUE", lambda row: str(row.get("queue")), right=True),
    Column("OLDEST", lambda row: seconds_text(row.get("oldest_s")), right=True),
    Column("DONE", lambda row: str(row.get("done")), right=True),
    Column("RATE/S", lambda row: rate_text(row.get("rate") or 0), right=True),
    Column(
        "MOST/S", lambda row: "" if row.get("per_second") is None else f"{row['per_second']:g}", right=True
    ),
    Column("MOVED", lambda row: size_text(row.get("bytes")), right=True),
    Column("LEFT", lambda row: seconds_text(row.get("left_s")), right=True),
    Column("LAST ERROR", lambda row: clean(str(row.get("last_error") or ""))),
)
DAMAGED_COLUMNS = (
    Column("BUCKET", lambda row: row["bucket"]),
    Column("KEY", lambda row: row["key"]),
    Column("VERSION", lambda row: row["version"]),
    Column("SIZE", lambda row: size_text(row["size"]), right=True),
    Column("FOUND", lambda row: time_text(parse_time(row["found"]))),
)
_WORKER = click.argument("worker", default="all")
_NODE = click.option("--node", metavar="PEER", shell_complete=peers, help="Only on this peer, by name or id.")


@click.group()
def repair() -> None:
    """Show and control the background workers that verify, repair and move data.

    These commands name the peers that do not answer or fail; the exit code is then 7.
    """


@repair.command("status")
@lists
@connects
def repair_status() -> int:
    """Show the workers of every peer that answers: queue, rate, time left and last error."""
    with connect() as client:
        answer = client.workers()
        cluster = judged(client.cluster().raw) if current().output == "table" else None
    if whole := cluster and f"{redundancy(cluster)} {coding(cluster)}".strip():
        write(clean(whole))
        write("")
    return _show(answer)


def _show(answer: dict[str, Any]) -> int:
    """Print the workers, and the errors of peers that failed. Returns the exit code: PARTLY if there are any, else
    0."""
    emit(answer.get("workers", []), COLUMNS, lambda row: f"{row['node'].get('name')}/{row.get('worker')}")
    failed = answer.get("failed", [])
    for one in failed:
        note(f"{clean(str(one.get('node')))}: {clean(str(one.get('message')))}")
    return PARTLY if failed else 0


@repair.command("damaged")
@lists
@connects
def repair_damaged() -> None:
    """List the objects of which no intact copy is left, and say how to restore them. For operators.

    The scrub and failed downloads detect such objects. An entry disappears when its version is restored, replaced or
    deleted.
    """
    with connect() as client:
        rows = each_damaged(client)
        if (first := next(rows, None)) is not None or current().output != "table":
            emit(
                chain([first] if first else [], rows),
                DAMAGED_COLUMNS,
                lambda row: f"{row['bucket']}/{row['key']}",
            )
        if current().output == "table":
            sys.stdout.flush()
            for line in _if_none(client) if first is None else _ways_to_mend(client):
                note(clean(line))


def _if_none(client: Client) -> Iterator[str]:
    yield "no object is known to be damaged"
    if client.health() == "healthy":
        yield "`atoll repair start scrub` looks for damage that no get has met"
    else:
        yield "an object is listed only while all peers answer; `atoll status` says what is wrong now"


def _ways_to_mend(client: Client) -> Iterator[str]:
    backups = client.backups()
    if backups:
        yield "to mend them from the backup, with their version ids and locks:"
    for backup in backups:
        keys = " --from-credentials-file FILE" if "://" in backup.to else ""
        identity = " --identity FILE" if backup.raw.get("recipient") else ""
        yield f"  atoll backup restore --damaged --from {shlex.quote(backup.to)}{keys}{identity}"
    if not backups:
        yield "this cluster writes no backup; an earlier one mends them: atoll backup restore --damaged --from TARGET"
    yield "otherwise put each file again, or give it up: atoll rm BUCKET/KEY --version VERSION"


@repair.command("start")
@_WORKER
@_NODE
@lists
@connects
def repair_start(worker: str, node: str | None) -> int:
    """Start a worker, or all, now instead of at its next regular time. A paused worker stays paused."""
    return _command("start", worker, node)


@repair.command("pause")
@_WORKER
@_NODE
@lists
@connects
def repair_pause(worker: str, node: str | None) -> int:
    """Pause a worker, or all, until it is resumed, even if the peer restarts. It finishes the step that it has begun,
    and then repairs nothing."""
    return _command("pause", worker, node)


@repair.command("resume")
@_WORKER
@_NODE
@lists
@connects
def repair_resume(worker: str, node: str | None) -> int:
    """Resume a paused worker, or all."""
    return _command("resume", worker, node)


@repair.command("throttle")
@click.argument("worker")
@click.argument("per_second", type=click.FloatRange(min=0, max=1e9))
@_NODE
@lists
@connects
def repair_throttle(worker: str, per_second: float, node: str | None) -> int:
    """Limit a worker to this many items per second, also after restarts. 0 removes the limit."""
    return _command("throttle", worker, node, per_second)


def _command(verb: str, worker: str, node: str | None, per_second: float | None = None) -> int:
    """Send `verb` to a worker on the peer `node` (None: all peers), print the answer and return the exit code.
    `per_second`: the limit for "throttle"."""
    with connect() as client:
        return _show(client.command_workers(verb, worker, node=node, per_second=per_second))
