"""Chooses the remedies that tell an operator how to bring back, remove or add peers."""

from collections.abc import Collection, Sequence
from shlex import quote

from atoll.base.addresses import is_loopback
from peer.base.remedies import TWO_MACHINES
from peer.base.reports.steps import Step
from peer.health.status.faults import peer_advice
from peer.health.status.faults.advice import INVITATION, Advice, advice, step
from peer.health.status.members import Snapshot
from peer.health.status.tolerance.coding import add_disks_step
from ring.changes import too_few_for
from ring.epoch import Epoch
from ring.eviction import lost_fragments, lost_majorities, waits_for
from ring.members import ACTIVE, Member

# --- remedies for peers that are down


def absent(snapshot: Snapshot) -> set[str]:
    """The ids of the members that are down or cannot run. These are all that do not count towards a majority
    (`non_voting`), except those that run and are merely busy with a recovery."""
    return {
        member
        for member in snapshot.non_voting
        if member in snapshot.dead or not snapshot.healing(member).get("recovering")
    }


def remedy_for_down_peer(snapshot: Snapshot, member: Member) -> Advice:
    """The remedy for a member that is down for an unknown cause, while the others have a majority."""
    name, machine = member.name, member.zone
    removal = name if removable(snapshot, {member.id}) else ""
    if dev_peers := _dev_peers(snapshot, {member.id}):
        return peer_advice.start_again(name, removal=removal, dev_peers=dev_peers)
    running_siblings = [other for other in snapshot.answering if other.zone == machine]
    if not running_siblings and snapshot.by_machine:
        may_go = removable(snapshot, {other.id for other in snapshot.machines[machine]})
        return peer_advice.start_again(machine, removal=machine_argument(snapshot, machine) if may_go else "")
    if machine in snapshot.setup_machines or _ran_under_same_supervisor(snapshot, member, running_siblings):
        # The member belongs under `atoll serve`, which has apparently been started without its disk.
        return peer_advice.give_disk_back(
            name, machine, "remove" if removal else _if_disk_is_lost(snapshot, member)
        )
    if removal:
        return peer_advice.start_again(name, removal=removal)
    replace = _join_command(snapshot, "peer --data DIR", f" --replace {quote(name)}")
    return peer_advice.start_or_replace(name, replace)


def _dev_peers(snapshot: Snapshot, ids: Collection[str]) -> list[str]:
    """The names of these members, if `atoll dev` runs them all; otherwise none."""
    if not all((snapshot.info(id) or snapshot.info(snapshot.me)).get("dev") for id in ids):
        return []
    return sorted(member.name for member in snapshot.epoch.members if member.id in ids)


def _ran_under_same_supervisor(snapshot: Snapshot, member: Member, siblings: Sequence[Member]) -> bool:
    """Whether the member belonged to the `atoll serve` that runs one of its `siblings`.

    The peers of one `atoll serve` share their API port. Hosts are not compared: a replaced machine has a new address.
    """

    def api_port(peer: Member) -> int:
        return snapshot.views.get(peer.id, peer).api_port  # from gossip if known, or else from the ring

    return any(
        other.id in snapshot.disks.served and api_port(other) == api_port(member) for other in siblings
    )


def _if_disk_is_lost(snapshot: Snapshot, member: Member) -> peer_advice.IfLost:
    """What to do about the lost disk of a member that `removable` does not approve.

    `atoll serve` no longer lists the member's path, so no new disk can take its place. If its disk is lost, the member
    must therefore be removed in the end, and the result says what has to happen first, if anything.
    """
    epoch = snapshot.epoch
    remaining = [other for other in epoch.members if other.id not in snapshot.dead]
    # Unlike the cautious `removable`, the ring lets one dead member go even if the code then lacks a disk (SEAT-4).
    code_needs_a_disk = _too_few_for_code(epoch, remaining) and len(snapshot.dead) > 1
    if too_few_for(remaining, epoch.replicas) or code_needs_a_disk:
        return "add_disk"
    if _change_must_end_first(epoch, [member.id]):
        return "await_change"
    return "remove_with_risk"


def _change_must_end_first(epoch: Epoch, members: Collection[str]) -> bool:
    """Whether a change of the ring is under way and blocks the removal. A change that waits for these members does not."""
    return epoch.kind == "joint" and not waits_for(epoch, *members)


def removable(snapshot: Snapshot, gone: Collection[str]) -> bool:
    """Whether the members in `gone` can safely be removed now. The caller has checked that all data is available."""
    epoch = snapshot.epoch
    if _change_must_end_first(epoch, gone):
        return False
    remaining = [
        member for member in epoch.members if member.id not in gone and member.id not in snapshot.dead
    ]
    if too_few_for(remaining, epoch.replicas) or _too_few_for_code(epoch, remaining):
        return False  # the living cannot hold all copies or fragments, so the removal would not finish
    dead_with_unmoved_fragments = snapshot.with_misplaced & snapshot.dead  # which may exist nowhere else
    return not dead_with_unmoved_fragments


def _too_few_for_code(epoch: Epoch, members: Sequence[Member]) -> bool:
    """Whether there are fewer active members than the erasure code has fragments for each chunk."""
    return epoch.code is not None and sum(member.state == ACTIVE for member in members) < epoch.code.width


def remedy_for_lost_majority(snapshot: Snapshot) -> Advice | None:
    """The remedy for partitions without a majority; None if no member is missing."""
    absent_ids = absent(snapshot)
    missing = {member.id for member in snapshot.epoch.members if member.id in absent_ids}
    if not missing:
        return None
    if outdated := {member.id for member in snapshot.outdated}:
        # They run and have their data, so nothing may be given up before they are upgraded.
        down = missing - outdated
        return peer_advice.upgrade_for_majority(
            snapshot.display_names(outdated),
            snapshot.describe(down) if down else "",
            by_machine=snapshot.by_machine,
        )
    if absent_ids & snapshot.rolled_back:  # started from an old copy of their data
        down = absent_ids - snapshot.rolled_back
        return peer_advice.regain_majority_after_rollback(snapshot.describe(down) if down else "")
    return peer_advice.regain_majority(
        snapshot.describe(missing),
        by_machine=snapshot.by_machine,
        dev_peers=_dev_peers(snapshot, missing),
        is_one_enough=_any_one_is_enough(snapshot, missing),
    )


def _any_one_is_enough(snapshot: Snapshot, missing: set[str]) -> bool:
    """Whether several machines or peers are missing, and all data is available again once any one of them is back."""
    epoch = snapshot.epoch
    groups: list[set[str]] = []  # what would return together: a whole machine, or else a single peer
    for members in snapshot.machines.values():
        ids = {member.id for member in members}
        if snapshot.by_machine and ids <= missing:
            groups.append(ids)
        else:
            groups += [{id} for id in ids & missing]
    is_data_moving = epoch.kind != "final" or epoch.unsettled
    if len(groups) < 2 or is_data_moving or snapshot.without_database:
        return False
    return all(_is_available_without(epoch, snapshot.non_voting - returned) for returned in groups)


def _is_available_without(epoch: Epoch, dead: Collection[str]) -> bool:
    copies = epoch.table.width
    could_cost_a_majority = 2 * len(dead) >= copies  # a shortcut: otherwise no partition needs to be checked
    if could_cost_a_majority and lost_majorities(epoch, dead):
        return False
    return not lost_fragments(epoch, dead)


def remedy_to_continue_alone(machine: str, path: str, lost: str, *, service: bool) -> str:
    """The advice to continue with the disk at `path` alone, without the disk or machine `lost`. `service` says that
    Atoll runs as a system service there."""
    command = f"atoll recover epoch --data {quote(path)} --lost {quote(lost)} --accept-data-loss"
    recover = step(
        "recover", machine=machine, command=command, otherwise="it is lost for good", service=service
    )
    return advice(recover).remedy


def machine_argument(snapshot: Snapshot, machine: str) -> str:
    """How to name a machine in a command. It needs a prefix if the name could also mean a single peer."""
    namesakes = [member for member in snapshot.epoch.members if member.name == machine]
    return f"machine:{machine}" if namesakes and namesakes != snapshot.machines[machine] else machine


# --- remedies that add peers


def remedy_to_add_peer(snapshot: Snapshot) -> Advice:
    """The remedy for fewer peers than replicas, if they are started one by one."""
    if snapshot.info(snapshot.me).get("dev"):
        return peer_advice.ADD_DEV_PEER
    return peer_advice.start_another_peer(_join_command(snapshot, "peer --data DIR"))


def add_disks_or_machine(snapshot: Snapshot, disks: int) -> Advice:
    return advice(add_disks_step(snapshot, disks), add_machine(snapshot) | {"otherwise": "no disk fits in"})


def add_machine(snapshot: Snapshot) -> Step:
    """The step with the simplest command that lets a new machine join this cluster."""
    add = step("add_machine", command=_join_command(snapshot, "serve DIR..."))
    first = snapshot.epoch.members[0]
    if len(snapshot.machines) == 1 and is_loopback(snapshot.addresses(first)["host"]):
        # The only machine listens on loopback, so the step also says to restart it with a reachable address.
        command = "atoll serve DIR... --join THIS-HOST,NEW-HOST --cluster-key-file FILE"
        add = step("add_machine", machine=first.zone, command=f"{command} {_tls_options(snapshot, first)}")
    elif hosts := [
        snapshot.addresses(member)["host"] for member in snapshot.answering if _can_invite(snapshot, member)
    ]:
        # The command INVITATION fetches all keys and options from a running machine.
        add = step("add_machine", command=f"ssh {quote(f'root@{min(hosts)}')} {INVITATION}")
    if len(snapshot.machines) == 1:
        add["purpose"] = TWO_MACHINES  # a remark on the limits of a cluster of two machines
    return add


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
    """The options that set up TLS in the same way as on the member `model`."""
    certificate = snapshot.info(model.id).get("tls")
    return "--tls-cert CERT --tls-key KEY" if certificate and certificate["mode"] == "files" else "--tls auto"
