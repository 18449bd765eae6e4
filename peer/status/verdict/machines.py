"""The cluster by machine: how each is doing, what to say if none may fail, and one message for what all its peers have.

Used where `Snapshot.by_machine` holds; the remedies for peers that are down, everywhere. A machine is a zone.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from shlex import quote
from typing import Final

from peer.base.addresses import is_loopback
from peer.base.remedies import COMPARING, TWO_MACHINES
from peer.base.words import counted, names, with_verb
from peer.reports.advice import GO_ALONG, INVITATION, Advice, Step, advice, step
from peer.reports.records import Machine, Node, Reason
from peer.status.capacity.forecast import is_mirror
from peer.status.capacity.shortage import steps_for_room
from peer.status.members import Snapshot
from peer.status.node_status import ACT, FINE, MIND
from peer.status.tolerance.coding import Coded, add_disks_step, sentence
from peer.status.tolerance.spread import Spread, for_good
from peer.status.verdict.keyless import Keyless
from ring.changes import too_few_for
from ring.epoch import Epoch
from ring.eviction import lost_fragments, lost_majorities, waits_for
from ring.members import ACTIVE, DRAINING, LEAVING, Member

OF_A_MACHINE: Final = frozenset(
    {
        "silent",
        "catching_up",
        "old_version",
        "clock_skew",
        "tls_certificate",
        "encryption_key",
        "disk_full",
        "codec_slow",
        "cannot_restart",
    }
)
"""Codes that are told once if all peers of a machine have them in the same words."""


def listed(
    snapshot: Snapshot, spread: Spread, nodes: Sequence[Node], coded: Coded | None = None
) -> list[Machine]:
    margin = snapshot.reach.margin(spread, snapshot.lacking_or_spreading | snapshot.full)
    needed = (coded.margin(margin) if coded else margin).needed
    keyless = Keyless(snapshot)
    found: list[Machine] = []
    for name in snapshot.machines:
        own = [node for node in nodes if node["zone"] == name]
        others = [disk for (machine, _), disk in snapshot.disks.others.items() if machine == name]
        words = Counter(node["standing"]["word"] for node in own)
        down = sum(node["standing"]["down"] for node in own)
        looks = {node["standing"]["look"] for node in own} | {disk["look"] for disk in others}
        unwell = sum(node["standing"]["look"] != FINE for node in own)
        if down == len(own) or (len(words) == 1 and (unwell or looks == {FINE})):
            word = words.most_common(1)[0][0]
        elif down:
            word = f"{down} of {len(own)} down"
        elif unwell:
            word = f"{len(own) - unwell} of {len(own)} well"
        elif unused := sum(disk["look"] != FINE for disk in others):
            word = f"{len(own)} of {len(own) + unused} in use"
        else:
            word = "alive"
        found.append(
            {
                "name": name,
                "word": word,
                "look": ACT if down == len(own) else FINE if looks == {FINE} else MIND,
                "down": down == len(own),
                "may_fail": name not in needed and not keyless.needs({node["id"] for node in own}),
                "other_disks": sorted(others, key=lambda disk: disk["path"]),
            }
        )
    return found


def merged(snapshot: Snapshot, reasons: list[Reason]) -> list[Reason]:
    """The reasons, with one for a machine in place of the same one for each of its peers."""
    zones = {member.name: member.zone for member in snapshot.epoch.members}

    def general(reason: Reason) -> tuple[str, str, str]:
        node = reason.get("node", "")
        return reason["code"], zones.get(node, ""), reason["message"].removeprefix(node)

    times = Counter(general(reason) for reason in reasons if reason["code"] in OF_A_MACHINE)
    found, told = [], set()
    for reason in reasons:
        _, machine, words = key = general(reason)
        if not 1 < times[key] == len(snapshot.machines.get(machine, ())):
            found.append(reason)
        elif key not in told:
            told.add(key)
            found.append(reason | {"machine": machine, "message": machine + words})
    return found


# --- who comes and goes


def queued(snapshot: Snapshot) -> list[str]:
    """The peers that wait to be admitted, by their machine's name if that is new."""
    members = {member.name for member in snapshot.epoch.everybody}
    told = (
        one for member in snapshot.answering for one in snapshot.info(member.id).get("arriving", {}).items()
    )
    return _called(snapshot, (one for one in told if one[0] not in members), snapshot.machines)


def joining(snapshot: Snapshot) -> list[str]:
    """The living members that the change under way adds, named likewise, and then those `queued`."""
    epoch, some = snapshot.epoch, []
    if epoch.kind == "joint":
        new, old = epoch.joining, {member.zone for member in epoch.previous_members}
        some = _called(snapshot, ((one.name, one.zone) for one in snapshot.living if one.id in new), old)
    return list(dict.fromkeys((*some, *queued(snapshot))))


def leaving(snapshot: Snapshot) -> list[str]:
    """The living members that an operator removes, by their machine's name if none of its members stays."""
    staying = {one.zone for one in snapshot.epoch.members if one.state != LEAVING}
    running = (one for one in snapshot.living if one.state == LEAVING and not snapshot.disks.ails(one.id))
    return _called(snapshot, ((one.name, one.zone) for one in running), staying)


def _called(snapshot: Snapshot, peers: Iterable[tuple[str, str]], kept: Collection[str]) -> list[str]:
    """Of pairs of name and zone, the zones; the names where the zone is in `kept`, or machines are not shown."""
    return sorted(
        {zone if snapshot.by_machine and zone and zone not in kept else name for name, zone in peers}
    )


# --- what to do about peers that are down


def absent(snapshot: Snapshot) -> set[str]:
    """The members that do not vote, except those that run and recover."""
    return {
        one
        for one in snapshot.non_voting
        if one in snapshot.dead or not snapshot.healing(one).get("recovering")
    }


def revive(snapshot: Snapshot, member: Member) -> str:
    """The remedy for a member that is down, and whose disk is not known to be the cause, while there is a majority."""
    machine, disks = member.zone, snapshot.disks
    answering = [one for one in snapshot.answering if one.zone == machine]
    if not answering and snapshot.by_machine:
        removal = _removal(snapshot, snapshot.machines[machine], typed(snapshot, machine))
        return f"Start {machine} again.{removal}"
    removal = _removal(snapshot, [member], member.name)
    # The peers of a supervisor share their port. Their host may differ, as a machine's successor has another address.
    ports = {snapshot.views.get(one.id, one).api_port for one in answering if one.id in disks.served}
    if machine in snapshot.setup_machines or snapshot.views.get(member.id, member).api_port in ports:
        other = removal or _if_lost(snapshot, member)
        return f"Give the disk of {member.name} to Atoll on {machine} again.{other}"
    replace = _joining(snapshot, "peer --data DIR", f" --replace {quote(member.name)}")
    other = removal or f" If its disk is lost, start a new peer in its place: `{replace}`. {GO_ALONG}."
    return f"Start {member.name} again.{other}"


def _if_lost(snapshot: Snapshot, member: Member) -> str:
    """For a disk that its machine no longer has, and that is not `removable`. No new disk will take its place, so
    removal is the only way on. Several cannot be removed one by one if the code would then lack a disk (SEAT-4)."""
    epoch = snapshot.epoch
    left = [one for one in epoch.members if one.id not in snapshot.dead]
    vacates = epoch.code is not None and sum(one.state == ACTIVE for one in left) < epoch.code.width
    if too_few_for(left, epoch.replicas) or (vacates and len(snapshot.dead) > 1):
        return " If it is lost, add an empty disk; status then says how to remove the old one."
    if epoch.kind == "joint" and not waits_for(epoch, member.id):
        return " If it is lost, wait until the ring has changed; status then says how to remove it."
    return f" Only if it is lost for good: `atoll node remove {quote(member.name)}`."


def _removal(snapshot: Snapshot, gone: Sequence[Member], name: str) -> str:
    """A sentence with the command that removes these members; "" unless they are `removable`."""
    if not removable(snapshot, {one.id for one in gone}):
        return ""
    return f" If it will not return: `atoll node remove {quote(name)}`."


def removable(snapshot: Snapshot, gone: Collection[str]) -> bool:
    """Whether a cluster that has its majorities can go on without these members. Not if too few living ones would be
    left, because the removal would wait for the other dead; nor during a change that must end first; nor if the dead
    may have the only fragments of a chunk."""
    epoch = snapshot.epoch
    if epoch.kind == "joint" and not waits_for(epoch, *gone):
        return False
    left = [one for one in epoch.members if one.id not in gone and one.id not in snapshot.dead]
    vacates = epoch.code is not None and sum(one.state == ACTIVE for one in left) < epoch.code.width
    return not (too_few_for(left, epoch.replicas) or vacates or snapshot.with_misplaced & snapshot.dead)


def _joining(snapshot: Snapshot, start: str, end: str = "") -> str:
    """The command `atoll START` with the options that join this cluster."""
    seed = min(snapshot.epoch.members, key=lambda one: (not snapshot.is_living(one.id), one.zone, one.name))
    at = snapshot.addresses(seed)
    command = f"atoll {start} --join {at['peer_address']} --cluster-key-file FILE{end}"
    if at["api_url"].startswith("https:"):
        return f"{command} {_tls_options(snapshot, seed)}"
    return command if is_loopback(at["host"]) else f"{command} --insecure"  # as the others


def _tls_options(snapshot: Snapshot, like: Member) -> str:
    certificate = snapshot.info(like.id).get("tls")
    return "--tls-cert CERT --tls-key KEY" if certificate and certificate["mode"] == "files" else "--tls auto"


def grow(snapshot: Snapshot) -> str:
    """The remedy for fewer peers than replicas."""
    return f"Start another peer: `{_joining(snapshot, 'peer --data DIR')}`. {GO_ALONG}."


def growth(snapshot: Snapshot, disks: int) -> Advice:
    """`grow` under `atoll serve`."""
    return advice(add_disks_step(snapshot, disks), add_machine(snapshot) | {"otherwise": "no disk fits in"})


def add_machine(snapshot: Snapshot) -> Step:
    add = step("add_machine", command=_joining(snapshot, "serve DIR..."))
    first = snapshot.epoch.members[0]
    if len(snapshot.machines) == 1 and is_loopback(snapshot.addresses(first)["host"]):
        command = "atoll serve DIR... --join THIS-HOST,NEW-HOST --cluster-key-file FILE"
        add = step("add_machine", machine=first.zone, command=f"{command} {_tls_options(snapshot, first)}")
    elif hosts := [snapshot.addresses(one)["host"] for one in snapshot.answering if _invites(snapshot, one)]:
        add = step("add_machine", command=f"ssh {quote(f'root@{min(hosts)}')} {INVITATION}")
    return add | {"purpose": TWO_MACHINES} if len(snapshot.machines) == 1 else add


def _invites(snapshot: Snapshot, member: Member) -> bool:
    machine = snapshot.info(member.id).get("machine")
    return bool(machine and machine.get("service")) and not is_loopback(snapshot.addresses(member)["host"])


def typed(snapshot: Snapshot, machine: str) -> str:
    """How a command names a machine."""
    same = [one for one in snapshot.epoch.members if one.name == machine]
    return f"machine:{machine}" if same and same != snapshot.machines[machine] else machine


def regain(snapshot: Snapshot) -> str:
    """The remedy for partitions without a majority; "" if no member is missing."""
    gone = absent(snapshot)
    missing = [one for one in snapshot.epoch.members if one.id in gone]
    if not missing:
        return ""
    if gone & snapshot.rolled_back:
        others = (
            f"Bring back {snapshot.describe(rest)}, or"
            if (rest := gone - snapshot.rolled_back)
            else "To go on,"
        )
        return f'A peer that was rolled back does not vote. {others} see "A lost majority" in docs/troubleshoot.md.'
    verb = "Bring back" if snapshot.by_machine else "Start"
    back = f"{verb} {snapshot.describe({one.id for one in missing})}."
    if _one_is_enough(snapshot, missing):
        back += " One of them is enough."
    return f'{back} If that cannot be done, see "A lost majority" in docs/troubleshoot.md.'


def going_on(machine: str, path: str, lost: str, *, service: bool) -> str:
    """How to go on with the disk at `path`, without the disk or machine `lost`."""
    command = f"atoll recover epoch --data {quote(path)} --lost {quote(lost)} --accept-data-loss"
    recover = step(
        "recover", machine=machine, command=command, otherwise="it is lost for good", service=service
    )
    return advice(recover)["remedy"]


def _one_is_enough(snapshot: Snapshot, missing: Sequence[Member]) -> bool:
    """Whether everything answers again if any one of several missing machines, or else peers, is back."""
    epoch, gone = snapshot.epoch, {one.id for one in missing}
    units: list[set[str]] = []
    for members in snapshot.machines.values():
        own = {one.id for one in members}
        units += [own] if snapshot.by_machine and own <= gone else [{one} for one in own & gone]
    still = (snapshot.non_voting - unit for unit in units)
    simple = len(units) > 1 and epoch.kind == "final" and not (epoch.unsettled or snapshot.without_database)
    return simple and not any(
        (2 * len(dead) >= epoch.table.width and lost_majorities(epoch, dead)) or lost_fragments(epoch, dead)
        for dead in still
    )


# --- what may fail


def exposed(snapshot: Snapshot, spread: Spread, tolerates: int) -> list[Reason]:
    """The warning that no disk or no machine may fail, if there is one. `tolerates`: how many peers may. That the only
    machine may not fail is no warning."""
    epoch = snapshot.epoch
    if epoch.table.width == len(spread.machines) == 2 and epoch.kind == "final" and not tolerates:
        few = _few_copies(snapshot, len(spread.owners)) | {"message": _needed(spread)}
        return [few | advice(add_machine(snapshot)) if len(spread.owners) == 2 else few]
    if epoch.table.width < 3 and epoch.kind == "final":
        return [] if tolerates else [_few_copies(snapshot, len(spread.owners))]
    if len(spread.machines) < 2:
        return []
    if (sharing := _sharing(spread, epoch.table.width)) and not spread.margin().machines:
        message = f"{_needed(spread)}, because {sharing}"
        todo = add_machine(snapshot)
        drained = {one.zone for one in epoch.members if one.state == DRAINING}
        if idle := sorted(drained - spread.machines):
            command = f"atoll node undrain {quote(typed(snapshot, idle[0]))}"
            todo = step("run", purpose=f"give {idle[0]} its share again", command=command)
    elif tolerates and snapshot.reach.margin(spread, snapshot.lacking_or_spreading).machines <= 0:
        message = "no machine may fail now, because copies on others are missing or out of reach"
        todo = step("wait", purpose="all copies are there again before you stop a machine")
    else:
        return []
    return [{"code": "no_machine_may_fail", "message": message, **advice(todo)}]


def waiting(epoch: Epoch, snapshot: Snapshot | None = None) -> list[Reason]:
    """The warning that there are disks enough for more copies, which are wanted, but did not fit."""
    possible = min(epoch.wanted_replicas, sum(member.state == ACTIVE for member in epoch.members))
    if epoch.replicas >= possible:
        return []
    message = (
        f"everything has {epoch.replicas} of {possible} copies: more did not fit when the last disk joined"
    )
    command = f"atoll ring set-replicas {possible}"
    reason: Reason = {"code": "copies_waiting", "message": message}
    if snapshot is None or not (snapshot.disks.of_member and "storage" in snapshot.info(snapshot.me)):
        return [reason | {"remedy": f"Add a disk. Or free space, then `{command}`."}]
    fits = step("run", purpose="make the missing copies, which fit now", command=command)
    return [reason | advice(*steps_for_room(snapshot) or [fits])]


def _few_copies(snapshot: Snapshot, disks: int) -> Reason:
    epoch, copies = snapshot.epoch, snapshot.epoch.table.width
    if copies == 2 and snapshot.info(snapshot.me).get("mirrors") is not None:
        remedy = "Wait until the two disks have compared their data."
        return {"code": "no_failures_tolerated", "message": COMPARING, "remedy": remedy}
    if copies == 1:
        which = "this" if disks == 1 else "a"
        message = f"nothing has a second copy: if {which} disk fails, its data is lost"
    elif snapshot.has_fragments:
        message = "metadata has two copies, and both are needed to answer"
    elif disks == 2:
        message = "either of the two disks holds everything, but both are needed to answer"
    else:
        message = "everything has two copies, and both are needed to answer"
    if held_back := waiting(epoch, snapshot):
        return held_back[0] | {"code": "no_failures_tolerated", "message": message}
    if disks == 1:
        remedy = "Keep a backup, or add more disks. With two, one may fail."
    elif disks == 2 and copies == 1:
        remedy = "Keep a backup, or two copies if they fit: `atoll ring set-replicas 2`."
    elif disks == 2:
        remedy = "Add a third disk. With three copies, one may fail."
    else:
        remedy = "Keep three copies, so that a disk may fail: `atoll ring set-replicas 3`."
    return {"code": "no_failures_tolerated", "message": message, "remedy": remedy}


def _needed(spread: Spread) -> str:
    needed = sorted(spread.margin().needed)
    if len(needed) == len(spread.machines) == 2:
        return f"both machines are needed: if {' or '.join(needed)} stops, storage goes offline"
    return f"if {'one of ' * (len(needed) > 1)}{names(needed)} stops, storage goes offline"


def _sharing(spread: Spread, copies: int) -> str:
    """Where copies share a machine, in words; "" if none do."""
    most = max(spread.max_copies.values())
    if most < 2:
        return ""
    few = "with only two machines " if len(spread.machines) == 2 else ""
    return f"{few}{most} of the {copies} copies lie on one machine"


def afterwards(wanted: Epoch, dead: Collection[str], served: Collection[str] = ()) -> str:
    """Where the copies lie once the ring is `wanted`, and what may fail then if `dead` members are still dead. `served`
    are the members that run under `atoll serve`."""
    spread, copies = Spread.after(wanted), wanted.table.width
    some = counted(copies, "copy", "copies")
    told = (
        f"Afterwards {counted(len(spread.machines), 'machine keeps', 'machines keep')} {some} of everything"
    )
    if len(spread.machines) > 1 and (most := max(spread.max_copies.values())) > 1:
        told += f", {most} of them on one machine"
    machines, disks = spread.margin(dead).machines, spread.spare(dead)
    down = [one.name for one in wanted.members if one.id in spread.owners and one.id in dead]
    if machines > 0:
        what = "One machine" if machines == 1 else f"{machines} machines"
        may_fail = f"{what} or {disks} disks may fail" if disks > machines else f"{what} may fail"
    elif copies > 2 and down:
        may_fail = f"No machine may fail while {with_verb(down)} down"
    elif disks > 0 or (is_mirror(wanted, served) and not down):
        may_fail = f"{f'{disks} disks' if disks > 1 else 'A disk'} may fail, but no machine"
    else:
        may_fail = "Nothing may fail"
    return sentence(f"{told}. {may_fail}", for_good(wanted, dead, disks))
