"""Builds the report that a peer gives about itself: its current figures and faults.

Other peers poll this report, and all of cluster status is computed from it. `about` builds all of it, and `counters` and
`watched` build parts that are also needed alone. Most values are just copied from the parts of the peer (`Sources`). The
keys are part of the protocol between peers, and their type, `Report`, documents them. "Rows" are the metadata database.
"""

import json
import os
import time
from pathlib import Path
from typing import cast

from atoll.base.addresses import redacted
from peer.base import erasure
from peer.base.failures import FAILURES
from peer.base.machine import is_service
from peer.base.reports.records import Certificate, DatabaseDisk, Doubt, Pool, Process
from peer.base.reports.report import DiskReport, MachineReport, Report
from peer.health.status import distances
from peer.health.status.faults.disks import NO_DELETIONS, ONLY_DELETIONS
from peer.health.status.local.arrivals import ARRIVALS
from peer.health.status.local.installation import start_problem
from peer.health.status.local.interface import interface_of
from peer.health.status.local.sources import Sources
from peer.health.status.local.space import database_disk, pool_id, space_report
from peer.health.status.placement.ringview import bitmap
from peer.health.status.reasons import is_left_behind
from peer.health.status.verdict.service import UPLOAD_POOL
from peer.network.membership.service import MemberView
from peer.replication.agreement.epochs import tag_of
from peer.storage.sqlite import SqliteRows
from peer.storage.syscalls import used_inodes


def about(sources: Sources) -> Report:
    """Build this peer's complete report. Raises Unavailable before this peer is in a ring."""
    # This property says why chunks are refused, if they are. It also measures the free space for `stats`, so it is first.
    why_full = sources.files.full
    separate_disk = database_disk(sources)
    chunk_stats, rows, replica, state = sources.files.stats, sources.rows, sources.replica, sources.state
    pending, suspected_or_dead = sources.healing.pending, not_alive(sources)
    requests, pools = sources.requests, [pool.stats for pool in sources.pools]
    # The board is shared memory, on which the machine's supervisor (`atoll serve`) posts a notice for its peers.
    disks = sources.board.notice().disks if sources.board is not None else ()
    database_bytes = rows.used_bytes
    # This path is None unless the database is on another disk than the chunks.
    database_path = sources.directory.rows_apart
    if not (sources.chunks.store.damaged or sources.chunks.store.fragments.damaged):
        state.lacked_chunks = False  # later damage is no sign of a wrong disk
    return {
        **watched(sources),
        **_machine(sources),
        **counters(sources),
        "storage": {
            **chunk_stats,
            **rows.stats,
            "sequence": rows.sequence,
            "room_bytes": chunk_stats["room_bytes"] + database_bytes,  # used space plus usable free space
            "capacity_bytes": sources.capacity_bytes,
        },
        "traffic": requests.traffic(),
        "buffers": {
            pool.name: cast(Pool, {name: getattr(pool, name) for name in Pool.__annotations__})
            for pool in pools
        },
        "pending": bytes(bitmap(pending, replica.epoch.partition_power)) if pending else b"",
        "believes": {
            member: "unknown" if view is None else cast(Doubt, view.state)
            for member, view in suspected_or_dead.items()
        },
        "heard_s": {
            member: round(view.last_heard_s, 1)
            for member, view in suspected_or_dead.items()
            if view is not None
        },
        # The addresses at which this peer tries to reach them.
        "called_at": {member: sources.address_of(member) for member in suspected_or_dead},
        "unreached": state.membership.links.unreached() if state.membership is not None else {},
        "narrow": state.membership.links.narrow() if state.membership is not None else [],
        "lossy": state.membership.links.lossy() if state.membership is not None else {},
        "round_trips_s": distances.to_report(
            replica.epoch.members, replica.preference.round_trip_s, suspected_or_dead
        ),
        "forgetful": sorted(state.forgetful),  # members that have lost their databases
        "rolled_back": sorted(replica.identity.old_copies),  # members started from an old copy of their data
        "former_databases": state.former_databases,
        "diverged": replica.diverged(),
        "given_up": sources.given_up,  # members that an operator has declared lost
        "mirrors": state.mirrors,  # in a cluster of two disks: this one could continue alone
        "resigning": state.resigning,  # its disk has failed, and it will exit
        "dispensable": state.dispensable,  # its disk has failed, and the others can do without it
        **replica.raising.report(),
        "dev": sources.is_dev,
        "arriving": ARRIVALS.expected(),  # peers that wait to be admitted
        "journal": list(sources.journal.newest),
        "wall_us": replica.env.wall_us(),
        "own_us": replica.env.own_us(),  # the machine's clock, uncorrected
        "leap": replica.env.clocks.leap(),  # this key and the next describe jumps of that clock
        "setback": replica.env.clocks.setback(),
        "network": interface_of(replica.epoch.member(replica.me)),
        "encryption": sources.keys.info(),
        "notifications": sources.notifications(),
        "alerts": sources.alerts(),
        "backups": sources.backups(),
        "is_loading_backups": sources.is_loading_backups(),
        "restore": sources.restore(),
        "losses": sources.losses() | {"lacked_chunks": state.lacked_chunks},
        "old_seals": sources.old_seals(),  # a secret is still encrypted with a former cluster key
        "damage": state.damage,
        "damage_found_s": sources.damage_found_s(),
        "failing": FAILURES.latest(),
        "growth": sources.growth(),
        "space": space_report(sources, suspected_or_dead),
        "used_bytes": chunk_stats.get("live_bytes", 0) + database_bytes,
        "disk_bytes": sources.directory.total_bytes,
        "file_system": pool_id(sources, sources.directory.segments_path),
        "cache": {
            "memory_bytes": sources.memory_bytes,
            "database_bytes": 0 if sources.rows_on_ssd else database_bytes,
        },
        "rows_apart": None
        if database_path is None
        else (pool_id(sources, database_path), str(database_path)),
        "database_disk": separate_disk,
        **full_disk(why_full, rows, separate_disk),
        "out_of_inodes": used_inodes(sources.directory.segments_path) == 1,
        "takes_deletions": not rows.exhausted,
        "takes_rows": rows.roomy and not rows.read_only,
        "codec": erasure.loaded(),
        "start_problem": start_problem(),
        "disks": [cast(DiskReport, disk._asdict()) for disk in disks],
    }


def counters(sources: Sources) -> Report:
    """The part of the report from which the history of requests is made."""
    return {
        "process": _process(sources.state.started_s),
        "requests": sources.requests.summary(),
        "durations": sources.requests.durations(),
    }


def activity(sources: Sources) -> object:
    """Return a cheap value that stays equal while this peer is idle. An idle peer need not call `watched` again."""
    workers = [(worker.done, worker.last_error) for worker in sources.healing.workers.known.values()]
    repairs = sources.replica.registers.repairs.count  # the repaired row may be on another peer
    return sources.rows.sequence, sources.requests.begun, sources.vitals.lag.count, workers, repairs


def watched(sources: Sources) -> Report:
    """The part of the report that the peer itself checks regularly, to write its journal and to notice runs of errors."""
    replica, state, chunks, healing = sources.replica, sources.state, sources.chunks, sources.healing
    requests, pools = sources.requests, [pool.stats for pool in sources.pools]
    pools.append(sources.upload_turns.as_pool(UPLOAD_POOL))
    lasting_errors = state.service.look(
        time.monotonic(), failed=requests.answered(500), refused=requests.answered(503), pools=pools
    )
    database_disk = sources.vitals.rows
    database_has_own_disk = bool(database_disk.place)  # only then does it have a label
    return {
        "service": lasting_errors,
        "replication": {
            **replica.registers.counts,
            **replica.scans.counts,
            **chunks.counts,
            **{
                name: count + chunks.store.fragments.counts[name]
                for name, count in chunks.store.counts.items()
            },
            "damaged_rows": replica.acceptor.damaged,
            "epoch_tag": tag_of(replica.epoch),
        },
        "healing": healing.info(),
        "condition": sources.vitals.info(),
        "rows_read_only": database_has_own_disk and bool(database_disk.read_only),
        "tls": _certificate(sources),
    }


def _certificate(sources: Sources) -> Certificate | None:
    state, me = sources.state, sources.replica.epoch.member(sources.replica.me)
    if state.certificates is None:
        return None
    certificate = state.certificates.info()
    certificate["links_url"] = redacted(sources.links_url)
    if certificate["mode"] == "files" and me and state.membership is not None:
        current_host = next((view.host for view in state.membership.members() if view.id == me.id), me.host)
        if is_left_behind(certificate["names"], me.host, current_host):
            certificate["lacks"] = current_host  # the certificate is for a former address
    return certificate


def full_disk(why: str | None, rows: SqliteRows, separate: DatabaseDisk | None) -> Report:
    """The fields of the report that describe what this peer's full disk refuses. They are empty if it is not full.

    `why` is the reason why chunks are refused, if they are. `separate` is the database's disk, if it has its own.
    """
    if why and (stranded_mib := rows.stranded_bytes >> 20):
        why += f"; {stranded_mib} MiB in its database are free only for small objects"
    if rows.roomy:
        return {"full": f"it takes no new chunks ({why})" if why else "", "database_refusal": ""}
    disk = f"the disk of its database, {separate['path']}," if separate and separate["full"] else "its disk"
    refusal = f"({why or 'no room for metadata'}), {NO_DELETIONS if rows.exhausted else ONLY_DELETIONS}"
    return {"full": f"{disk} is full {refusal}", "database_refusal": refusal}


def not_alive(sources: Sources) -> dict[str, MemberView | None]:
    """The other members that gossip does not believe alive, suspects included, each with what gossip knows or None."""
    membership, replica = sources.state.membership, sources.replica
    if membership is None:
        return {}
    views = {view.id: view for view in membership.members()}
    by_member = {member.id: views.get(member.id) for member in replica.epoch.everybody}
    return {
        member: view
        for member, view in by_member.items()
        if member != replica.me and (view is None or view.state != "alive")
    }


def _machine(sources: Sources) -> Report:
    """Empty unless this peer runs under `atoll serve`."""
    if (board := sources.board) is None:
        return {}
    name, default_name, is_from_zone_option = board.notice().machine
    machine = MachineReport(
        supervisor=board.id, name=name, host_name=default_name, given=is_from_zone_option, zone=sources.zone
    )
    if is_service():
        machine["service"] = True
    if _is_drill():
        machine["drill"] = True
    if unapplied := board.notice().unapplied:
        machine["unapplied"] = "; ".join(unapplied)
    unused = [database for database in board.notice().unused if os.path.exists(database["path"])]
    return {"machine": machine, "unused_databases": unused} if name else {}


def _is_drill() -> bool:
    """Whether `atoll setup` made this machine to rehearse a restore. Setup notes that in setup.json."""
    try:
        state = json.loads(Path(os.environ["ATOLL_CONFIG"]).with_name("setup.json").read_bytes())
    except KeyError, OSError, ValueError:
        return False
    return isinstance(state, dict) and state.get("drill") is True


def _process(started_s: float) -> Process:
    with open("/proc/self/statm") as statm:
        resident = int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    return {
        "pid": os.getpid(),
        "cpu_s": time.process_time(),
        "rss_bytes": resident,
        "uptime_s": round(time.monotonic() - started_s, 3),
        # Since Linux 6.2 the size of this directory is the number of its entries, which are slow to list.
        "open_files": os.stat("/proc/self/fd").st_size or len(os.listdir("/proc/self/fd")),
    }
