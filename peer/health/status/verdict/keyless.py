"""Finds the peers that lack a master key which some encrypted bucket needs.

Such a peer still stores copies, but cannot serve these buckets. So the peers that do have the key must keep running,
which limits how many failures the cluster tolerates.
"""

from collections.abc import Collection

from peer.health.status.faults.fault import Case, Fault
from peer.health.status.faults.security import MissingKey
from peer.health.status.members import Snapshot
from ring.members import Member


class Keyless:
    """Divides the answering peers into those without the key and its holders. If none lacks it, nothing is limited."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._reports = {
            peer.id: snapshot.info(peer.id).get("encryption") or {} for peer in snapshot.answering
        }
        is_needed = any(
            keys.get("lacking") and keys.get("affects") != "none" for keys in self._reports.values()
        )
        without_key = {
            id for id, keys in self._reports.items() if keys.get("lacking") or not keys.get("masters")
        }
        self.peers: list[Member] = []
        """The peers that lack a needed key."""
        self._holders: list[Member] = []
        """The peers that have it. Filled only if some peer lacks it."""
        if is_needed:
            self.peers = [peer for peer in snapshot.answering if peer.id in without_key]
            self._holders = [peer for peer in snapshot.answering if peer.id not in without_key]

    @property
    def degrades(self) -> bool:
        """Whether the `faults` make the cluster degraded. They are only warnings if some peer has the key and the peers
        were started one by one, not machine by machine: a single `atoll peer` may be run without the key on purpose."""
        return self._snapshot.by_machine or not self._holders

    def needs(self, members: Collection[str]) -> bool:
        """Whether only these members have the key."""
        return bool(self._holders) and all(peer.id in members for peer in self._holders)

    def spare_peers(self, limit: int) -> int:
        """How many peers may fail while one with the key remains; at most `limit`."""
        return min(limit, len(self._holders) - 1) if self._holders else limit

    def spare_machines(self, limit: int) -> int:
        """How many machines may fail while one with the key remains; at most `limit`, and -1 if none has the key."""
        return min(limit, len({peer.zone for peer in self._holders}) - 1) if self.peers else limit

    def faults(self) -> list[Fault]:
        """One fault for each machine (zone) that lacks the key, or for each peer if peers are not grouped by machine."""
        snapshot, faults = self._snapshot, dict[str, Fault]()
        holders = snapshot.display_names({peer.id for peer in self._holders})
        affects_all = any(keys.get("affects") == "all" for keys in self._reports.values())
        has_full_backup = any(not backup.report["left_out"] for backup in snapshot.backups)
        no_member_has_key = len(self.peers) == len(snapshot.epoch.members)
        case: Case = ""
        if not holders:
            case = "all_files" if affects_all else "encrypted_files"
        for peer in self.peers:
            keys = self._reports[peer.id]
            fault = MissingKey(
                peer.name,
                keys.get("problem"),
                has_other_key=bool(keys.get("masters")),
                holders=holders,
                may_restore=has_full_backup and no_member_has_key,
                is_served=peer.id in snapshot.disks.served,
                machine=peer.zone if snapshot.by_machine else "",
                case=case,
            )
            faults.setdefault(fault.who, fault)
        return list(faults.values())
