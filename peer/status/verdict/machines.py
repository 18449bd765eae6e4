"""The cluster's health by machine. A machine is a zone of the ring: the peers that fail together.

This module has the state of each machine, the remedies for peers that are down, and the rules for the warning that no
machine may fail. The remedies are also used if the cluster is not shown by machine (`Snapshot.by_machine`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from shlex import quote
from typing import Final

from peer.base.addresses import is_loopback
from peer.base.remedies import TWO_MACHINES
from peer.base.words import counted, with_verb
from peer.reports.advice import GO_ALONG, INVITATION, Advice, Step, advice, step
from peer.reports.records import Disk, Machine, Node, Reason
from peer.status import health_texts as texts
from peer.status.capacity.forecast import is_mirror
from peer.status.capacity.shortage import steps_for_room
from peer.status.members import Snapshot
from peer.status.node_status import CAUTION, FINE, URGENT
from peer.status.tolerance.coding import Coded, add_disks_step, join_clauses
from peer.status.tolerance.spread import Spread, permanent_loss_remark
from peer.status.verdict.keyless import Keyless
from ring.changes import too_few_for
from ring.epoch import Epoch
from ring.eviction import lost_fragments, lost_majorities, waits_for
from ring.members import ACTIVE, DRAINING, LEAVING, Member

OF_A_MACHINE: Final = frozenset(name for name, code in texts.CODES.items() if code.per_machine)


def machine_states(
    snapshot: Snapshot, spread: Spread, nodes: Sequence[Node], coded: Coded | None = None
) -> list[Machine]:
    """The state of each machine, for /v1/cluster."""
    margin = snapshot.reach.margin(spread, snapshot.lacking_or_spreading | snapshot.full)
    needed = (coded.margin(margin) if coded else margin).needed
    keyless = Keyless(snapshot)
    machines: list[Machine] = []
    for name in snapshot.machines:
        peers = [node for node in nodes if node["zone"] == name]
        other_disks = [disk for (machine, _), disk in snapshot.disks.others.items() if machine == name]
        is_down = all(node["standing"]["down"] for node in peers)
        severities = {node["standing"]["look"] for node in peers} | {disk["look"] for disk in other_disks}
        machines.append(
            {
                "name": name,
                "word": _state_text(peers, other_disks),
                "look": URGENT if is_down else FINE if severities == {FINE} else CAUTION,
                "down": is_down,
                "may_fail": name not in needed and not keyless.needs({node["id"] for node in peers}),
                "other_disks": sorted(other_disks, key=lambda disk: disk["path"]),
            }
        )
    return machines


def _state_text(peers: Sequence[Node], other_disks: Sequence[Disk]) -> str:
    """The state that a machine's peers share, or else how many of its disks are in trouble."""
    states = Counter(node["standing"]["word"] for node in peers)
    down = sum(node["standing"]["down"] for node in peers)
    unwell = sum(node["standing"]["look"] != FINE for node in peers)
    unused = sum(disk["look"] != FINE for disk in other_disks)
    if down == len(peers) or (len(states) == 1 and (unwell or not unused)):
        return states.most_common(1)[0][0]
    if down:
        return f"{down} of {len(peers)} down"
    if unwell:
        return f"{len(peers) - unwell} of {len(peers)} well"
    return f"{len(peers)} of {len(peers) + unused} in use" if unused else "alive"


def merge_by_machine(snapshot: Snapshot, reasons: list[Reason]) -> list[Reason]:
    """If all peers of a machine have the same fault with the same details, report it once, for the machine."""
    zones = {member.name: member.zone for member in snapshot.epoch.members}

    def without_peer(reason: Reason) -> tuple[str, str, str]:
        peer = reason.get("node", "")
        return reason["code"], zones.get(peer, ""), reason["message"].removeprefix(peer)

    counts = Counter(without_peer(reason) for reason in reasons if reason["code"] in OF_A_MACHINE)
    result, seen = [], set()
    for reason in reasons:
        _, machine, rest_of_message = key = without_peer(reason)
        if not 1 < counts[key] == len(snapshot.machines.get(machine, ())):
            result.append(reason)
        elif key not in seen:
            seen.add(key)
            result.append(reason | {"machine": machine, "message": machine + rest_of_message})
    return result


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
    """The living members that the current change of the ring adds, followed by those that are `queued`."""
    epoch, names = snapshot.epoch, []
    if epoch.kind == "joint":
        new = ((member.name, member.zone) for member in snapshot.living if member.id in epoch.joining)
        names = _peers_or_machines(snapshot, new, {member.zone for member in epoch.previous_members})
    return list(dict.fromkeys((*names, *queued(snapshot))))


def leaving(snapshot: Snapshot) -> list[str]:
    """The running members that an operator is removing."""
    staying_machines = {member.zone for member in snapshot.epoch.members if member.state != LEAVING}
    leavers = (
        (member.name, member.zone)
        for member in snapshot.living
        if member.state == LEAVING and not snapshot.disks.is_unusable(member.id)
    )
    return _peers_or_machines(snapshot, leavers, staying_machines)


def _peers_or_machines(
    snapshot: Snapshot, peers: Iterable[tuple[str, str]], unaffected_machines: Collection[str]
) -> list[str]:
    return sorted(
        {
            zone if snapshot.by_machine and zone and zone not in unaffected_machines else name
            for name, zone in peers
        }
    )


# --- remedies for peers that are down


def absent(snapshot: Snapshot) -> set[str]:
    """The members that do not vote, except those that are running and recovering."""
    return {
        member
        for member in snapshot.non_voting
        if member in snapshot.dead or not snapshot.healing(member).get("recovering")
    }


def remedy_for_down_peer(snapshot: Snapshot, member: Member) -> str:
    """The remedy for a member that is down for an unknown cause, while the others have a majority."""
    machine = member.zone
    siblings = [other for other in snapshot.answering if other.zone == machine]
    if not siblings and snapshot.by_machine:
        removal = _removal(snapshot, snapshot.machines[machine], machine_argument(snapshot, machine))
        return f"Start {machine} again.{removal}"
    removal = _removal(snapshot, [member], member.name)
    # The peers of one `atoll serve` share their API port. Hosts are not compared: a replaced machine has a new address.
    ports = {
        snapshot.views.get(other.id, other).api_port
        for other in siblings
        if other.id in snapshot.disks.served
    }
    if machine in snapshot.setup_machines or snapshot.views.get(member.id, member).api_port in ports:
        return f"Give the disk of {member.name} to Atoll on {machine} again.{removal or _if_disk_is_lost(snapshot, member)}"
    replace = _join_command(snapshot, "peer --data DIR", f" --replace {quote(member.name)}")
    alternative = removal or f" If its disk is lost, start a new peer in its place: `{replace}`. {GO_ALONG}."
    return f"Start {member.name} again.{alternative}"


def _if_disk_is_lost(snapshot: Snapshot, member: Member) -> str:
    """For a member that is not `removable`, and whose path `atoll serve` no longer has. No new disk can take over that
    path, so in the end it must be removed. Several members cannot be removed one by one if the erasure code would then
    lack a disk (SEAT-4)."""
    epoch = snapshot.epoch
    remaining = [other for other in epoch.members if other.id not in snapshot.dead]
    if too_few_for(remaining, epoch.replicas) or (
        _too_few_for_code(epoch, remaining) and len(snapshot.dead) > 1
    ):
        return " If it is lost, add an empty disk; status then says how to remove the old one."
    if epoch.kind == "joint" and not waits_for(epoch, member.id):
        return " If it is lost, wait until the ring has changed; status then says how to remove it."
    return f" Only if it is lost for good: `atoll node remove {quote(member.name)}`."


def _removal(snapshot: Snapshot, members: Sequence[Member], argument: str) -> str:
    if not removable(snapshot, {member.id for member in members}):
        return ""
    return f" If it will not return: `atoll node remove {quote(argument)}`."


def removable(snapshot: Snapshot, gone: Collection[str]) -> bool:
    """Whether a cluster that has its majorities can go on without the members in `gone`.

    It cannot during a change of the ring that must end first, or if dead members may have the only fragments of a chunk.
    Nor can it if too few living members would remain, because the removal would then wait for the other dead ones.
    """
    epoch = snapshot.epoch
    if epoch.kind == "joint" and not waits_for(epoch, *gone):
        return False
    remaining = [
        member for member in epoch.members if member.id not in gone and member.id not in snapshot.dead
    ]
    too_few = too_few_for(remaining, epoch.replicas) or _too_few_for_code(epoch, remaining)
    return not (too_few or snapshot.with_misplaced & snapshot.dead)


def _too_few_for_code(epoch: Epoch, members: Sequence[Member]) -> bool:
    return epoch.code is not None and sum(member.state == ACTIVE for member in members) < epoch.code.width


def remedy_for_lost_majority(snapshot: Snapshot) -> str:
    """The remedy for partitions without a majority; "" if no member is missing."""
    absent_ids = absent(snapshot)
    missing = {member.id for member in snapshot.epoch.members if member.id in absent_ids}
    if not missing:
        return ""
    see_manual = 'see "A lost majority" in docs/troubleshoot.md.'
    if absent_ids & snapshot.rolled_back:
        others = absent_ids - snapshot.rolled_back
        first = f"Bring back {snapshot.describe(others)}, or" if others else "To go on,"
        return f"A peer that was rolled back does not vote. {first} {see_manual}"
    remedy = f"{'Bring back' if snapshot.by_machine else 'Start'} {snapshot.describe(missing)}."
    if _any_one_is_enough(snapshot, missing):
        remedy += " One of them is enough."
    return f"{remedy} If that cannot be done, {see_manual}"


def _any_one_is_enough(snapshot: Snapshot, missing: set[str]) -> bool:
    """Whether several machines or peers are missing, and all data is available again once any one of them is back."""
    epoch = snapshot.epoch
    groups: list[set[str]] = []
    for members in snapshot.machines.values():
        ids = {member.id for member in members}
        groups += [ids] if snapshot.by_machine and ids <= missing else [{id} for id in ids & missing]
    if len(groups) < 2 or epoch.kind != "final" or epoch.unsettled or snapshot.without_database:
        return False
    return not any(
        (2 * len(dead) >= epoch.table.width and lost_majorities(epoch, dead)) or lost_fragments(epoch, dead)
        for dead in (snapshot.non_voting - returned for returned in groups)
    )


def remedy_to_continue_alone(machine: str, path: str, lost: str, *, service: bool) -> str:
    """The advice to continue with the disk at `path` alone, without the disk or machine `lost`."""
    command = f"atoll recover epoch --data {quote(path)} --lost {quote(lost)} --accept-data-loss"
    recover = step(
        "recover", machine=machine, command=command, otherwise="it is lost for good", service=service
    )
    return advice(recover)["remedy"]


def machine_argument(snapshot: Snapshot, machine: str) -> str:
    """How to name a machine in a command. It needs a prefix if the name could also mean a single peer."""
    namesakes = [member for member in snapshot.epoch.members if member.name == machine]
    return f"machine:{machine}" if namesakes and namesakes != snapshot.machines[machine] else machine


# --- remedies that add peers


def remedy_to_add_peer(snapshot: Snapshot) -> str:
    """The remedy for fewer peers than replicas, if they are started one by one."""
    return f"Start another peer: `{_join_command(snapshot, 'peer --data DIR')}`. {GO_ALONG}."


def add_disks_or_machine(snapshot: Snapshot, disks: int) -> Advice:
    return advice(add_disks_step(snapshot, disks), add_machine(snapshot) | {"otherwise": "no disk fits in"})


def add_machine(snapshot: Snapshot) -> Step:
    """The step with the simplest command that lets a new machine join this cluster."""
    add = step("add_machine", command=_join_command(snapshot, "serve DIR..."))
    first = snapshot.epoch.members[0]
    if len(snapshot.machines) == 1 and is_loopback(snapshot.addresses(first)["host"]):
        command = "atoll serve DIR... --join THIS-HOST,NEW-HOST --cluster-key-file FILE"
        add = step("add_machine", machine=first.zone, command=f"{command} {_tls_options(snapshot, first)}")
    elif hosts := [
        snapshot.addresses(member)["host"] for member in snapshot.answering if _can_invite(snapshot, member)
    ]:
        add = step("add_machine", command=f"ssh {quote(f'root@{min(hosts)}')} {INVITATION}")
    return add | {"purpose": TWO_MACHINES} if len(snapshot.machines) == 1 else add


def _can_invite(snapshot: Snapshot, member: Member) -> bool:
    """Whether `atoll setup` has installed the member's machine, and other machines can reach it."""
    machine = snapshot.info(member.id).get("machine")
    return bool(machine and machine.get("service")) and not is_loopback(snapshot.addresses(member)["host"])


def _join_command(snapshot: Snapshot, subcommand: str, more_options: str = "") -> str:
    seed = min(
        snapshot.epoch.members,
        key=lambda member: (not snapshot.is_living(member.id), member.zone, member.name),
    )
    addresses = snapshot.addresses(seed)
    command = f"atoll {subcommand} --join {addresses['peer_address']} --cluster-key-file FILE{more_options}"
    if addresses["api_url"].startswith("https:"):
        return f"{command} {_tls_options(snapshot, seed)}"
    return command if is_loopback(addresses["host"]) else f"{command} --insecure"  # as the seed was started


def _tls_options(snapshot: Snapshot, model: Member) -> str:
    certificate = snapshot.info(model.id).get("tls")
    return "--tls-cert CERT --tls-key KEY" if certificate and certificate["mode"] == "files" else "--tls auto"


# --- rules about what may fail


def tolerance_warnings(snapshot: Snapshot, spread: Spread, tolerates: int) -> list[Reason]:
    """The warning that no disk or no machine may fail, if it applies. `tolerates` is how many peers may fail."""
    epoch = snapshot.epoch
    if epoch.table.width < 3 and epoch.kind == "final":
        return [] if tolerates else [_too_few_copies(snapshot, spread)]
    if len(spread.machines) < 2:  # it needs no warning that the only machine may not fail
        return []
    shared = max(spread.max_copies.values())
    if shared > 1 and not spread.margin().machines:
        needed = sorted(spread.margin().needed)
        warning = texts.copies_share_machine(needed, len(spread.machines), shared, epoch.table.width)
        warning.update(advice(_step_for_another_machine(snapshot, spread)))
        return [warning]
    if tolerates and snapshot.reach.margin(spread, snapshot.lacking_or_spreading).machines <= 0:
        return [texts.no_machine_until_repaired(has_fragments=False)]
    return []


def _step_for_another_machine(snapshot: Snapshot, spread: Spread) -> Step:
    drained = {member.zone for member in snapshot.epoch.members if member.state == DRAINING} - spread.machines
    if drained:
        return texts.undrain(min(drained), machine_argument(snapshot, min(drained)))
    return add_machine(snapshot)


def _too_few_copies(snapshot: Snapshot, spread: Spread) -> Reason:
    """The warning for one or two copies, with the remedy that fits the number of disks and machines."""
    copies, disks = snapshot.epoch.table.width, len(spread.owners)
    warning = (
        texts.one_copy(disks)
        if copies == 1
        else texts.two_copies(disks, has_fragments=snapshot.has_fragments)
    )
    if copies == 2 and snapshot.info(snapshot.me).get("mirrors") is not None:
        warning = texts.mirror_comparing()
    elif out_of_room := copies_waiting_warning(snapshot.epoch, snapshot):
        warning = out_of_room[0] | {"code": warning["code"], "message": warning["message"]}
    if copies == len(spread.machines) == 2:
        warning["message"] = texts.machines_needed(sorted(spread.margin().needed), 2)
        warning.pop("case", None)
        if disks == 2:
            warning.update(advice(add_machine(snapshot)))
    return warning


def copies_waiting_warning(epoch: Epoch, snapshot: Snapshot | None = None) -> list[Reason]:
    """The warning that more copies are wanted, and there are enough disks for them, but they did not fit."""
    possible = min(epoch.wanted_replicas, sum(member.state == ACTIVE for member in epoch.members))
    if epoch.replicas >= possible:
        return []
    steps = None
    if snapshot is not None and snapshot.disks.of_member and "storage" in snapshot.info(snapshot.me):
        steps = steps_for_room(snapshot)
    return [texts.copies_waiting(epoch.replicas, possible, steps)]


def describe_planned_ring(wanted: Epoch, dead: Collection[str], served: Collection[str] = ()) -> str:
    """Describe a planned ring: where it keeps the copies, and what may fail if the `dead` members are still dead then.
    `served` are the members that run under `atoll serve`."""
    spread, copies = Spread.after(wanted), wanted.table.width
    keepers = counted(len(spread.machines), "machine keeps", "machines keep")
    layout = f"Afterwards {keepers} {counted(copies, 'copy', 'copies')} of everything"
    if len(spread.machines) > 1 and (shared := max(spread.max_copies.values())) > 1:
        layout += f", {shared} of them on one machine"
    machines, disks = spread.margin(dead).machines, spread.spare(dead)
    down = [member.name for member in wanted.members if member.id in spread.owners and member.id in dead]
    if machines > 0:
        subject = "One machine" if machines == 1 else f"{machines} machines"
        may_fail = f"{subject} or {disks} disks may fail" if disks > machines else f"{subject} may fail"
    elif copies > 2 and down:
        may_fail = f"No machine may fail while {with_verb(down)} down"
    elif disks > 0 or (is_mirror(wanted, served) and not down):
        may_fail = f"{f'{disks} disks' if disks > 1 else 'A disk'} may fail, but no machine"
    else:
        may_fail = "Nothing may fail"
    return join_clauses(f"{layout}. {may_fail}", permanent_loss_remark(wanted, dead, disks))


# Former names, kept for programs that import them.
listed = machine_states
merged = merge_by_machine
revive = remedy_for_down_peer
regain = remedy_for_lost_majority
going_on = remedy_to_continue_alone
grow = remedy_to_add_peer
exposed = tolerance_warnings
waiting = copies_waiting_warning
afterwards = describe_planned_ring
