"""Peers that lack the master key: what fails, who must keep running meanwhile, and what to do."""

from __future__ import annotations

from collections.abc import Collection

from peer.base.words import with_verb
from peer.reports.advice import advice, step
from peer.reports.records import Reason
from peer.status.members import Snapshot
from peer.status.verdict.answers import NO_ENCRYPTED_FILE, NO_FILE


class Keyless:
    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._reports = {
            peer.id: snapshot.info(peer.id).get("encryption") or {} for peer in snapshot.answering
        }
        needed = any(keys.get("lacking") and keys.get("affects") != "none" for keys in self._reports.values())
        without = {id for id, keys in self._reports.items() if keys.get("lacking") or not keys.get("masters")}
        self.peers = [peer for peer in snapshot.answering if needed and peer.id in without]
        self._holders = [peer for peer in snapshot.answering if self.peers and peer not in self.peers]
        self.degrades = snapshot.by_machine or not self._holders
        """An `atoll peer` may lack the key on purpose, and only keep copies for the others."""

    def needs(self, members: Collection[str]) -> bool:
        """Whether only these members have the key."""
        return bool(self._holders) and all(peer.id in members for peer in self._holders)

    def spare_peers(self, most: int) -> int:
        return min(most, len(self._holders) - 1) if self._holders else most

    def spare_machines(self, most: int) -> int:
        return min(most, len({peer.zone for peer in self._holders}) - 1) if self.peers else most

    def conditions(self) -> list[Reason]:
        """One for each machine that lacks the key, or for each peer where machines are not shown."""
        snapshot, conditions = self._snapshot, dict[str, Reason]()
        effect, restore = NO_ENCRYPTED_FILE, []
        if self._holders:
            holders = snapshot.display_names({peer.id for peer in self._holders})
            effect += f" there; {with_verb(holders, 'has', 'have')} the key"
        elif any(keys.get("affects") == "all" for keys in self._reports.values()):
            effect = NO_FILE
        backed_up = any(not backup.report["left_out"] for backup in snapshot.backups)
        if backed_up and len(self.peers) == len(snapshot.epoch.members):
            restore = [step("restore", otherwise="every copy of the master key is lost")]
        for peer in self.peers:
            name, keys = peer.zone if snapshot.by_machine else peer.name, self._reports[peer.id]
            why = keys.get("problem") or f"it was given {'another key' if keys.get('masters') else 'none'}"
            reason: Reason = {
                "code": "encryption_key",
                "node": peer.name,
                "message": f"{name} lacks the master key ({why}), so {effect}",
                **advice(step("give_key", machine=name), *restore),
            }
            if peer.id not in snapshot.disks.served:
                reason["remedy"] = reason["remedy"].replace("`atoll serve`", "`atoll peer`")
            conditions.setdefault(name, reason | {"machine": name} if snapshot.by_machine else reason)
        return list(conditions.values())
