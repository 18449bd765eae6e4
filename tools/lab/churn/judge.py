"""What must hold: only members that were away are removed, and at the end all members agree about all others."""

from gossip.messages import ALIVE
from ring.changes import rebalanced
from ring.epoch import Epoch
from ring.members import LEAVING
from tools.lab.churn.fleet import Fleet
from tools.lab.churn.machine import FleetMachine

LATELY_S = 60.0
"""A removal takes a moment to be proposed, accepted and installed. A member that returned within this time counts as
away."""


class Judge:
    """Checks every epoch when it is first used, and the fleet at the end."""

    def __init__(self, fleet: Fleet) -> None:
        """Set the fleet's `on_decided`, so that each new epoch is checked."""
        self.fleet = fleet
        self.false_removals: list[str] = []
        # how long each member had been away that was removed automatically
        self.removed_after_s: list[float] = []
        self._last_final: Epoch | None = None
        self._last_to_agree: FleetMachine | None = None
        fleet.on_decided = self.decided

    def decided(self, before: Epoch | None, epoch: Epoch) -> None:
        """Check the removals in an epoch that is newer than all used so far, and add it to the story. An aborted join
        is no removal. `before` is the newest epoch until now; None for the founding epoch, which is only remembered."""
        fleet = self.fleet
        if before is not None:
            there = {member.id for member in epoch.members}
            final = self._last_final
            gone = [
                m for m in before.members if m.id not in there and final is not None and final.member(m.id)
            ]
            for member in gone:
                self._removed(member.id, member.name)
            come = [m.name for m in epoch.members if before.member(m.id) is None]
            change = "".join([*(f" -{m.name}" for m in gone), *(f" +{name}" for name in come)])
            fleet.story.event(
                "fleet", f"epoch {epoch.number} {epoch.kind}: {len(epoch.members)} members{change}"
            )
        if epoch.kind == "final":
            self._last_final = epoch

    def _removed(self, member_id: str, name: str) -> None:
        """Record the removal of a member. It goes into `false_removals` unless the member was asked to leave, was away
        for `evict_after_s` (see LATELY_S), or its machine has a new member id already."""
        fleet = self.fleet
        if member_id in fleet.asked_to_leave:
            fleet.story.safeguards["left when it had given everything away"] += 1
            return
        machine = fleet.machines[fleet.machine_of[member_id]]
        away_s = fleet.away_s(machine, LATELY_S) if machine.id == member_id else float("inf")
        if away_s < fleet.evict_after_s:
            self.false_removals.append(f"{name} was removed after an absence of only {away_s:.0f} s")
        else:
            fleet.story.safeguards["removed because it was dead"] += 1
            self.removed_after_s.append(away_s)

    # --- the end

    def apart(self) -> str:
        """Why the fleet has not settled yet; "" if it has."""
        fleet, newest = self.fleet, self.fleet.newest()
        if newest.kind != "final":
            return f"epoch {newest.number} is joint"
        running = [machine for machine in fleet.machines if not machine.retired]
        for machine in running:
            if not machine.serving:
                return f"{machine.name} does not serve"
        ids = {machine.id for machine in running}
        assert len(ids) == len(running)
        for member in newest.members:
            if member.id not in ids:
                return f"{member.name} is in the ring but does not run"
            if member.state == LEAVING:
                return f"{member.name} has not left yet"
        if len(newest.members) != len(running):
            return "the running peers are not the members of the ring"
        wanted = {one.id: (one.live_replica.identity.boot, newest.order) for one in running}
        # The process that differed the last time probably still does, so it is compared first.
        first = [machine for machine in running if machine is self._last_to_agree]
        for machine in (*first, *running):
            if word := self._differs(machine, newest, wanted):
                self._last_to_agree = machine
                return f"{machine.name} {word}"
        return ""

    @staticmethod
    def _differs(
        machine: FleetMachine, newest: Epoch, running: dict[str, tuple[int, tuple[int, int]]]
    ) -> str:
        """How this process differs from a settled one, in its epoch, its merging or its view of gossip; "" if it does
        not. `running` maps each running member's id to its expected (boot, epoch order)."""
        current, transition = machine.live_replica.epochs.current, machine.live_core.healing.transition
        if current is None or (current is not newest and current != newest):
            return "has another epoch"
        if machine.live_replica.epochs.fenced or not transition.merged:
            return "has not finished the change of the ring"
        seen = {
            id: (one.belief[0], one.record.epoch)
            for id, one in machine.known.items()
            if one.belief[2] == ALIVE
        }
        seen[machine.id] = running[machine.id]
        if seen != running:
            wrong = sorted(set(seen.items()) ^ set(running.items()))
            return f"disagrees about {len({member for member, _ in wrong})} members"
        return ""

    def settled(self) -> list[str]:
        """What is wrong in a fleet that has settled: with the encoding of the epoch, the balance of the ring, or gossip."""
        fleet, newest = self.fleet, self.fleet.newest()
        problems = []
        encodings = {machine.live_replica.epoch.encode() for machine in fleet.running()}
        if len(encodings) != 1:
            problems.append(f"{len(encodings)} different encodings of one epoch")
        if rebalanced(newest) is not newest:
            problems.append("the table is not balanced")
        running = fleet.running()
        ids = {machine.id for machine in running}
        known = (member for one in running for member in one.known.values())
        states = {member.state for member in known if member.id in ids}
        if states - {ALIVE}:
            problems.append("a running member is not believed alive")
        return problems
