"""Presents status by machine: each machine's state, the faults that its peers share, and who joins or leaves."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.reports.records import Disk, Machine, Node, Severity
from peer.health.status.faults.codes import CODES
from peer.health.status.faults.fault import Fault
from peer.health.status.members import Snapshot
from peer.health.status.tolerance.coding import Coded
from peer.health.status.tolerance.spread import Spread
from peer.health.status.verdict.keyless import Keyless
from ring.members import LEAVING


def machine_states(
    snapshot: Snapshot, spread: Spread, nodes: Sequence[Node], coded: Coded | None = None
) -> list[Machine]:
    """The state of each machine, and whether the cluster would survive its failure (`may_fail`)."""
    # Members that are down, behind or still fetching chunks count as failed already, and so do cut links. Full members
    # count too, because writes could not go on with them.
    unreliable_members = snapshot.lacking_or_spreading | snapshot.full
    tolerance = snapshot.reach_with_doubts.margin(spread, unreliable_members)
    if coded:
        tolerance = coded.margin(tolerance)
    needed_for_data = tolerance.needed  # each of these machines is needed by some partition
    keyless = Keyless(snapshot)  # knows which peers lack the master key
    machines: list[Machine] = []
    for name in snapshot.machines:
        peers = [node for node in nodes if node["zone"] == name]
        unused_disks = [disk for (machine, _), disk in snapshot.disks.others.items() if machine == name]
        is_down = all(node["standing"]["down"] for node in peers)
        is_awaited = all(node["id"] in snapshot.awaited for node in peers)
        is_last_with_master_key = keyless.needs({node["id"] for node in peers})
        machines.append(
            {
                "name": name,
                "word": _state_text(peers, unused_disks),
                "look": URGENT if is_down and not is_awaited else _severity(peers, unused_disks),
                "down": is_down,
                "may_fail": name not in needed_for_data and not is_last_with_master_key,
                "other_disks": sorted(unused_disks, key=lambda disk: disk["path"]),
            }
        )
    return machines


def _severity(peers: Sequence[Node], unused_disks: Sequence[Disk]) -> Severity:
    severities = {node["standing"]["look"] for node in peers} | {disk["look"] for disk in unused_disks}
    return FINE if severities == {FINE} else CAUTION


def _state_text(peers: Sequence[Node], unused_disks: Sequence[Disk]) -> str:
    """The state that a machine's peers share, or else a count such as "1 of 4 down" or "3 of 4 well"."""
    states = Counter(node["standing"]["word"] for node in peers)
    usual_state, _ = states.most_common(1)[0]
    down = sum(node["standing"]["down"] and node["standing"]["look"] == URGENT for node in peers)
    unwell = sum(node["standing"]["look"] != FINE for node in peers)
    bad_unused = sum(disk["look"] != FINE for disk in unused_disks)
    only_unused_are_bad = bad_unused and not unwell
    if down == len(peers) or (len(states) == 1 and not only_unused_are_bad):
        return usual_state
    if down:
        return f"{down} of {len(peers)} down"
    if unwell:
        return f"{len(peers) - unwell} of {len(peers)} well"
    return f"{len(peers)} of {len(peers) + bad_unused} in use" if bad_unused else "alive"


def merge_by_machine(snapshot: Snapshot, faults: list[Fault]) -> list[Fault]:
    """If all peers of a machine have the same fault with the same figures, report it once, for the machine."""
    zones = {member.name: member.zone for member in snapshot.epoch.members}
    by_machine: dict[tuple[str, type[Fault]], list[Fault]] = {}
    for fault in faults:
        if CODES[fault.code].per_machine and fault.node in zones:
            by_machine.setdefault((zones[fault.node], type(fault)), []).append(fault)
    merged: set[int] = set()
    for (machine, _), (first, *others) in by_machine.items():
        is_shared_by_all = len(others) == len(snapshot.machines[machine]) - 1
        if others and is_shared_by_all and all(other.figures == first.figures for other in others):
            first.machine = machine
            merged.update(map(id, others))
    return [fault for fault in faults if id(fault) not in merged]


# --- peers that join or leave. If a whole machine does, its name stands for its peers.


def queued(snapshot: Snapshot) -> list[str]:
    """The peers that wait to be admitted to the ring."""
    members = {member.name for member in snapshot.epoch.everybody}
    arrivals = (
        (name, zone)
        for member in snapshot.answering
        for name, zone in snapshot.info(member.id).get("arriving", {}).items()
        if name not in members
    )
    return _peers_or_machines(snapshot, arrivals, snapshot.machines)


def joining(snapshot: Snapshot) -> list[str]:
    """The living or awaited members that the current change of the ring adds, followed by those that are `queued`."""
    epoch, names = snapshot.epoch, []
    is_ring_changing = epoch.kind == "joint"
    if is_ring_changing:
        ids = epoch.joining - (snapshot.dead - snapshot.awaited)
        new = ((member.name, member.zone) for member in epoch.members if member.id in ids)
        names = _peers_or_machines(snapshot, new, {member.zone for member in epoch.previous_members})
    return list(dict.fromkeys((*names, *queued(snapshot))))


def leaving(snapshot: Snapshot) -> list[str]:
    """The running members that an operator is removing. A member with an unusable disk does not run."""
    staying_machines = {member.zone for member in snapshot.epoch.members if member.state != LEAVING}
    leavers = (
        (member.name, member.zone)
        for member in snapshot.living
        if member.state == LEAVING and not snapshot.disks.is_unusable(member.id)
    )
    return _peers_or_machines(snapshot, leavers, staying_machines)


def _peers_or_machines(
    snapshot: Snapshot, peers: Iterable[tuple[str, str]], lasting_machines: Collection[str]
) -> list[str]:
    """Name each (peer, machine). If status groups the peers by machine, a machine that joins or leaves as a whole
    stands for its peers. `lasting_machines` are the others, which are in the ring both before and after."""
    return sorted(
        {
            zone if snapshot.by_machine and zone and zone not in lasting_machines else name
            for name, zone in peers
        }
    )
