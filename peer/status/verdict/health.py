"""The verdict about a cluster: healthy, degraded or unavailable, with reasons, warnings, and how many failures it tolerates.

A **reason** is a fault because of which copies may be missing, or requests fail. A **warning** is a fault that only costs
time. The verdict never claims more health than is known: a partition counts as full only if no owner may lack copies
(`Snapshot.lacking_copies`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable

from peer.base.addresses import address_text
from peer.base.remedies import RENEWAL, SERVICE_RENEWAL, remedy
from peer.base.words import counted, with_verb
from peer.replication.quorum import Owners
from peer.reports import records
from peer.reports.advice import advice, for_services, step
from peer.reports.records import Health, Reason, Verdict
from peer.reports.report import HealingReport
from peer.status import restores
from peer.status.capacity import shortage
from peer.status.members import Snapshot
from peer.status.node_status import DOWN_WORDS, LIVING, is_skewed
from peer.status.placement import rezoning
from peer.status.reasons import reasons_of, warnings_of
from peer.status.tolerance import links, shared_rows
from peer.status.tolerance.coding import Coded
from peer.status.tolerance.seatmap import SeatMap
from peer.status.tolerance.spread import Spread
from peer.status.verdict import ailing, machines
from peer.status.verdict.answers import CALLED_AT, intolerant
from peer.status.verdict.keyless import Keyless
from peer.status.verdict.losses import losses, with_losses
from peer.status.verdict.missing import advise
from peer.status.verdict.service import failing_requests
from ring.epoch import Epoch
from ring.eviction import duration_text
from ring.members import Member

START = (
    "start the peers that are down: they find each other, even at new addresses. If they are running, restart this one"
    " with --join HOST:PEERPORT of one of them"
)
LOST = "If no majority can be restored, continue without the lost peers: `atoll recover epoch`"
OF_GROWTH = (
    "too_few_peers",
    "seats_vacant",
    "copies_waiting",
    "no_machine_may_fail",
    "no_failures_tolerated",
)
"""Codes whose remedy is to add something."""


class Partitions:
    """Groups partitions by their owners, once for each epoch: the verdict then looks at each group once."""

    def __init__(self, owners_of: Callable[[int], Owners]) -> None:
        """`owners_of(partition)` returns the owners in the epoch in force."""
        self._owners_of = owners_of
        self._epoch: Epoch | None = None
        self._counted: list[tuple[Owners, int]] = []
        self._spread: Spread | None = None
        self._seatmap: SeatMap | None = None

    def grouped(self, epoch: Epoch) -> list[tuple[Owners, int]]:
        """Pairs of owners and the number of partitions that they own. `epoch` must be the one in force, because
        `owners_of` answers for that one."""
        if self._epoch is not epoch:
            owners = list(map(self._owners_of, range(1 << epoch.partition_power)))
            distinct = {one.sets: one for one in owners}
            self._counted = list(Counter(distinct[one.sets] for one in owners).items())
            self._epoch, self._spread, self._seatmap = epoch, None, None
        return self._counted

    def spread(self, epoch: Epoch) -> Spread:
        """The same owners by machine."""
        grouped = self.grouped(epoch)
        if self._spread is None:
            zones = {member.id: member.zone for member in (*epoch.everybody, *epoch.members)}
            self._spread = Spread((ids for owners, _ in grouped for ids in owners.sets), zones)
        return self._spread

    def coded(self, snapshot: Snapshot) -> Coded | None:
        """The judge of fragments; None for a cluster without any."""
        if not snapshot.has_fragments:
            return None
        self.grouped(snapshot.epoch)
        if self._seatmap is None:
            self._seatmap = SeatMap(snapshot.epoch, self._owners_of)
        return Coded(snapshot, self._seatmap)

    def count(
        self, snapshot: Snapshot, gone: Collection[str] = (), coded: Coded | None = None
    ) -> tuple[records.Partitions, int]:
        """Count the partitions, and how many more peers may fail while each keeps a majority of owners that lack
        nothing. Members in `gone` count as dead. With `coded`, the holders count for the partitions, too, but not for
        the peers that may fail."""
        non_voting = snapshot.non_voting.union(gone)
        lacking = snapshot.lacking_copies.union(gone)
        full = degraded = unavailable = 0
        tolerates = len(snapshot.epoch.members)
        for owners, so_many in self.grouped(snapshot.epoch):
            spare = votes = min((len(ids) - 1) // 2 for ids in owners.sets)
            whole = lacking.isdisjoint(owners.everyone)
            if not whole:
                spare = min(sum(o not in lacking for o in ids) - len(ids) // 2 - 1 for ids in owners.sets)
                votes = min(sum(o not in non_voting for o in ids) - len(ids) // 2 - 1 for ids in owners.sets)
            whole = whole and not owners.joint
            tolerates = min(tolerates, spare)
            short, unreadable = (
                coded.seatmap.hit(owners, snapshot.lacking_fragments.union(gone), non_voting)
                if coded
                else (0, 0)
            )
            out = unreadable if votes >= 0 else so_many
            intact = so_many - short if whole and (coded is None or coded.fragments_in_place) else 0
            full, degraded, unavailable = full + intact, degraded + so_many - intact - out, unavailable + out
        total = 1 << snapshot.epoch.partition_power
        return {"total": total, "full": full, "degraded": degraded, "unavailable": unavailable}, max(
            0, tolerates
        )


def verdict(snapshot: Snapshot, partitions: Partitions, not_ready: Iterable[str]) -> Health:
    """The cluster's health: "unavailable" if a partition has no majority, or with a code fewer than k living holders;
    else "degraded" if there is a reason, else "healthy". `not_ready` has the reasons why this peer does not take part
    in the ring."""
    spread = partitions.spread(snapshot.epoch) if snapshot.by_machine else None
    counts, tolerates = partitions.count(snapshot)
    tolerates = max(tolerates, int(snapshot.is_mirror))
    lost = counts["unavailable"]
    if coded := partitions.coded(snapshot):
        counts, _ = partitions.count(snapshot, coded=coded)
    majority = not counts["unavailable"]
    reasons = [shortage.with_disk_advice(snapshot, one) for one in _reasons(snapshot, coded, lost, majority)]
    advise(snapshot, reasons)
    if snapshot.reach.cuts:
        counts, tolerates, stranded = _within_reach(snapshot, partitions, coded)
        reasons = links.cut_links(snapshot) + links.stranded(snapshot, stranded if majority else ()) + reasons
    reasons += [{"code": "not_ready", "message": f"this peer is not ready: {why}"} for why in not_ready]
    reasons += restores.conditions(snapshot, runs=False)
    keyless = Keyless(snapshot)
    reasons += keyless.conditions() if keyless.degrades else []
    refused, of_peers = _with_renewals(snapshot, warnings_of(snapshot.reports))
    reasons += refused
    word: Verdict = "unavailable" if counts["unavailable"] else "degraded" if reasons else "healthy"
    warnings = restores.conditions(snapshot, runs=True)
    warnings += [] if _lacks_peers(snapshot) else snapshot.disks.warnings()
    warnings += of_peers + _clocks(snapshot) + links.lossy_links(snapshot)
    if keyless.peers:
        warnings = [one for one in warnings if one["code"] != "encryption_key"]
        warnings += [] if keyless.degrades else keyless.conditions()
    warnings += [one for backup in snapshot.backups for one in backup.warnings()]
    if coded is not None:
        warnings += coded.warnings()
        # Recoding is no alarm: while no margin is named, only the heads warn.
        tolerates = coded.tolerates(tolerates) if coded.fragments_in_place else tolerates
    if spread is not None:
        reasons, warnings = machines.merged(snapshot, reasons), machines.merged(snapshot, warnings)
        warnings += (
            machines.waiting(snapshot.epoch, snapshot) + machines.exposed(snapshot, spread, tolerates)
            if majority
            else []
        )
        if coded and majority and all(one["code"] != "no_machine_may_fail" for one in warnings):
            warnings += coded.exposed(tolerates)
        for one in warnings if len(spread.machines) > 2 else ():
            if one["code"] == "no_machine_may_fail" and (steps := rezoning.steps_to_correct_zones(snapshot)):
                one.update(advice(*steps))
    shared = shared_rows.of(snapshot) if tolerates else []
    vital = [one for one in shared if partitions.count(snapshot, one.members, coded)[0]["unavailable"]]
    if shared:  # a second failure is not promised beside one that takes several members
        tolerates, warnings = int(not vital), [one.warning() for one in vital] + warnings
    tolerates = keyless.spare_peers(tolerates)
    if all(one["code"] != "no_failures_tolerated" for one in warnings):
        warnings += intolerant(word, tolerates)
    _wait_for_joining(snapshot, reasons, warnings)
    ailing.explain(snapshot, reasons + warnings)
    _word_for_services(snapshot, reasons + warnings)
    told: Health = {
        "verdict": word,
        "reasons": reasons,
        "warnings": warnings,
        "tolerates": tolerates,
        "partitions": counts,
    }
    if coded is not None:
        told["tolerates"] = tolerates if coded.fragments_in_place else 0
        heads = None if spread is None else snapshot.reach.margin(spread, snapshot.lacking_or_spreading)
        zones = None if heads is None else max(0, coded.margin(heads).machines)
        told["coding"] = coded.to_map(told["tolerates"], zones)
        if shared and (survives := told["coding"]["survives_disks"]):
            told["coding"]["survives_disks"] = min(survives, tolerates)
    return told


def _word_for_services(snapshot: Snapshot, reasons: list[Reason]) -> None:
    for reason in reasons:
        steps = for_services(reason.get("steps", ()), snapshot.setup_machines)
        if any("service" in one for one in steps):
            reason.update(advice(*steps))


def _with_renewals(snapshot: Snapshot, warnings: list[Reason]) -> tuple[list[Reason], list[Reason]]:
    """Reasons and warnings. Certificates under `atoll serve` get a step, and are reasons once clients refuse all."""
    zones = {one.name: one.zone for one in snapshot.answering if one.id in snapshot.disks.served}
    due = [one for one in warnings if one["code"] == "tls_certificate" and one["node"] in zones]
    for warning in due:
        machine = zones[warning["node"]]
        how = SERVICE_RENEWAL if machine in snapshot.setup_machines else RENEWAL
        warning.update(advice(step("renew", machine=machine, purpose=how)))
    if sum("refused" in one for one in due) == len(snapshot.answering):
        return due, [one for one in warnings if one not in due]
    return [], warnings


def _within_reach(
    snapshot: Snapshot, partitions: Partitions, coded: Coded | None
) -> tuple[records.Partitions, int, list[str]]:
    """`Partitions.count` while links are cut, and the members that cannot serve every partition (REACH-1). The
    unavailable partitions are those of the peer that has the fewest."""
    reach = snapshot.reach
    by_view = {view: partitions.count(snapshot, view, coded) for view in reach.views()}
    out_at = {
        one.id: by_view[frozenset(reach.unreached.get(reach.places[one.id], ()))][0]["unavailable"]
        for one in snapshot.answering
        if one.id in reach.places
    }
    counts, _ = partitions.count(snapshot, {target for _, target in reach.cuts}, coded)
    counts["unavailable"] = min(out_at.values())
    counts["full"] = min(counts["full"], counts["total"] - counts["unavailable"])
    counts["degraded"] = counts["total"] - counts["full"] - counts["unavailable"]
    return counts, min(spare for _, spare in by_view.values()), [one for one, out in out_at.items() if out]


def _wait_for_joining(snapshot: Snapshot, reasons: list[Reason], warnings: list[Reason]) -> None:
    """Replace the remedies that peers which are joining make needless."""
    absent, epoch = machines.absent(snapshot), snapshot.epoch
    unheard = absent and epoch.kind == "joint" and all(snapshot.state(one) == "unknown" for one in absent)
    joining = list(map(snapshot.display_name, machines.joining(snapshot)))
    if not ((joining or unheard) and absent <= epoch.joining) or any(map(snapshot.disks.ails, absent)):
        return
    for one in (*reasons, *warnings):
        if joining and one["code"] in OF_GROWTH:
            joined = f"{with_verb(joining, 'has', 'have')} joined"
            one.update(advice(step("wait", purpose=f"{joined}. Stop nothing meanwhile")))
        elif unheard and one["code"] in ("peer_down", "no_quorum"):
            joined = f"{with_verb(snapshot.display_names(absent), 'has', 'have')} joined"
            one.update(advice(step("wait", purpose=f"{joined}. If this lasts, start it again")))


def _reasons(snapshot: Snapshot, coded: Coded | None, lost: int, majority: bool) -> list[Reason]:
    """`lost` partitions have no majority of owners. `majority`: none is unavailable, for that or any cause."""
    reasons = (
        _rolled_back(snapshot) + _disks(snapshot, majority) + _down(snapshot, majority) + _outdated(snapshot)
    )
    if lost:
        reasons.append(_no_quorum(snapshot, lost))
    reasons += coded.reasons() if coded else []
    reasons += failing_requests(snapshot.reports)
    if missing := _lacks_peers(snapshot):
        reasons += snapshot.disks.warnings(needed=True)
        message = f"{counted(missing, 'more peer is', 'more peers are')} needed for full replication"
        reasons.append({"code": "too_few_peers", "message": message, "remedy": machines.grow(snapshot)})
        if snapshot.disks.of_member:
            reasons[-1].update(machines.growth(snapshot, missing))
    for name in map(snapshot.display_name, machines.leaving(snapshot)):
        message = f"{name} is leaving: it hands over its data, and then stops by itself"
        wait = step("wait", purpose=f"status no longer says that {name} is leaving, and keep it running")
        reasons.append({"code": "leaving", "message": message, **advice(wait)})
    return with_losses(
        snapshot, reasons + moves(snapshot) + unhealed(snapshot) + reasons_of(snapshot.reports)
    )


def _lacks_peers(snapshot: Snapshot) -> int:
    return snapshot.epoch.replicas - snapshot.epoch.table.width


def _outlook(snapshot: Snapshot, majority: bool) -> dict[str, str]:
    """By dead member, whether and when it will be removed. A lost majority says all there is to say."""
    return snapshot.healing(snapshot.me).get("outlook", {}) if majority else {}


def _disks(snapshot: Snapshot, majority: bool) -> list[Reason]:
    """Reasons for the disks of members that cannot run, with whether and when these members will be removed."""
    outlook = _outlook(snapshot, majority)
    ids = {member.name: member.id for member in snapshot.epoch.members}
    found = snapshot.disks.reasons()
    for reason in found:
        if prospect := outlook.get(ids[reason["node"]]):
            reason["message"] += f"; {reason['node']} is dead {prospect}"
        if majority and machines.removable(snapshot, {ids[reason["node"]]}):
            reason["removable"] = True
    return found


def _rolled_back(snapshot: Snapshot) -> list[Reason]:
    if not (subjects := snapshot.display_names(snapshot.rolled_back)):
        return []
    message = f"{with_verb(subjects, 'was', 'were')} rolled back: started from a snapshot or an old copy of the data"
    return [{"code": "rolled_back", "message": message, "remedy": remedy("rolled_back", subjects)}]


def _down(snapshot: Snapshot, majority: bool) -> list[Reason]:
    """Reasons for members that are dead, have left, or are unknown to gossip, unless another reason says why. One
    for a machine of which no member lives. `majority`: whether every partition has one."""
    outlook = _outlook(snapshot, majority)
    me = next((member.name for member in snapshot.epoch.members if member.id == snapshot.me), "this peer")
    found: list[Reason] = []
    for member in snapshot.epoch.members:
        state, own = snapshot.state(member.id), snapshot.machines[member.zone]
        whole = snapshot.by_machine and not any(snapshot.is_living(one.id) for one in own)
        if state in LIVING or snapshot.disks.ails(member.id) or (whole and member is not own[0]):
            continue
        if member.id in snapshot.rolled_back:
            continue
        unheard = state == "unknown"
        words = f"has not been seen since {me} started" if unheard else f"is {DOWN_WORDS.get(state, state)}"
        if unheard and snapshot.epoch.joining.issuperset(one.id for one in (own if whole else [member])):
            words = "is joining, but has not been seen yet"
        subject = member.zone if whole else member.name
        if not whole and (disk := snapshot.disks.of_member.get(member.id)):
            subject += f" ({disk['path']} on {member.zone})"
        heard_s = 0 if unheard else snapshot.views[member.id].last_heard_s
        since = f"({duration_text(heard_s)})" if heard_s >= 1 else ""
        message = f"{subject} {words} {outlook.get(member.id, since)}".rstrip()
        if (
            problem := snapshot.disks.of_member[member.id]["problem"]
            if member.id in snapshot.disks.served
            else ""
        ):
            message += f"; it exited with: {problem}"
        if member in snapshot.without_database:
            message += "; it has lost its database, and has asked to join again"
        if place := snapshot.dial_address(member.id):
            message += f"{CALLED_AT} {address_text(*place)}"
        reason: Reason = {"code": "peer_down", "node": member.name, "message": message}
        if whole:
            reason["machine"] = member.zone
        if majority and machines.removable(snapshot, {one.id for one in (own if whole else [member])}):
            reason["removable"] = True
        wait = f"Wait if {member.zone if whole else member.name} is starting. " if unheard else ""
        reason["remedy"] = wait + machines.revive(snapshot, member) if majority else machines.regain(snapshot)
        found.append(reason)
    return found


def _outdated(snapshot: Snapshot) -> list[Reason]:
    """Reasons for living members whose version cannot read the ring's format level."""
    found: list[Reason] = []
    for member in snapshot.outdated:
        version = snapshot.views[member.id].version
        message = (
            f"{member.name} runs version {version}, which cannot read what this cluster stores since `atoll ring upgrade`;"
            " start it with the version of the others"
        )
        found.append({"code": "old_version", "message": message, "node": member.name})
    return found


def _no_quorum(snapshot: Snapshot, partitions: int) -> Reason:
    """The reason for partitions without a majority. It names `atoll recover epoch` only if some of the missing peers
    are known to have lost their data already, because that command gives up what only the missing peers have."""
    which = counted(partitions, "partition has lost its", "partitions have lost their")
    todo = machines.regain(snapshot)
    message = f"{which} majority" + ("" if todo and snapshot.by_machine else f"; {START}")
    if forgetful := [member.name for member in snapshot.without_database]:
        databases = "have lost their databases" if forgetful[1:] else "has lost its database"
        if any(member.id in snapshot.rolled_back for member in snapshot.without_database):
            databases = "cannot join again without one"
        message += f". {' and '.join(forgetful)} {databases}. {LOST}"
    reason: Reason = {"code": "no_quorum", "message": message}
    return reason | {"remedy": todo} if todo else reason


def moves(snapshot: Snapshot) -> list[Reason]:
    """Reasons for data that new owners have still to copy: registers while the ring is being changed, and chunks, which
    may take longer. Only what living members reported is counted."""
    healing = [snapshot.healing(member.id) for member in snapshot.living]
    found: list[Reason] = []
    if snapshot.epoch.kind == "joint":
        left = sum(info.get("merging", 0) for info in healing)
        message = f"the ring is being changed; new owners still fetch the metadata of {counted(left, 'partition replica')}"
        if queued := machines.queued(snapshot):
            message += f"; {with_verb(queued, 'waits for its', 'wait for their')} turn to join"
        found.append({"code": "ring_changing", "message": message})
    fetching = sum(info.get("fetching", 0) for info in healing)
    if fetching:
        message = f"new owners still have to fetch the chunks of {counted(fetching, 'partition replica')}"
        if snapshot.has_fragments:
            most = min(snapshot.epoch.table.partitions, max(info.get("fetching", 0) for info in healing))
            message = f"new owners and holders still have to fetch chunks, each of up to {counted(most, 'partition')}"
        found.append({"code": "chunks_moving", "message": message})
    return found


def _clocks(snapshot: Snapshot) -> list[Reason]:
    """Warnings about clocks that are over MAX_SKEW_S from the median, have leapt (CLOCK-3) or gone back (CLOCK-6)."""
    found = _skews(snapshot)
    skewed = bool(found)
    alone = len({one.zone for one in snapshot.answering}) == 1
    for one in snapshot.answering:
        if (setback := snapshot.info(one.id).get("setback")) and not skewed:
            message = (
                f"{one.name}: its clock is {duration_text(setback[0])} behind a time that it has shown before; for"
                f" {max(setback[1] / 3600, 1):.0f} h more, new objects and their retention are dated from that time"
                "; if the machine was off for long, extend that retention"
            )
            found.append(_check_the_date(one, message))
        elif leap := snapshot.info(one.id).get("leap"):
            by_s, left_s = leap
            when = "once another machine agrees"
            if left_s is not None:
                when = f"after {max(left_s / 3600, 1):.0f} h more of running"
            elif not alone:  # `_skews` tells more
                continue
            message = (
                f"{one.name}: its clock has leapt {duration_text(by_s)} ahead, or it was off for that long; lifecycle"
                f" rules, locks and pruning follow it {when}"
            )
            found.append(_check_the_date(one, message))
    return found


def _check_the_date(member: Member, message: str) -> Reason:
    remedy = f"Check the date on {member.zone}. If it is wrong, set it now; if it is right, just wait."
    return {"code": "clock_skew", "node": member.name, "message": message, "remedy": remedy}


def _skews(snapshot: Snapshot) -> list[Reason]:
    """Unless most machines agree, any clock may be the wrong one, and the remedy names them all."""
    read = [one for one in snapshot.epoch.members if one.id in snapshot.skews]
    off = [one for one in read if is_skewed(snapshot.skews[one.id])]
    zones, agreeing = {one.zone for one in read}, {one.zone for one in read if one not in off}
    found: list[Reason] = []
    for one in off:
        message = f"{one.name}: its clock is {skew_of(snapshot.skews[one.id])}"
        reason: Reason = {"code": "clock_skew", "node": one.name, "message": message}
        if 2 * len(agreeing) > len(zones):
            reason["message"] += "; synchronise it by NTP"
        else:
            reason["message"] += ", or theirs are wrong"
            everybody = snapshot.describe({one.id for one in read})
            reason["remedy"] = f"Check the clocks of {everybody}, and synchronise them by NTP."
        found.append(reason)
    return found


def skew_of(skew_s: float) -> str:
    """How a clock differs from the others, in words."""
    return f"{duration_text(abs(skew_s))} {'ahead of' if skew_s > 0 else 'behind'} the others"


def unhealed(snapshot: Snapshot) -> list[Reason]:
    """Reasons about living members that are silent or catching up, have damaged chunks or rows, have missed changes, or
    lack chunks that no owner could supply."""
    behind = [one for one in snapshot.living if one.id in snapshot.behind and not snapshot.disks.ails(one.id)]
    found = [_behind(member.name, member.id in snapshot.silent) for member in behind]
    hopeless = losses(snapshot)["objects"] or len(snapshot.epoch.members) == 1
    fetched = "" if hopeless else "; copies are fetched from the other peers"
    for member in snapshot.living:
        if count := snapshot.healing(member.id).get("damaged"):
            message = f"{member.name} has lost {counted(count, 'chunk')}{fetched}"
            if snapshot.has_fragments:
                message = f"{member.name} has lost its part of {counted(count, 'chunk')}"
                message += "" if hopeless else "; the other peers restore it"
            found.append({"code": "chunks_damaged", "message": message})
        if count := snapshot.healing(member.id).get("damaged_rows"):
            rows = counted(count, "damaged row")
            message = f"{member.name} has {rows} of metadata{fetched}"
            found.append({"code": "rows_damaged", "message": message})
    return found + _missed(snapshot, [snapshot.healing(member.id) for member in snapshot.living])


def _behind(name: str, silent: bool) -> Reason:
    """The reason for a living peer that may lack copies, or did not answer."""
    if silent:
        return {"code": "silent", "node": name, "message": f"{name} did not answer just now"}
    return {
        "code": "catching_up",
        "node": name,
        "message": f"{name} compares its copies with the others, and fetches what it lacks",
    }


def _missed(snapshot: Snapshot, healing: list[HealingReport]) -> list[Reason]:
    """Reasons for hints that wait for a living owner, for hints that were dropped since some peer's last comparison,
    and for chunks that no owner could supply. `healing`: `Snapshot.healing` of each living member."""
    found: list[Reason] = []
    waiting = sum(
        count
        for info in healing
        for owner, count in info.get("hints", {}).items()
        if snapshot.is_living(owner)
    )
    if waiting:
        what = counted(waiting, "change has", "changes have")
        message = f"{what} not reached every owner yet; the owners that were away fetch what they missed"
        found.append({"code": "changes_missed", "message": message})
    if snapshot.hints_dropped:
        message = "a peer has missed more changes than the others could keep for it; all peers are comparing their copies"
        found.append({"code": "hints_dropped", "message": message})
    missing = sum(info.get("missing", 0) for info in healing)
    if missing:
        message = f"{counted(missing, 'chunk')} could not be fetched from any owner when last tried"
        found.append({"code": "chunks_missing", "message": message})
    return found
