"""The backups of the cluster, as one peer takes part in them."""

from __future__ import annotations

from peer.backup.records import Backup, BackupTable, Progress
from peer.replication.replica import Replica
from peer.state.backups import BackupReport


class Backups:
    """One for each peer."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self.table = BackupTable(replica)
        self.known: dict[str, Backup] = {}

    def reports(self) -> list[BackupReport]:
        """What this peer knows of each backup, from memory."""
        return []

    async def wake(self) -> None:
        """Have all living peers read the table anew."""
        self.known = {one.name: one for one in await self.table.all()}

    async def check(self, name: str, everything: bool) -> int:
        """Ask for a check, durably. Return the `asked_us` by which its report is known."""
        await self.table.find(name)
        now_us = self._replica.env.wall_us()

        def ask(now: Progress) -> Progress:
            return now._replace(asked_us=max(now_us, now.asked_us + 1), asked_all=everything)

        progress = await self.table.change_progress(name, ask)
        await self.wake()
        return progress.asked_us
