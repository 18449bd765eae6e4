"""Faults of runs with an erasure code: the code is set, changed and switched off, and what makes coding hard happens."""

import asyncio

from ring.changes import drained, undrained, with_code
from ring.code import Code
from ring.epoch import Epoch
from ring.members import ACTIVE
from tools.lab.sim.faults.zones import MachineFaults

CODE_FAULTS = {"code changes": 22, "peer stays drained": 4, "disk at its floor": 8, "holders lost": 8}
TRIES = 20
CODES = [Code(k, m) for k, m in ((2, 1), (2, 2), (3, 1), (3, 2), (4, 1), (4, 2), (4, 3), (6, 2))]
LEAST_BYTES = 32
"""The shared chunks are longer, and so are most of the last chunks, whose fragments are mostly padding."""


class CodeFaults(MachineFaults):
    """The faults of `MachineFaults`, and those of codes."""

    async def code_changes(self) -> None:
        """Set a code that fits the ring, or now and then none. Wide codes and those with the present k are preferred."""
        newest, rng = self.cluster.newest(), self.rng
        if newest is None:
            return
        before = newest.code
        codes = [code for code in CODES if code.width <= _active(newest) and code != before]
        weights = [code.width * (2 if before and code.k == before.k else 1) for code in codes]
        code = None if not codes or (before and rng.random() < 0.25) else rng.choices(codes, weights)[0]
        if code != before and await self.set_code(code):
            self.note("code changes", None, f"from {before} to {code}")
            if before is not None:
                how = "off" if code is None else "another m" if code.k == before.k else "another k"
                self.cluster.story.faults[f"code: {how}"] += 1

    async def set_code(self, code: Code | None) -> bool:
        """Whether the change was decided. It is given up if some chunk has more damage than the code would survive."""

        def change(base: Epoch) -> Epoch:
            assert self.survival is not None
            if code is not None and not self.survival.admits(code):
                return base
            if code is not None:
                self.cluster.least_parity = min(self.cluster.least_parity, code.m)
            return with_code(base, code, least_bytes=LEAST_BYTES)

        return await self.change(change)

    async def holders_lost(self) -> None:
        """Set a code that needs every member, if there is one, and lose a machine or a peer as soon as that is allowed. So
        seats become vacant, which random removals seldom achieve."""
        newest, faults = self.cluster.newest(), self.cluster.story.faults
        codes = [code for code in CODES if newest is not None and code.width == _active(newest)]
        if codes:
            await self.set_code(self.rng.choice(codes))
        before = faults["machine removed"] + faults["peer removed"]
        for tried in range(TRIES):
            await asyncio.sleep(0.5)
            await (
                self.machine_removed()
                if self.cluster.disks > 1 and 2 * tried < TRIES
                else self.peer_removed()
            )
            if faults["machine removed"] + faults["peer removed"] > before:
                faults["holders lost"] += 1
                return

    async def peer_stays_drained(self) -> None:
        """A peer is drained, and stays a member without partitions and seats: for a while, or for good."""
        peer = self.peer()
        if (
            self._may_spare(peer)
            and not self._busy
            and await self.change(lambda base: drained(base, peer.id))
        ):
            self.note("peer stays drained", peer, "owns nothing")
            if self.rng.random() < 0.5:
                await asyncio.sleep(self.short_s(20))
                await self.change(lambda base: undrained(base, peer.id))

    async def disk_at_its_floor(self) -> None:
        """For a while a disk takes rows, and bytes only from coders."""
        peer = self.peer()
        self.note("disk at its floor", peer, "takes bytes only from coders")
        disk = peer.disk  # the machine may have another disk by then
        disk.at_floor = True
        await asyncio.sleep(1.0 + self.short_s(15))
        disk.at_floor = False

    async def fill_seats(self) -> None:
        """What an operator does about vacant seats: add machines, or switch the code off. Call it after all faults."""
        newest = self.cluster.newest()
        if newest is None or newest.code is None or (vacant := newest.code.width - _active(newest)) <= 0:
            return
        self.note("seats vacant", None, f"{vacant} of {newest.code}")
        if self.rng.random() < 0.5:
            for _ in range(vacant):
                self.cluster.add().start()
        else:
            await self.set_code(None)


def _active(epoch: Epoch) -> int:
    return sum(member.state == ACTIVE for member in epoch.members)
