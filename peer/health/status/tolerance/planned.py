"""Words the sentences in the plan of a ring change that say where the data will be, and what may then fail.

`wanted` is the ring after the change. The members in `dead` are down now, and are assumed to stay down.
"""

from collections.abc import Collection

from peer.base.words import counted, with_verb
from peer.health.status.capacity.forecast import is_mirror
from peer.health.status.tolerance.spread import Spread, permanent_loss_remark
from ring.epoch import Epoch
from ring.seats import Seats


def describe_planned_ring(wanted: Epoch, dead: Collection[str], served: Collection[str] = ()) -> str:
    """Describe a planned ring without an erasure code.

    `served` are the members that the supervisor `atoll serve` runs, unlike peers that were started one by one. That
    matters for a ring of just two disks. Both are needed for a majority, but under one supervisor they form a *mirror*,
    in which either disk goes on alone if the other fails.
    """
    spread, copies = Spread.after(wanted), wanted.table.width
    keepers = counted(len(spread.machines), "machine keeps", "machines keep")
    layout = f"Afterwards {keepers} {counted(copies, 'copy', 'copies')} of everything"
    if len(spread.machines) > 1 and (most_on_one_machine := max(spread.max_copies.values())) > 1:
        layout += f", {most_on_one_machine} of them on one machine"

    machines_may_fail, disks_may_fail = spread.margin(dead).machines, spread.spare(dead)
    down_names = _names_of_dead_owners(wanted, spread, dead)
    if machines_may_fail > 0:
        subject = "One machine" if machines_may_fail == 1 else f"{machines_may_fail} machines"
        if disks_may_fail > machines_may_fail:
            subject += f" or {disks_may_fail} disks"
        tolerance = f"{subject} may fail"
    elif copies > 2 and down_names:  # with fewer copies, their return would not help
        tolerance = f"No machine may fail while {with_verb(down_names)} down"
    elif disks_may_fail > 1:
        tolerance = f"{disks_may_fail} disks may fail, but no machine"
    elif disks_may_fail == 1 or (is_mirror(wanted, served) and not down_names):
        tolerance = "A disk may fail, but no machine"
    else:
        tolerance = "Nothing may fail"
    # The remark is empty unless fewer disks may be lost for good than may be down for a while.
    return join_clauses(f"{layout}. {tolerance}", permanent_loss_remark(wanted, dead, disks_may_fail))


def describe_planned_code(wanted: Epoch, seats: Seats, dead: Collection[str], by_machine: bool) -> str:
    """Describe a planned ring with an erasure code.

    `seats` has the code, and one row for each partition. A row names the member that holds each fragment, or has None
    if there are too few members. `by_machine` says whether to speak of machines and disks, rather than of peers.
    """
    code, machine_of = seats.code, {member.id: member.zone for member in wanted.members}
    fragments = Spread((filter(None, row) for row in seats.rows), machine_of, least=code.k)
    metadata = Spread.after(wanted)  # it is stored as copies even under a code

    holder_count, machine_count = len(fragments.owners), len(fragments.machines)
    holders_text = counted(machine_count, "machine") if by_machine else counted(holder_count, "peer")
    layout = f"Afterwards large objects are stored as {code} on {holders_text}"
    if seats.vacant:  # some rows have a None
        layout += f", with only {holder_count} of their {code.width} fragments"
    elif machine_count > 1 and (most_on_one_machine := max(fragments.max_copies.values())) > code.m:
        layout += f", up to {most_on_one_machine} fragments on one machine"

    peers_may_fail = max(0, min(metadata.spare(dead), fragments.spare(dead)))
    machines_may_fail = None
    if by_machine:
        machines_may_fail = max(0, min(metadata.margin(dead).machines, fragments.margin(dead).machines))
    if down_names := _names_of_dead_owners(wanted, fragments, dead):
        impact = describe_client_impact(peers_may_fail, machines_may_fail)
        return f"{layout}. {impact} while {with_verb(down_names)} down."
    impact = describe_client_impact(peers_may_fail, machines_may_fail, article="a")
    remark = permanent_loss_remark(wanted, dead, peers_may_fail, "disk" if by_machine else "peer")
    return join_clauses(f"{layout}. {impact}", remark)


def _names_of_dead_owners(wanted: Epoch, spread: Spread, dead: Collection[str]) -> list[str]:
    return [member.name for member in wanted.members if member.id in spread.owners and member.id in dead]


def describe_client_impact(
    peers_may_fail: int, machines_may_fail: int | None, article: str = "another", needed: str = ""
) -> str:
    """Say which failures clients would notice. If `machines_may_fail` is None, speak only of peers.
    `needed` names the machines that must not fail, if others may."""
    noun = "peer" if machines_may_fail is None else "disk"
    if not peers_may_fail:
        return f"Some requests fail if {article} {noun} does"
    if peers_may_fail == 1:
        peers, verb = noun, "fails"
    else:
        peers, verb = f"{peers_may_fail} {noun}s", "fail"
    if machines_may_fail is None:
        return f"Reads and writes continue if any {peers} {verb}"
    if machines_may_fail == 0:
        return f"Reads and writes continue if any {peers} {verb}, but not if {needed or 'a machine'} does"
    machines = "machine" if peers_may_fail == 1 else counted(machines_may_fail, "machine")
    return f"Reads and writes continue if any {peers} or {machines} {verb}"


def join_clauses(*clauses: str) -> str:
    """Join the clauses that are not empty with semicolons, and add a full stop."""
    return f"{'; '.join(filter(None, clauses))}."
