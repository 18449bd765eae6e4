"""`atoll repair`: the background workers of all peers."""

from __future__ import annotations

from typing import Any

import click

from tools.cli.candidates import peers
from tools.cli.cluster_text import coding, judged, redundancy
from tools.cli.common_options import connects, current, lists
from tools.cli.exits import PARTLY
from tools.cli.output import Column, clean, emit, rate_text, seconds_text, size_text, write
from tools.cli.session import connect, note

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
_WORKER = click.argument("worker", default="all")
_NODE = click.option("--node", metavar="PEER", shell_complete=peers, help="Only on this peer, by name or id.")


@click.group()
def repair() -> None:
    """Background workers that repair and move data.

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
    """Limit a worker to so many items per second, also after restarts. 0 removes the limit."""
    return _command("throttle", worker, node, per_second)


def _command(verb: str, worker: str, node: str | None, per_second: float | None = None) -> int:
    """Send `verb` to a worker on the peer `node` (None: all peers), print the answer and return the exit code.
    `per_second`: the limit for "throttle"."""
    with connect() as client:
        return _show(client.command_workers(verb, worker, node=node, per_second=per_second))
