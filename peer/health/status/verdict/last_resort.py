"""Chooses what an operator should do if data is unreachable, and the missing members do not come back. No I/O.

During a ring change, only a partition's old owners are sure to have its data.
"""

from shlex import join

from peer.base.reports.steps import Step
from peer.health.status.faults.advice import step
from peer.health.status.members import Snapshot
from peer.health.status.tolerance.zones import RealZonesEpoch
from peer.health.status.verdict.outages import Outage
from peer.health.status.verdict.peer_remedies import absent
from ring.changes import aborted
from ring.eviction import lost_fragments, lost_majorities
from ring.members import Member

ACTIONS_THAT_GIVE_UP_A_DISK = (
    "start_empty",  # start the machine with empty disks
    "replace",  # mount an empty disk
    "run",  # run the command that removes the member, or that accepts another disk at its path
)


def steps_to_cancel_join(snapshot: Snapshot) -> list[Step]:
    """The steps if cancelling a join would make all data reachable again; otherwise none.

    Suppose that a new machine dies while it joins. It is a new owner of some partitions, so they may lack a majority of
    their new owners. The old owners still have everything, and aborting the change restores them (EVICT-4).
    """
    epoch, absent_ids = snapshot.epoch, absent(snapshot)
    absent_joiners = absent_ids & epoch.joining
    if not absent_joiners:
        return []
    old_owners_lack_a_majority = lost_majorities(epoch, absent_ids)  # it counts only the old owners
    if old_owners_lack_a_majority or lost_fragments(aborted(epoch), absent_ids):
        return []
    goes_on = f"Atoll goes on without {snapshot.describe(absent_joiners)}, which had not finished joining"
    return [
        step("wait", purpose=f"{goes_on}. That takes about a minute, and loses nothing"),  # "wait until ..."
        step("run", purpose="cancel the join", command="atoll ring abort", otherwise="it takes much longer"),
    ]


def steps_to_give_up_chunks(outages: list[Outage]) -> list[Step]:
    """The last resort if the cluster works, and only some pieces of files were on none but the missing members.

    Every partition has its majority, so those members can be replaced in the usual way. Only one step is offered, for
    the first outage. When that is done, status shows the next.
    """
    usual_steps = outages[0].steps_to_repair_or_replace()
    return [usual for usual in usual_steps if usual["do"] in ACTIONS_THAT_GIVE_UP_A_DISK][:1]


def steps_to_recover(snapshot: Snapshot, outages: list[Outage], *, has_lost_majority: bool) -> list[Step]:
    """The last resort if partitions lack a majority, or else if they lack fragments.

    If only the majority is lost, and the survivors have a copy of everything, the operator can force a new ring that
    consists of the survivors. In all other cases a backup must be restored.
    """
    epoch, absent_ids = snapshot.epoch, absent(snapshot)
    # The command that forces a ring needs the path of a surviving disk. A disk that is still joining will not do.
    known_ids = snapshot.disks.of_member.keys() or {member.id for member in epoch.members}
    suitable_ids = known_ids - absent_ids - epoch.joining
    survivors = [member for member in snapshot.answering if member.id in suitable_ids]
    is_data_gone = not snapshot.stranded and _is_data_gone(snapshot, absent_ids)
    if not has_lost_majority or not survivors or is_data_gone:
        # This reads "... restore your backup ... Keep the old disks as they are (PURPOSE)".
        return [step("restore", purpose="`atoll recover export` saves what is left on them")]
    if any(member.id in snapshot.read_only for member in survivors):  # they could not store the new ring
        return [step("wait", purpose="you have mended the read-only disks; status then says how to go on")]
    full_disks = snapshot.full
    survivor = min(survivors, key=lambda member: (member.id in full_disks, member.name))  # full ones last
    recover = _step_to_force_ring(snapshot, survivor, outages)
    if not snapshot.stranded:
        return [recover]
    # The export comes first, because the new ring frees the chunks of objects that it lacks. It needs all disks,
    # because an object's metadata and its chunks are on different ones.
    purpose = (
        "stop Atoll on all machines, and export the files, with a --data for each disk of the cluster (and for"
        " DIR/rows/lost, if a disk has that)"
    )
    export = step("run", purpose=purpose, command="atoll recover export --data DIR OUT")
    upload = f"force a new ring on {survivor.name}; then start all machines, and upload the missing files"
    return [export, recover | {"purpose": upload}]


def _is_data_gone(snapshot: Snapshot, absent_ids: set[str]) -> bool:
    """Whether some partition has too few fragments, or not a single copy, without the absent members."""
    # Members with a lost or old database bring back the fragments on their disks when they rejoin.
    epoch, rejoining = snapshot.epoch, snapshot.rolled_back | snapshot.disks.missing_rows
    if lost_fragments(epoch, absent_ids - rejoining - {member.id for member in snapshot.without_database}):
        return True
    table_with_old_owners = epoch.previous or epoch.table  # `previous` exists only during a change
    return any(absent_ids.issuperset(owners) for owners in table_with_old_owners.all_owners)


def _step_to_force_ring(snapshot: Snapshot, survivor: Member, outages: list[Outage]) -> Step:
    """The step that forces a new ring without the missing members, by a command on the `survivor`'s disk."""
    lost_options = [word for name in _names_of_lost(snapshot, outages) for word in ("--lost", name)]
    disk = snapshot.disks.of_member.get(survivor.id)  # only `atoll serve` reports it
    path = disk["path"] if disk else "DIR"
    command = ["atoll", "recover", "epoch", "--data", path, *lost_options, "--accept-data-loss"]
    recover = step("recover" if disk else "run", machine=survivor.zone, command=join(command))
    may_be_mirror = len(snapshot.epoch.members) == 2 and len(snapshot.machines) == 1
    if may_be_mirror:
        # Two disks of one machine are an exception to the rule of majorities: if one fails, the other goes on alone.
        # Suppose that disk A failed, and B went on for a week. Now B is missing, and A is back, but a week behind.
        # The step then reads "... the latest changes may be lost (PURPOSE)".
        recover["purpose"] = "if the missing disk ran alone, all that was written meanwhile"
    elif snapshot.rolled_back or snapshot.damaged:  # the disks, too, may be old or incomplete
        recover["purpose"] = "restore from your backup what is missing or damaged then"
    return recover


def _names_of_lost(snapshot: Snapshot, outages: list[Outage]) -> list[str]:
    """The arguments for `--lost`. If a whole machine is down, its name normally stands for all its members.

    But suppose that a disk was moved from machine A to B, and that A is lost. The stored ring still has that disk on A.
    The command reads only the stored ring, so `--lost A` would give up the moved disk, too. Each member is named then.
    """
    # Status replaces the stored ring with a corrected copy, of this type, only if it has noticed such a disk.
    some_disk_was_moved = isinstance(snapshot.epoch, RealZonesEpoch)
    if some_disk_was_moved and not snapshot.stranded:
        return [member.name for outage in outages for member in outage.members]
    return snapshot.stranded or [outage.name_in_command() for outage in outages]
