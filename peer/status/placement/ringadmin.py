"""Plans and makes the changes of the ring that operators ask for: drain, remove, another capacity, replicas or code.

A plan says how many partitions would get new owners or holders, and how many bytes would move. It changes nothing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

from peer.base.words import names
from peer.errors import NotFound, invalid_argument
from peer.replication.agreement.proposals import RingRefused
from peer.replication.agreement.removal import remove_dead, without_dead
from peer.replication.replica import Replica
from peer.reports.records import Node, RingChange
from peer.status.capacity import forecast, plans
from peer.status.capacity.forecast import Stored
from peer.status.cluster import ClusterView
from peer.status.placement.ringview import epoch_of
from peer.status.tolerance.coding import percent
from ring.changes import (
    ChangeRefused,
    aborted,
    drained,
    retired,
    revised,
    same_owners,
    undrained,
    upgraded,
    with_replicas,
)
from ring.epoch import Epoch
from ring.eviction import lost_fragments, lost_majorities
from ring.levels import READS
from ring.members import ACTIVE, LEAVING, Member
from ring.space import recoverable
from ring.wishes import AUTO, understood, with_wish

Change = Callable[[Epoch], Epoch]

SUSPECT_S = 30.0
"""How long a removal waits until gossip decides whether a suspect is alive. Among ten peers, a suspect has less time than
this to refute the suspicion (`gossip.config`)."""
LOOK_S = 0.1
_LOSSES: Final = ("survives_disks", "survives_machines")


class RingAdmin:
    """Plans changes of the ring, and makes them.

    No method waits until the data has moved. With `plan`, the change is only planned. `name` is a member's name or id, or
    "self"; to drain, undrain or remove, also a machine's name (`ClusterView.find_all`).
    """

    def __init__(self, replica: Replica, view: ClusterView) -> None:
        self._replica = replica
        self._view = view

    async def drain(self, name: str, *, plan: bool) -> RingChange:
        """Begin to move all data off a peer or machine, whose peers stay members."""
        nodes = await self._find_all(name)
        ids = [node.id for node in nodes]
        return await self._run(
            f"drain {self._named(name, nodes)}", lambda base: drained(base, *ids), plan, leaving=ids
        )

    async def undrain(self, name: str, *, plan: bool) -> RingChange:
        """Give draining or leaving peers their share of the data again. Of a machine that lives, the dead ones get none:
        the change would wait for them."""
        nodes = await self._find_all(name)
        nodes = tuple(node for node in nodes if self._view.is_living(node.id)) or nodes
        ids = [node.id for node in nodes]
        return await self._run(
            f"undrain {self._named(name, nodes)}", lambda base: undrained(base, *ids), plan
        )

    async def remove(self, name: str, *, plan: bool) -> RingChange:
        """Remove a peer, or those of a machine, from the ring in one change.

        A living peer hands over its data first. A dead one is removed at once, and its data is copied from the other
        replicas. That is refused if no majority is left to copy from. If all are dead, a change under way that would
        wait for them is begun again without them, or given up if too few peers would be left, unless that undoes a
        removal. If a peer is a suspect, this method first waits up to SUSPECT_S for gossip to decide, even with `plan`.
        """
        nodes = await self._find_all(name)
        ids, word = [node.id for node in nodes], f"remove {self._named(name, nodes)}"
        living = await self._living(ids)
        dead = [node for node in nodes if node.id not in living]

        def change(base: Epoch) -> Epoch:
            self._refuse_lost_majority(base, dead)
            wanted = retired(base, living, [node.id for node in dead]) if living else without_dead(base, *ids)
            _refuse_undoing(base, wanted)
            return wanted

        return await self._run(
            word, change, plan, None if living else partial(self._remove_dead, dead), leaving=ids
        )

    async def change_member(
        self, name: str, capacity: int | None, zone: str | None, *, plan: bool
    ) -> RingChange:
        """Give a peer another capacity, another zone or both."""
        node = self._view.find(name)
        return await self._run(
            f"set {node.name}", lambda base: revised(base, node.id, capacity=capacity, zone=zone), plan
        )

    async def set_replicas(self, replicas: int, *, plan: bool) -> RingChange:
        """An increase beyond the number of living active peers is refused, because the change would wait for a dead peer."""
        return await self._run(f"{replicas} replicas", lambda base: self._with_replicas(base, replicas), plan)

    async def set_code(self, code: str, *, plan: bool) -> RingChange:
        """`code` is what the operator has typed. Refused if it does not suit the ring, or if the data would not fit."""
        try:
            wish = understood(code)
        except ValueError as error:
            raise invalid_argument(str(error)) from None

        def change(base: Epoch) -> Epoch:
            wanted = with_wish(base, wish)
            if wanted is not base:
                forecast.refuse_overfull(base, wanted, self._stored(base))
            return wanted

        answer = await self._run(f"code {wish}", change, plan, about_code=True)
        if wish == AUTO and (outlook := answer["outlook"])["after"]["code"] is None:
            why = "No code that `auto` takes gains a tenth of space on these disks."
            outlook["afterwards"] = f"{why} {outlook['afterwards']}".strip()
        return answer

    async def upgrade(self, *, plan: bool) -> RingChange:
        """Raise the ring's format level to the highest that this peer reads, if it is lower. That is refused unless
        every member, including dead ones, has announced by gossip that it reads the level. Afterwards no member can go
        back to a version that cannot read it."""
        return await self._run(f"format level {READS}", self._upgraded, plan)

    async def abort(self) -> RingChange:
        """Give up the change of the ring that is under way, so that the ring stays as it was before. Raises RingRefused if
        there is none, or if it completes first. It is no error if another peer gives it up first. A later change is never
        given up."""
        if self._replica.epoch.kind != "joint":
            raise RingRefused("no change of the ring is under way", code="NoChangeUnderWay")
        return await self._run("abort", aborted, False, self._abort)

    # --- inside

    async def _find_all(self, name: str) -> tuple[Member, ...]:
        await self._view.poll_snapshot()  # a disk may have moved to another machine
        return self._view.find_all(name)

    async def _run(
        self,
        word: str,
        change: Change,
        plan: bool,
        make: Callable[[Epoch], Awaitable[Epoch]] | None = None,
        leaving: Sequence[str] = (),
        about_code: bool = False,
    ) -> RingChange:
        """Plan the change from the present epoch to `change(epoch)`, make it unless `plan`, and return the JSON answer.

        `word` names the change in the answer. `make(epoch)`, if given, makes the change instead of
        `Replica.change_ring`. Unless `plan`, `applied` is true even if nothing had to change. A ChangeRefused from
        planning is raised as RingRefused, or as NotFound for an unknown peer.
        """
        base = self._replica.epoch
        nodes = await self._view.nodes()
        try:
            wanted = change(base)
        except ChangeRefused as error:
            if error.code == "NoSuchNode":
                raise NotFound(str(error), code=error.code) from error
            raise RingRefused(str(error), code=error.code) from error
        before = _before(base)
        data = self._stored(before)
        planned = _plan(word, base, wanted, data)
        if about_code or base.has_fragments:
            planned = self._with_outlook(planned, nodes, before, wanted, data, about_code)
        else:
            differs = (wanted.members, wanted.replicas) != (base.members, base.replicas)
            afterwards = self._view.describe_tolerance_after(wanted) if differs else ""
            planned = plans.judged(planned, nodes, wanted.replicas, leaving, afterwards=afterwards)
        outlook = planned["outlook"]
        outlook["afterwards"] = " ".join([outlook["afterwards"], *self._orphans(base, wanted)]).strip()
        if plan:
            return planned
        stands = await (make(base) if make is not None else self._replica.change_ring(change))
        return planned | {"applied": True, "epoch": epoch_of(stands)}

    def _orphans(self, base: Epoch, wanted: Epoch) -> Iterator[str]:
        """A warning for each backup whose folder is on a machine that the change takes out of the ring."""
        had, has = ({one.zone for one in ring.members if one.state != LEAVING} for ring in (base, wanted))
        for backup in self._view.snapshot().backups:
            if (machine := backup.report["machine"]) in had - has:
                yield (
                    f"The backup {backup.name} will stop, because only {machine} writes its folder:"
                    " add a backup on another machine first."
                )

    def _named(self, name: str, nodes: Sequence[Member]) -> str:
        """What `name` was taken for, in words."""
        first = nodes[0]
        if len(nodes) > 1 or name not in (first.id, first.name, "self"):
            return f"machine {first.zone} ({', '.join(node.name for node in nodes)})"
        if any(one.zone == name and one.id != first.id for one in self._replica.epoch.members):
            return f"peer {name} (not the machine of that name, which is machine:{name})"
        return first.name

    def _refuse_lost_majority(self, base: Epoch, nodes: Sequence[Member]) -> None:
        """Raise ChangeRefused if the removal of these dead peers could never end, as no majority is left to copy from."""
        dead = {one.id for one in base.everybody if not self._view.is_living(one.id)}
        for node in nodes:
            if lost := lost_majorities(base, dead, node.id):
                raise ChangeRefused(
                    "MajorityLost",
                    f"{lost}, from which what {node.name} held would have to be copied; start the peers that are missing,"
                    " or see docs/troubleshoot.md, A lost majority",
                )

    async def _remove_dead(self, nodes: Sequence[Member], base: Epoch) -> Epoch:
        """Remove dead peers, and return the epoch without them. Raises RingRefused if another change has overtaken this
        one."""
        stands = await remove_dead(self._replica.change_ring, base, *(node.id for node in nodes))
        if still := [node.name for node in nodes if stands.member(node.id) is not None]:
            raise RingRefused(
                f"the ring was changed meanwhile, and {still[0]} is still in it; try again",
                code="ChangeUnderWay",
            )
        return stands

    async def _abort(self, joint: Epoch) -> Epoch:
        """Give up the change of the epoch `joint`, and return the epoch that is then in force. Raises RingRefused
        unless the partitions have their former owners again. If a later change is under way, the owners before that
        change are compared."""
        stands = await self._replica.change_ring(lambda base: aborted(base) if base == joint else base)
        if not same_owners(_before(stands).table, _before(joint).table):
            raise RingRefused(
                "the change of the ring has ended meanwhile, and the ring is not as it was before; see `atoll status`",
                code="ChangeUnderWay" if stands.kind == "joint" else "NoChangeUnderWay",
            )
        return stands

    async def _living(self, ids: Sequence[str]) -> list[str]:
        """Which of these peers are alive. For suspects, wait up to SUSPECT_S for gossip to decide, so that a peer that
        was just killed can be removed at once. A peer that is still a suspect then counts as alive. One that gossip
        does not know counts as dead."""
        env = self._replica.env
        until_s = env.now() + SUSPECT_S
        while "suspect" in map(self._view.state, ids) and env.now() < until_s:
            await env.sleep(LOOK_S)
        return list(filter(self._view.is_living, ids))

    def _with_replicas(self, base: Epoch, replicas: int) -> Epoch:
        """Return the ring with another number of replicas. Raises ChangeRefused if the ring does not allow it, or for
        an increase beyond the number of living active peers."""
        wanted = with_replicas(base, replicas)
        dead = [one.name for one in base.members if one.state == ACTIVE and not self._view.is_living(one.id)]
        living = sum(one.state == ACTIVE for one in base.members) - len(dead)
        if replicas > max(living, base.replicas):
            raise ChangeRefused(
                "TooFewPeers",
                f"{replicas} replicas need {replicas} living peers, and there are {living}: start {', '.join(dead)}, or add"
                " peers first",
            )
        return wanted

    def _upgraded(self, base: Epoch) -> Epoch:
        """Return the ring with the format level READS; `base` if it has at least that level. Otherwise raises
        ChangeRefused during another change, or if a member has not announced that it reads this level."""
        wanted = upgraded(base, READS)
        if wanted is not base and (behind := self._view.members_below(READS)):
            raise ChangeRefused(
                "OldVersion",
                f"these peers are not known to read format level {READS}: {', '.join(behind)};"
                " start them with this version, or remove those that are gone for good, then try again",
            )
        return wanted

    def _stored(self, base: Epoch) -> Stored:
        """From the last poll, which `_run` has just made."""
        snapshot = self._view.snapshot()
        return forecast.stored(base, {one.id: snapshot.info(one.id) for one in snapshot.answering})

    def _with_outlook(
        self,
        change: RingChange,
        nodes: Sequence[Node],
        base: Epoch,
        wanted: Epoch,
        data: Stored,
        about_code: bool,
    ) -> RingChange:
        """The plan with the outlook of a ring that has a code, or had one, or was asked for one."""
        served = self._view.snapshot().disks.served
        before, after = forecast.terms(base, data, served), forecast.terms(wanted, data, served)
        differs = (wanted.members, wanted.replicas, wanted.code) != (base.members, base.replicas, base.code)
        words = [self._view.describe_tolerance_after(wanted)] if differs else []
        if any(after[lost] < before[lost] for lost in _LOSSES):
            words.append(f"The data then survives fewer losses than now: {after['survives']}.")
        elif (left := recoverable(wanted).peers) < (had := recoverable(base).peers):
            words.append(
                f"The loss of {left + 1} disks can then destroy stored objects; now that takes {had + 1}."
            )
        if wanted.code != base.code and (less := before["usable_bytes"] - after["usable_bytes"]) > 0:
            words.append(f"Usable space shrinks by {percent(less / before['usable_bytes']).lower()}.")
        words += self._warnings(base, wanted)
        if about_code:
            words += self._sharing() if wanted.code else ()
            words.append(forecast.offer(wanted))
        elif wanted.code is not None and wanted.replicas > base.replicas:
            words.append(forecast.costs(wanted, wanted.replicas))
        now, gaining = forecast.fills(base, data), {one["id"] for one in change["nodes"]}
        fills = {
            one: part
            for one, part in forecast.fills(wanted, data).items()
            if one in gaining or part > now.get(one, 0)
        }
        change = plans.judged(change, nodes, None, afterwards=" ".join(filter(None, words)), fills=fills)
        size = round(data.total * base.table.partitions)
        change["outlook"].update({"before": before, "after": after, "stored_bytes": size})
        return change

    def _sharing(self) -> Iterator[str]:
        """A warning for each file system that counts as several disks."""
        peers: dict[str, list[str]] = {}
        for name, report, _ in self._view.snapshot().reports:
            peers.setdefault(report.get("file_system") or name, []).append(name)
        for sharers in peers.values():
            if len(sharers) > 1:
                yield f"{', '.join(sorted(sharers))} share one file system: losing it loses {len(sharers)} disks at once."

    def _warnings(self, base: Epoch, wanted: Epoch) -> Iterator[str]:
        """What the dead members mean for the fragments."""
        dead = {one.id: one for one in base.members if not self._view.is_living(one.id)}
        gone = [one.name for one in dead.values() if wanted.member(one.id) is None]
        risk = lost_fragments(base, dead)
        if not risk and base.unsettled and len(dead) > 1:
            risk = "Several peers are down while fragments are being moved or recoded"
        snapshot = self._view.snapshot()
        if not risk and any(
            snapshot.info(one.id).get("healing", {}).get("missing") for one in snapshot.answering
        ):
            risk = "Chunks are missing"
        if gone and risk:
            yield f"{risk}: without {names(gone)}, large objects may be lost for good. Start what is down first, if you can."
        if base.code != wanted.code and (down := [one.name for one in dead.values() if one.state == ACTIVE]):
            yield f"Recoding cannot end without {names(down)}: start or remove what is down."


def _plan(word: str, present: Epoch, wanted: Epoch, data: Stored) -> RingChange:
    """What has to be written to get to `wanted`, in total and for each peer."""
    partitions, gains = forecast.writes(_before(present), wanted, data)
    change: RingChange = {
        "change": word,
        "applied": False,
        "epoch": epoch_of(present),
        "partitions": partitions,
        "copies": sum(one["copies"] for one in gains),
        "bytes": sum(one["bytes"] for one in gains),
        "nodes": gains,
    }
    if wanted.seats is not None:
        change["fragments"] = sum(one["fragments"] for one in gains)
    return change


def _refuse_undoing(base: Epoch, wanted: Epoch) -> None:
    """Raise ChangeRefused if `wanted` brings back members that the change under way removes."""
    if back := sorted(one.name for one in wanted.members if base.member(one.id) is None):
        raise ChangeRefused(
            "TooFewPeers",
            f"this would undo the removal of {', '.join(back)}, since too few peers or machines would be left without both;"
            " run `atoll ring abort`, add a peer for each that is lost, and then remove them",
        )


def _before(base: Epoch) -> Epoch:
    """The ring from which moves are counted: `base`, or for a joint epoch the ring before the change under way."""
    return aborted(base) if base.kind == "joint" else base
