"""Moves the databases of existing disks for `--rows`, with a question and progress, in `atoll serve` and `atoll setup`."""

import os
import select
import sys

import click

from atoll.errors import AtollError
from peer.runtime import summary
from peer.runtime.machine.database_moves import MovePlan, has_older_database, outside, plan_moves
from peer.runtime.machine.disk_scan import scan_disks
from peer.runtime.machine.network_identity import find_identity
from peer.runtime.machine.settings import MachineConfig
from peer.storage.datadir import DataDir
from peer.storage.relocation import is_own_folder, new_folder, relocate
from tools.clikit.common_options import current
from tools.clikit.progress import Transfers
from tools.clikit.session import can_ask, note

ANSWER_TIMEOUT_S = 60.0
"""A server may be started on a terminal that nobody watches."""


def offer_move(machine: MachineConfig) -> None:
    """Move the databases if the operator agrees. A failed check keeps the machine from starting only with --yes."""
    has_agreed = "yes" in current().flagged  # a service may have ATOLL_YES for other commands
    if machine.rows is None or not (has_agreed or _is_in_foreground()):
        return
    scans = scan_disks(machine)
    try:
        if not outside(machine.rows, scans):
            return
        plan = plan_moves(machine, find_identity(machine), scans)
    except (AtollError, OSError) as error:
        if has_agreed:
            raise
        note(f"warning: no database is moved: {error}")
        return
    failures = []
    if plan.moves and (has_agreed or _agrees(f"Move {plan.description}? The disks then need it to start.")):
        failures = move_all(plan)
    for warning in (*plan.warnings, *failures):
        note(f"warning: {warning}")


def move_all(plan: MovePlan) -> list[str]:
    """Return a message for each move that failed. One bad disk does not stop the others (DISK-5)."""
    failures = []
    former_homes = {(move.disk / "rows").resolve().parent for move in plan.moves}
    note(f"moving {plan.description}")
    with Transfers("moved", "database", counted=True) as screen:
        screen.expect(len(plan.moves), plan.size_bytes)
        for disk, peer_name, size_bytes in plan.moves:
            if has_older_database(disk):
                failures.append(f"the database of {disk} is not moved, because it is older than the disk")
                continue
            try:
                with DataDir.locked(disk), screen.begin(str(disk), size_bytes) as item:
                    relocate(disk, new_folder(plan.home, peer_name), item.moved, summary.restamp)
            except (AtollError, OSError) as error:
                failures.append(
                    f"moving the database of {disk} failed: {error}. It is in {os.path.realpath(disk / 'rows')};"
                    " fix the cause, and run the command again"
                )
        screen.summary(len(failures))
    for folder in filter(is_own_folder, (folder for home in former_homes for folder in home.glob("*.*"))):
        note(f"warning: the database {folder} stays behind. If no disk uses it, it may keep deleted files")
    return failures


def _is_in_foreground() -> bool:
    """A background job that read from its terminal would be stopped."""
    try:
        return os.tcgetpgrp(0) == os.getpgrp() and can_ask() and sys.stderr.isatty()
    except OSError:
        return False


def _agrees(question: str) -> bool:
    click.echo(f"{question} [y/N]: ", nl=False, err=True)
    if not select.select([sys.stdin], [], [], ANSWER_TIMEOUT_S)[0]:
        note("no answer, so nothing is moved")
        return False
    return sys.stdin.readline().strip().lower() in ("y", "yes")
