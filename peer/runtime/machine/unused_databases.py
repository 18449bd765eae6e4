"""Finds the databases in the directory of `--rows` that belong to this machine, but that none of its peers uses.

Whether one is still needed depends on the ring, so `peer.health.status.precautions` decides that.
"""

import os
import sqlite3
from collections.abc import Mapping
from contextlib import closing, suppress
from glob import glob
from pathlib import Path

from atoll.errors import Corrupt
from peer.base.reports.report import UnusedDatabase
from peer.base.system import exists
from peer.replication import meta
from peer.runtime.machine.disks import DiskScan, MachinePlan
from peer.storage.relocation import DATABASE, MOVING, is_own_folder
from peer.storage.sqlite_connections import GET
from ring.epoch import Epoch


def find_unused(plan: MachinePlan, scans: Mapping[Path, DiskScan | None]) -> tuple[UnusedDatabase, ...]:
    """Another `atoll serve` may share the directory, so a folder must have this cluster's id and a name in the roster."""
    served = {disk.path for disk in plan.disks if disk.peer}
    active = [scan for path, scan in scans.items() if scan and (path in served or scan.in_use)]
    in_use = {scan.rows.real for scan in active if scan.member and scan.rows}
    unused: list[UnusedDatabase] = []
    for folder in filter(is_own_folder, _folders_named_after_disks(plan, in_use)):
        with suppress(OSError, sqlite3.Error, Corrupt, ValueError):  # what cannot be identified is left alone
            member, ring = _identify(folder)
            if ring.cluster_id == plan.roster.cluster and not exists(folder / MOVING):
                unused.append({"path": str(folder), "member": member, "epoch": ring.order})
    return tuple(unused)


def _folders_named_after_disks(plan: MachinePlan, in_use: set[Path]) -> list[Path]:
    homes = {folder.parent for folder in in_use if is_own_folder(folder)}
    homes |= {plan.machine.rows.resolve()} if plan.machine.rows else set()
    names = {entry.name.replace(os.sep, "-") for entry in plan.roster.disks}
    folders = {home / name for home in homes for name in glob("*.*", root_dir=home)} - in_use
    return sorted(folder for folder in folders if folder.stem in names and not os.path.islink(folder))


def _identify(folder: Path) -> tuple[str, Epoch]:
    """Read in place. `OfflineRows` would copy a database that is locked, which may take gigabytes."""
    with closing(sqlite3.connect(f"{(folder / DATABASE).as_uri()}?mode=ro", timeout=0, uri=True)) as database:
        (member,) = database.execute(GET["meta"], (b"member",)).fetchall()
        (ring,) = database.execute(GET["meta"], (b"epoch",)).fetchall()
    return meta.value_of(b"member", member[0]).decode(), Epoch.decode(meta.value_of(b"epoch", ring[0]))
