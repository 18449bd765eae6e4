"""`atoll repair`: the background workers of all peers."""

import shlex
import sys
from collections.abc import Iterator
from itertools import chain
from typing import TYPE_CHECKING, Any, cast

import click

from atoll.client.model import parse_time
from atoll.client.sync import Client
from atoll.errors import Invalid
from peer.base.bandwidths import bandwidth_text, parse_bandwidth
from peer.base.remedies import ORIGINAL_DISKS
from peer.base.reports.cluster_status import RECHECKING
from peer.base.words import counted, listed, progress_text, rate_text, seconds_text
from tools.cli.cluster.text import coding, redundancy
from tools.clikit.candidates import peers
from tools.clikit.common_options import connects, current, lists
from tools.clikit.damaged import each_damaged
from tools.clikit.exits import PARTLY
from tools.clikit.output import Column, clean, emit, is_for_people, size_text, time_text, write
from tools.clikit.session import connect, note

if TYPE_CHECKING:
    from peer.base.reports.records import Cluster


def _state(row: dict[str, Any]) -> str:
    """A worker also reports "idle" between two steps of a pass."""
    return "busy" if row.get("state") == "idle" and row.get("part") is not None else str(row.get("state"))


COLUMNS = (
    Column("PEER", lambda row: str(row["node"].get("name", "?"))),
    Column("WORKER", lambda row: str(row.get("worker"))),
    Column("STATE", _state),
    Column("QUEUE", lambda row: str(row.get("queue")), right=True),
    Column("OLDEST", lambda row: seconds_text(row.get("oldest_s")), right=True),
    Column("DONE", lambda row: str(row.get("done")), right=True),
    Column("RATE/S", lambda row: rate_text(row.get("rate") or 0), right=True),
    Column(
        "MOST/S", lambda row: "" if row.get("per_second") is None else f"{row['per_second']:g}", right=True
    ),
    Column("MOVED", lambda row: size_text(row.get("bytes")), right=True),
    Column("PROGRESS", lambda row: progress_text(row.get("part")), right=True),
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
    """Show the workers of every peer that answers: queue, rate, progress, time left and last error.

    On a terminal, idle workers are only counted.
    """
    with connect() as client:
        answer = client.workers()
        if current().output == "name":
            return _show(answer)
        cluster = cast("Cluster", client.cluster().raw)
    summary = f"{redundancy(cluster)} {coding(cluster)}".strip()
    if current().output != "table":  # the JSON is a list of workers, so each has what concerns them all
        overall = {"cluster": {"summary": summary, **_limit(answer)}}
        return _show(answer | {"workers": [row | overall for row in answer.get("workers", [])]})
    if summary:
        write(clean(summary))
        write("")
    if answer.get("bytes_per_s"):
        write(clean(_limit_text(answer)))
        write("")
    return _show_active(answer) if is_for_people() else _show(answer)


def _show_active(answer: dict[str, Any]) -> int:
    workers = answer.get("workers", [])
    active = [row for row in workers if _state(row) != "idle" or row.get("queue") or row.get("last_error")]
    if active:
        _emit_workers(active)
        write("")
    if idle := len(workers) - len(active):
        write(
            f"Idle: {idle} of {counted(len(workers), 'worker')}. `atoll repair status | cat` lists them all."
        )
    return _note_failures(answer)


def _limit(answer: dict[str, Any]) -> dict[str, Any]:
    return {"bytes_per_s": answer.get("bytes_per_s") or 0, "unlimited": answer.get("unlimited", [])}


def _limit_text(answer: dict[str, Any]) -> str:
    if not (limit := answer.get("bytes_per_s")):
        return "Repair between machines has no limit."
    exceptions = f", except on {listed(answer['unlimited'])}" if answer.get("unlimited") else ""
    return (
        f"Each machine repairs with at most {bandwidth_text(limit)} from and to other machines{exceptions}."
        " `atoll repair throttle 0MB` lifts that."
    )


def _show(answer: dict[str, Any]) -> int:
    _emit_workers(answer.get("workers", []))
    return _note_failures(answer)


def _emit_workers(rows: list[dict[str, Any]]) -> None:
    columns = list(COLUMNS)
    if rows and is_for_people():  # columns without a value would make the others wrap
        columns = [column for column in COLUMNS if any(column.text(row) not in ("", "?") for row in rows)]
    emit(rows, columns, lambda row: f"{row['node'].get('name')}/{row.get('worker')}")


def _note_failures(answer: dict[str, Any]) -> int:
    failed = answer.get("failed", [])
    for failure in failed:
        note(f"{clean(str(failure.get('node')))}: {clean(str(failure.get('message')))}")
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
            for line in _advice_without_damage(client) if first is None else _repair_advice(client):
                note(clean(line))


def _advice_without_damage(client: Client) -> Iterator[str]:
    yield "no object is known to be damaged"
    if client.health() == "healthy":
        yield "`atoll repair start scrub` looks for damage that no get has met"
    else:
        yield "an object is listed only while all peers answer; `atoll status` says what is wrong now"


def _repair_advice(client: Client) -> Iterator[str]:
    reasons = client.cluster().raw["reasons"]
    if any(reason.get("case") == RECHECKING for reason in reasons):
        yield "this list was last checked before a peer restarted; delete none of these until Atoll has checked it again"
    # Status leaves out the steps to restore files if the original disks may still have them.
    if any(reason["code"] == "objects_damaged" and "steps" not in reason for reason in reasons):
        yield ORIGINAL_DISKS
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
@click.argument("worker", metavar="[WORKER]")
@click.argument("limit", metavar="LIMIT", required=False)
@_NODE
@lists
@connects
def repair_throttle(worker: str, limit: str | None, node: str | None) -> int:
    """Limit repair's traffic between machines, or a worker's items per second, also after restarts.

    A LIMIT with a unit, such as 1MB, 500kB or 8Mbit, is what all workers of each machine together may move to or from
    other machines in a second. It holds for the whole cluster, new disks included, and never for clients. 0MB lifts it,
    and `atoll repair status` shows it.

    A WORKER and a bare number limit that worker to so many items per second. 0 removes that limit.
    """
    if limit is None:
        if not (worker[:1].isdigit() and worker[-1].isalpha()):
            raise click.UsageError(
                "give a rate, as in `throttle 1MB`, or a worker and a number, as in `throttle scrub 100`;"
                " `throttle 0MB` lifts the limit on the rate"
            )
        return _limit_bandwidth(worker, "all", node)
    if (per_second := _items_per_s(limit)) is not None:
        return _command("throttle", worker, node, per_second)
    if worker[:1].isdigit():  # `1 MB` without quotes
        return _limit_bandwidth(f"{worker} {limit}", "all", node)
    return _limit_bandwidth(limit, worker, node)


def _items_per_s(limit: str) -> float | None:
    try:
        number = float(limit)
    except ValueError:
        return None
    return number if 0 <= number <= 1e9 else None


def _limit_bandwidth(rate: str, worker: str, node: str | None) -> int:
    try:
        bytes_per_s = parse_bandwidth(rate)
    except Invalid as error:
        raise click.UsageError(str(error)) from None
    if worker != "all" or node is not None:
        raise click.UsageError(
            f"a rate holds for all workers and peers: atoll repair throttle {shlex.quote(rate)}"
        )
    with connect() as client:
        answer = client.command_workers("throttle", bytes_per_s=bytes_per_s)
    if current().output == "table":
        write(_limit_text(answer))
    else:
        emit([_limit(answer) | {"bytes_per_s": bytes_per_s}], (), lambda row: str(row["bytes_per_s"]))
    return _note_failures(answer)


def _command(verb: str, worker: str, node: str | None, per_second: float | None = None) -> int:
    with connect() as client:
        answer = client.command_workers(verb, worker, node=node, per_second=per_second)
    is_brief = worker == "all" and verb != "throttle" and is_for_people()
    if is_brief or (verb == "resume" and current().output == "table"):
        workers = counted(len(answer.get("workers", [])), "worker")
        write(f"Told {workers} to {verb}. `atoll repair status` shows what they do.")
        return _note_failures(answer)
    return _show(answer)
