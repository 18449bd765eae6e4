"""Plans and makes the ring changes that operators ask for, such as to drain a peer or to set the replicas.

Every command builds a function from the present epoch, `base`, to the `wanted` one, and passes it to `_run`. That computes
the plan: how many partitions and bytes would move, and an outlook with warnings. Unless only the plan was asked for, it then
proposes the change.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final

from atoll.errors import NotFound, invalid_argument
from peer.base.reports.records import Node, RingChange, Terms
from peer.base.words import counted, names
from peer.health.status.capacity import forecast
from peer.health.status.capacity.forecast import Stored
from peer.health.status.cluster import ClusterView
from peer.health.status.placement.outlook import with_outlook
from peer.health.status.placement.ringview import epoch_of
from peer.health.status.tolerance.recoding import percent
from peer.replication.agreement.proposals import RingRefused
from peer.replication.agreement.removal import redo, remove_dead, without_dead
from peer.replication.healing import former
from peer.replication.replica import Replica
from ring.changes import (
    ChangeRefused,
    aborted,
    drained,
    redone_without_drain,
    retired,
    reverses,
    revised,
    same_owners,
    undrained,
    upgraded,
    with_replicas,
)
from ring.epoch import Epoch
from ring.eviction import lost_fragments, lost_majorities
from ring.levels import READS as NEWEST_FORMAT_LEVEL
from ring.members import ACTIVE, LEAVING, Member
from ring.space import recoverable
from ring.wishes import AUTO, parse_code_choice, with_code_choice

Change = Callable[[Epoch], Epoch]

SUSPECT_S = 30.0
"""How long a removal waits for gossip to decide whether a suspect is alive.

That is long enough for gossip to decide in a cluster of ten peers (`gossip.config`).
"""
LOOK_S = 0.1
"""How often the suspect's state is checked during that wait."""
_SURVIVAL_FIELDS: Final = ("survives_disks", "survives_machines")


class RingAdmin:
    """The operator's commands for the ring. None of them waits until the data has moved.

    With `plan`, a command changes nothing. `name` is a member's name or id, or "self". `drain`, `undrain` and
    `remove` also accept the name of a machine.
    """

    def __init__(self, replica: Replica, view: ClusterView) -> None:
        self._replica = replica
        self._view = view

    async def drain(self, name: str, *, plan: bool) -> RingChange:
        """Begin to move all data off a peer or machine. The drained peers stay members."""
        nodes = await self._find_all(name)
        ids = [node.id for node in nodes]
        return await self._run(
            f"drain {self._describe_target(name, nodes)}", lambda base: drained(base, *ids), plan, leaving=ids
        )

    async def undrain(self, name: str, *, plan: bool) -> RingChange:
        """Give draining or leaving peers their share of the data again.

        If the change under way drains them, it is aborted. Whatever else it does, such as to drain the other disks of
        their machine, then begins again.

        If only some peers of a machine are alive, the dead ones are left out, because the change would wait for
        them. An abort waits for nobody, so it includes them.
        """
        nodes = await self._find_all(name)
        if not reverses(lambda base: undrained(base, *(node.id for node in nodes)), self._replica.epoch):
            nodes = tuple(node for node in nodes if self._view.is_living(node.id)) or nodes
        ids = [node.id for node in nodes]
        at_once = _or_abort(lambda base: undrained(base, *ids))

        def change(base: Epoch) -> Epoch:
            return _rest_of_change(base, ids) or at_once(base)

        async def make(_planned_from: Epoch) -> Epoch:
            base = self._replica.epoch
            if rest := _rest_of_change(base, ids):
                await self._restart(base, rest)
            return await self._replica.change_ring(at_once)

        return await self._run(f"undrain {self._describe_target(name, nodes)}", change, plan, make=make)

    async def remove(self, name: str, *, plan: bool) -> RingChange:
        """Remove a peer, or all peers of a machine, from the ring in one change.

        A living peer hands over its data first. A dead one is removed at once, and its data is copied from the other
        replicas; this is refused if no majority is left to copy from. For a suspect, the method first waits up to
        SUSPECT_S, even with `plan`.

        If all the named peers are dead, a change under way may be waiting for them. That earlier change is then
        restarted without them, or aborted if too few peers would be left. Suppose that it removes the peer X. Aborting it
        would bring X back, so in that case the command is refused.

        A removed peer joins again only with the operator's approval. So `name` may also stand for evicted peers.
        """
        try:
            nodes = await self._find_all(name)
        except NotFound:
            if evicted := await self._evicted(self._replica.epoch, name):
                return await self._keep_out(evicted, plan)
            raise
        ids, title = [node.id for node in nodes], f"remove {self._describe_target(name, nodes)}"
        living = await self._living_members(ids)
        dead = [node for node in nodes if node.id not in living]
        dead_ids = [node.id for node in dead]

        def change(base: Epoch) -> Epoch:
            self._refuse_lost_majority(base, dead)
            wanted = retired(base, living, dead_ids) if living else without_dead(base, *dead_ids)
            _refuse_undoing(base, wanted)
            return wanted

        async def make(base: Epoch) -> Epoch:
            async def remove() -> Epoch:
                # `_remove_dead` can take several steps, because it may have to abort a change under way first.
                return await (self._replica.change_ring(change) if living else self._remove_dead(dead, base))

            if dead and base.kind == "final":  # only the row keeps a dead peer out, so it must be written
                evicted = await self._evicted(base, name)
                await former.record(self._replica, base, [*nodes, *evicted], on_request=True)
                return await remove()
            # A full disk or a change under way may keep the row from being written until the peer has left. A living
            # peer notes its removal itself.
            changed = await former.change_and_record(self._replica, base, ids, remove, on_request=True)
            await former.record(self._replica, changed, await self._evicted(base, name), on_request=True)
            return changed

        return await self._run(title, change, plan, make=make, leaving=ids)

    async def _evicted(self, base: Epoch, name: str) -> list[former.Former]:
        """The evicted peers that `name` stands for. As in `find_all`, a peer's name goes before a machine's."""
        if any(name in (member.id, member.name, "self") for member in base.members):
            return []
        rows = await former.evicted(self._replica)
        peers = [row for row in rows if name in (row.id, row.name)]
        return peers or [row for row in rows if name in (row.zone, f"machine:{row.zone}")]

    async def _keep_out(self, evicted: Sequence[former.Former], plan: bool) -> RingChange:
        """Remove peers that the ring has evicted already, so that they do not return by themselves."""

        async def make(base: Epoch) -> Epoch:
            await former.record(self._replica, base, evicted, on_request=True)
            return base

        title = f"remove {', '.join(sorted({row.name for row in evicted}))} (already out of the ring)"
        return await self._run(title, lambda base: base, plan, make=make)

    async def change_member(
        self, name: str, capacity: int | None, zone: str | None, *, plan: bool
    ) -> RingChange:
        node = self._view.find(name)
        change = _or_abort(lambda base: revised(base, node.id, capacity=capacity, zone=zone))
        return await self._run(f"set {node.name}", change, plan)

    async def set_replicas(self, replicas: int, *, plan: bool) -> RingChange:
        """An increase beyond the number of living active peers is refused, because it would wait for a dead peer."""
        change = _or_abort(lambda base: self._with_replicas(base, replicas))
        return await self._run(f"{replicas} replicas", change, plan)

    async def set_code(self, code: str, *, plan: bool) -> RingChange:
        """Set the erasure code. `code` is what the operator typed, such as "4+2", "auto" or "off".

        It is refused if it does not suit the ring, or if the data would not fit.
        """
        try:
            normalized_code = parse_code_choice(code)
        except ValueError as error:
            raise invalid_argument(str(error)) from None

        def change(base: Epoch) -> Epoch:
            wanted = with_code_choice(base, normalized_code)
            if wanted is not base:
                forecast.refuse_overfull(base, wanted, self._estimate_stored(base))
            return wanted

        answer = await self._run(f"code {normalized_code}", change, plan, about_code=True)
        outlook = answer["outlook"]
        if normalized_code == AUTO and outlook["after"]["code"] is None:
            # "auto" chose copies, because no code would add 10 % of usable space.
            explanation = "No erasure code that `auto` considers gains 10 % of space on these disks."
            outlook["afterwards"] = f"{explanation} {outlook['afterwards']}".strip()
        return answer

    async def upgrade(self, *, plan: bool) -> RingChange:
        """Raise the ring's format level to the highest that this peer can read.

        This is refused unless every member, even a dead one, has announced by gossip that it reads that level.
        Afterwards no member can go back to a version that cannot read it.
        """
        return await self._run(f"format level {NEWEST_FORMAT_LEVEL}", self._with_newest_format, plan)

    async def abort(self) -> RingChange:
        """Abort the change under way, so that the ring stays as it was before.

        Raises RingRefused if there is none, or if it completes first. It is no error if another peer aborts it
        first. A later change is never aborted.
        """
        if self._replica.epoch.kind != "joint":
            raise RingRefused("no change of the ring is under way", code="NoChangeUnderWay")
        return await self._run("abort", aborted, plan=False, make=self._abort)

    async def _find_all(self, name: str) -> tuple[Member, ...]:
        await self._view.poll_snapshot()  # a disk may have moved to another machine
        return self._view.find_all(name)

    async def _run(
        self,
        title: str,
        change: Change,
        plan: bool,
        make: Callable[[Epoch], Awaitable[Epoch]] | None = None,
        leaving: Sequence[str] = (),
        about_code: bool = False,
    ) -> RingChange:
        """Plan the change from the present epoch to `change(epoch)`, make it unless `plan`, and describe it.

        Unless `plan`, `applied` in the answer is true even if nothing had to change. `title` names the change. `make`, if
        given, is called instead of `Replica.change_ring`. `leaving` has the ids of the members that hand over their data.
        `about_code` is true if the command sets the erasure code.
        """
        base = self._replica.epoch
        nodes = await self._view.nodes()  # this polls all members
        try:
            wanted = change(base)
        except ChangeRefused as error:
            if error.code == "NoSuchNode":
                raise NotFound(str(error), code=error.code) from error
            raise RingRefused(str(error), code=error.code) from error
        origin = _ring_before_change(base)
        data = self._estimate_stored(origin)
        planned = _plan(title, base, wanted, data)
        # Fragments of a former code count, too.
        if about_code or base.has_fragments or wanted.replicas != base.replicas:
            planned = self._with_comparison(planned, nodes, origin, wanted, data, about_code)
        else:
            afterwards = self._view.describe_tolerance_after(wanted) if wanted.members != base.members else ""
            planned = with_outlook(planned, nodes, wanted.replicas, leaving, afterwards=afterwards)
        outlook, warnings = planned["outlook"], self._backup_warnings(base, wanted)
        outlook["afterwards"] = " ".join([outlook["afterwards"], *warnings]).strip()
        if plan:
            return planned
        new_epoch = await (make(base) if make is not None else self._replica.change_ring(change))
        return planned | {"applied": True, "epoch": epoch_of(new_epoch)}

    def _backup_warnings(self, base: Epoch, wanted: Epoch) -> Iterator[str]:
        """A warning for each backup whose folder is on a machine that the change takes out of the ring."""
        machines_before, machines_after = (
            {member.zone for member in ring.members if member.state != LEAVING} for ring in (base, wanted)
        )
        for backup in self._view.snapshot().backups:
            if (machine := backup.report["machine"]) in machines_before - machines_after:
                yield (
                    f"The backup {backup.name} will stop, because only {machine} writes its folder:"
                    " add a backup on another machine first."
                )

    def _describe_target(self, name: str, nodes: Sequence[Member]) -> str:
        """Name the peer or machine that the operator's `name` was understood to mean."""
        first = nodes[0]
        if len(nodes) > 1 or name not in (first.id, first.name, "self"):
            return f"machine {first.zone} ({', '.join(node.name for node in nodes)})"
        if any(member.zone == name and member.id != first.id for member in self._replica.epoch.members):
            return f"peer {name} (not the machine of that name, which is machine:{name})"
        return first.name

    def _refuse_lost_majority(self, base: Epoch, nodes: Sequence[Member]) -> None:
        """Refuse to remove these dead peers if the change could never end, because no majority is left to copy from."""
        dead = {member.id for member in base.everybody if not self._view.is_living(member.id)}
        for node in nodes:
            if what_is_lost := lost_majorities(base, dead, node.id):  # the beginning of a sentence
                raise ChangeRefused(
                    "MajorityLost",
                    f"{what_is_lost}, from which what {node.name} held would have to be copied; start the peers that are"
                    " missing, or see docs/troubleshoot.md, A lost majority",
                )

    async def _remove_dead(self, nodes: Sequence[Member], base: Epoch) -> Epoch:
        """Remove dead peers, and return the new epoch. Raises RingRefused if another change got there first."""
        new_epoch = await remove_dead(self._replica.change_ring, base, *(node.id for node in nodes))
        if remaining := [node.name for node in nodes if new_epoch.member(node.id) is not None]:
            raise RingRefused(
                f"the ring was changed meanwhile, and {remaining[0]} is still in it; try again",
                code="ChangeUnderWay",
            )
        return new_epoch

    async def _abort(self, joint: Epoch) -> Epoch:
        """Abort the change of the epoch `joint`, and return the epoch that is then in force.

        Raises RingRefused if the partitions did not get their former owners back. Another change may have begun since.
        """
        new_epoch = await self._replica.change_ring(lambda base: aborted(base) if base == joint else base)
        if not same_owners(_ring_before_change(new_epoch).table, _ring_before_change(joint).table):
            raise RingRefused(
                "the change of the ring has ended meanwhile, and the ring is not as it was before; see `atoll status`",
                code="ChangeUnderWay" if new_epoch.kind == "joint" else "NoChangeUnderWay",
            )
        return new_epoch

    async def _restart(self, joint: Epoch, rest: Epoch) -> None:
        """Abort `joint`, and decide `rest` in its place. Does nothing if `joint` completes first."""
        decided = await redo(self._replica.change_ring, joint, lambda _: rest)
        if decided.members not in (rest.members, joint.members):
            raise RingRefused(
                "the ring was changed meanwhile, and the rest of the change that was under way may be cancelled, too;"
                " see `atoll status`",
                code="ChangeUnderWay",
            )

    async def _living_members(self, ids: Sequence[str]) -> list[str]:
        """Which of these peers are alive. A peer that gossip does not know counts as dead.

        This waits up to SUSPECT_S for gossip to decide about suspects, so that a peer that was just killed can be
        removed at once. A peer that is still a suspect then counts as alive.
        """
        env = self._replica.env
        until_s = env.now() + SUSPECT_S
        while "suspect" in map(self._view.state, ids) and env.now() < until_s:
            await env.sleep(LOOK_S)
        return list(filter(self._view.is_living, ids))

    def _with_replicas(self, base: Epoch, replicas: int) -> Epoch:
        wanted = with_replicas(base, replicas)
        dead = [
            member.name
            for member in base.members
            if member.state == ACTIVE and not self._view.is_living(member.id)
        ]
        living = sum(member.state == ACTIVE for member in base.members) - len(dead)
        if replicas > max(living, base.replicas):
            raise ChangeRefused(
                "TooFewPeers",
                f"{replicas} replicas need {replicas} living peers, and there are {living}: start {', '.join(dead)}, or add"
                " peers first",
            )
        return wanted

    def _with_newest_format(self, base: Epoch) -> Epoch:
        wanted = upgraded(base, NEWEST_FORMAT_LEVEL)
        if wanted is not base and (behind := self._view.members_below(NEWEST_FORMAT_LEVEL)):
            raise ChangeRefused(
                "OldVersion",
                f"these peers are not known to read format level {NEWEST_FORMAT_LEVEL}: {', '.join(behind)};"
                " start them with this version, or remove those that are gone for good, then try again",
            )
        return wanted

    def _estimate_stored(self, base: Epoch) -> Stored:
        snapshot = self._view.snapshot()
        return forecast.estimate_stored(
            base, {member.id: snapshot.info(member.id) for member in snapshot.answering}
        )

    def _with_comparison(
        self,
        planned: RingChange,
        nodes: Sequence[Node],
        base: Epoch,
        wanted: Epoch,
        per_partition: Stored,
        about_code: bool,
    ) -> RingChange:
        """Add an outlook that has the space and the safety before and after the change."""
        # The members that `atoll serve` runs. Only under it can one of two disks continue alone.
        supervised = self._view.snapshot().disks.served
        before = forecast.space_and_safety(base, per_partition, supervised)
        after = forecast.space_and_safety(wanted, per_partition, supervised)
        differs = (wanted.members, wanted.replicas, wanted.code) != (base.members, base.replicas, base.code)
        sentences = [self._view.describe_tolerance_after(wanted)] if differs else []
        sentences += _drawbacks(base, wanted, before, after)
        sentences += self._dead_member_warnings(base, wanted)
        if about_code:
            if wanted.code:
                sentences += self._shared_disk_warnings()
            sentences.append(forecast.suggest_five_replicas(wanted))
        elif wanted.code is not None and wanted.replicas > base.replicas:
            sentences.append(forecast.describe_replica_costs(wanted, wanted.replicas))
        # The outlook shows how full a member will be only if it receives data, or gets fuller.
        receivers = {gain["id"] for gain in planned["nodes"]}
        fills_now = forecast.fill_fractions(base, per_partition)
        fills = {
            member_id: fill
            for member_id, fill in forecast.fill_fractions(wanted, per_partition).items()
            if member_id in receivers or fill > fills_now.get(member_id, 0)
        }
        afterwards = " ".join(filter(None, sentences))
        planned = with_outlook(planned, nodes, replicas=None, afterwards=afterwards, fills=fills)
        stored_bytes = round(per_partition.total * base.table.partitions)
        planned["outlook"].update({"before": before, "after": after, "stored_bytes": stored_bytes})
        return planned

    def _shared_disk_warnings(self) -> Iterator[str]:
        peers_by_file_system: dict[str, list[str]] = {}
        for name, report, _ in self._view.snapshot().reports:
            peers_by_file_system.setdefault(report.get("file_system") or name, []).append(name)
        for sharers in peers_by_file_system.values():
            if len(sharers) > 1:
                yield f"{', '.join(sorted(sharers))} share one file system: losing it loses {len(sharers)} disks at once."

    def _dead_member_warnings(self, base: Epoch, wanted: Epoch) -> Iterator[str]:
        """Warn if dead members put erasure-coded data at risk, or would block recoding."""
        dead = {member.id: member for member in base.members if not self._view.is_living(member.id)}
        removed = [member.name for member in dead.values() if wanted.member(member.id) is None]
        risk = lost_fragments(base, dead)  # the beginning of a sentence, if there is a risk
        are_fragments_moving = base.unsettled
        if not risk and are_fragments_moving and len(dead) > 1:
            risk = "Several peers are down while fragments are being moved or recoded"
        snapshot = self._view.snapshot()
        reports = (snapshot.info(member.id) for member in snapshot.answering)
        if not risk and any(report.get("healing", {}).get("missing") for report in reports):
            risk = "Chunks are missing"
        if removed and risk:
            yield (
                f"{risk}: without {names(removed)}, large objects may be lost for good."
                " Start what is down first, if you can."
            )
        down = [member.name for member in dead.values() if member.state == ACTIVE]
        if down and base.code != wanted.code:
            yield f"Recoding cannot end without {names(down)}: start or remove what is down."


def _drawbacks(base: Epoch, wanted: Epoch, before: Terms, after: Terms) -> Iterator[str]:
    """Warn if `wanted` is less safe than `base`, or has less space. `before` and `after` have the figures of both."""
    # A ring *survives* a loss if clients go on. Its data can still be *recoverable* after a greater loss.
    if any(after[field] < before[field] for field in _SURVIVAL_FIELDS):
        yield f"The data then survives fewer losses than now: {after['survives']}."
    elif (losses_after := recoverable(wanted).peers) < (losses_before := recoverable(base).peers):
        yield (
            f"The loss of {counted(losses_after + 1, 'disk')} can then destroy stored objects."
            f" Now that loss can stop requests, but objects are destroyed only if {losses_before + 1} disks are lost."
        )
    if wanted.code != base.code and (lost_bytes := before["usable_bytes"] - after["usable_bytes"]) > 0:
        yield f"Usable space shrinks by {percent(lost_bytes / before['usable_bytes']).lower()}."


def _plan(title: str, present: Epoch, wanted: Epoch, data: Stored) -> RingChange:
    """Sum up what must be written to get to `wanted`, in total and for each peer."""
    partitions, gains = forecast.estimate_writes(_ring_before_change(present), wanted, data)
    change: RingChange = {
        "change": title,
        "applied": False,
        "epoch": epoch_of(present),
        "partitions": partitions,
        "copies": sum(gain["copies"] for gain in gains),
        "bytes": sum(gain["bytes"] for gain in gains),
        "nodes": gains,
    }
    if wanted.code is not None:
        change["fragments"] = sum(gain["fragments"] for gain in gains)
    return change


def _or_abort(change: Change) -> Change:
    """Like `change`, but aborts a change under way of which it is the exact reverse."""
    return lambda base: aborted(base) if reverses(change, base) else change(base)


def _rest_of_change(base: Epoch, ids: Sequence[str]) -> Epoch | None:
    """As `redone_without_drain`, but also None if nothing is left to repeat."""
    rest = redone_without_drain(base, ids)
    return None if rest is None or rest.members == base.previous_members else rest


def _refuse_undoing(base: Epoch, wanted: Epoch) -> None:
    """Raise ChangeRefused if `wanted` brings back members that the change under way removes."""
    if revived := sorted(member.name for member in wanted.members if base.member(member.id) is None):
        raise ChangeRefused(
            "TooFewPeers",
            f"this would undo the removal of {', '.join(revived)}, since too few peers or machines would be left"
            " without both; run `atoll ring abort`, add a peer for each that is lost, and then remove them",
        )


def _ring_before_change(base: Epoch) -> Epoch:
    """The ring without the change under way, if there is one. Moves are counted from this ring."""
    return aborted(base) if base.kind == "joint" else base
