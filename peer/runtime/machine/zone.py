"""Chooses the zone of a machine. The ring stores the copies of an object in different zones.

Normally all its peers have the machine's name as their zone. Once chosen, the zone should stay, even if the host name or the
disks change. A backup to a local folder refers to its machine by the zone, and would stop if that changed unasked.
"""

import socket
from collections.abc import Sequence

from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.network_identity import NetworkIdentity
from peer.runtime.machine.roster_check import RosterCheck
from peer.runtime.machine.settings import MachineConfig


def default_machine_name(machine: MachineConfig, identity: NetworkIdentity) -> str:
    """Return the name that the machine would get if it were new: `--zone`, its name in `--join`, or its host name."""
    return machine.given.get("zone") or identity.name or socket.gethostname()


def choose_zone(machine: MachineConfig, identity: NetworkIdentity, check: RosterCheck) -> str:
    default = default_machine_name(machine, identity)
    # `atoll setup` has chosen the zone, and has checked that no backup stops because of it.
    if machine.forces_zone:
        return default
    # A retired disk was replaced or removed, so its zone does not matter.
    members = [check.scans[path] for path, entry in check.present.items() if not entry.retired]
    member_zones = list(dict.fromkeys(scan.zone for scan in members if scan.zone))
    if machine.given.get("zone") and not member_zones:  # `--zone` alone does not move existing members
        return default
    if default in member_zones:  # the usual case: nothing has changed
        return default
    if len(member_zones) == 1 and _is_zone_of_this_machine(members, check):
        return member_zones[0]
    # The members disagree or may be foreign, or there are none. Their zone counts only if the roster has none.
    return check.previous.zone or next(iter(member_zones), default)


def _is_zone_of_this_machine(members: Sequence[DiskScan], check: RosterCheck) -> bool:
    """Whether the machine should adopt the one zone that all its `members` have.

    It should if only its host name has changed. But suppose that machine A's own disks are unplugged, and a disk from
    machine B is plugged in. Then all members are in zone B, and yet the machine must stay A."""
    none_is_retired = len(members) == len(check.present)
    has_all_its_disks = not check.absent and none_is_retired
    return has_all_its_disks or any(_was_given_another_zone(scan, check) for scan in members)


def _was_given_another_zone(scan: DiskScan, check: RosterCheck) -> bool:
    """Whether the disk is this machine's own, and its zone was changed in the ring, as `atoll node set --zone` does."""
    is_in_roster = check.previous_entry(scan) is not None
    zone_in_ring, zone_stored_on_disk = scan.zone, scan.options.get("zone")
    return is_in_roster and zone_in_ring != zone_stored_on_disk
