"""Writes what one peer observes into its journal.

Other parts of the peer call in with news about members, the ring and the disk. Other faults are detected by
comparing the peer's status report with the previous one, once a second while the peer is busy. A fault and its end
are two entries, so that a reader sees how long it lasted.
"""

from collections.abc import Callable, Mapping
from typing import NoReturn

from atoll.base.addresses import address_text
from peer.base.jobs.env import Env
from peer.base.jobs.loops import every
from peer.base.reports.records import Certificate, Condition, Level
from peer.base.reports.report import Report, WorkerReport
from peer.base.words import counted
from peer.health.status.reasons import database_refusal
from peer.health.status.timeline.journal import (
    DAMAGE,
    DISK,
    ERROR,
    INFO,
    MEMBERSHIP,
    PROCESS,
    REPAIR,
    RING,
    WARNING,
    Journal,
)
from peer.health.status.timeline.repair_journal import RepairJournal
from peer.network.membership.service import MemberView
from ring.epoch import Epoch

LOOK_S, IDLE_POLL_INTERVAL_S = 1.0, 10.0
"""How often the status report is checked while the peer is busy, and while it is idle."""
KNOWN_MOST = 4096
"""Once the states of this many members are remembered, all are forgotten."""
LEVELS: dict[str, Level] = {"alive": INFO, "suspect": WARNING, "dead": ERROR, "left": INFO}
ENDED = {"slow": "is as fast as before", "full": "has space again", "read-only": "accepts writes again"}
"""For each flag of a disk, what to write when it is cleared."""
UNITS = {"chunks": ("chunk", "chunks"), "rows": ("row of metadata", "rows of metadata")}
BAD_ROWS = ("bad_rows", "bad_references")
"""The counters in which the worker `scrub` reports damaged metadata."""


class Reporter:
    """Turns news and changes of one peer into entries of its journal. Call all methods on the event loop's thread."""

    def __init__(
        self, journal: Journal, epoch: Epoch | None = None, me: str = "", *, on_damage: Callable[[], None]
    ) -> None:
        """`epoch` is the stored ring, with which the first change is compared. `me` is this peer's id."""
        self._journal = journal
        self._me = me
        self._repairs = RepairJournal(journal)
        self.on_damage = on_damage
        """Called when the disk has returned wrong bytes."""
        self._states: dict[str, tuple[str, int]] = {}
        """For each member, its last known state in gossip and the number of its start."""
        self._epoch = epoch
        self._flags: frozenset[str] = frozenset()
        self._last_report: Report = {}
        self._failing: dict[str, int] = {}
        """For each failing background worker, how many items it had done when it began to fail."""
        self._noted_damage: dict[str, int] = {}
        """While "chunks" or "rows" are damaged, the number that the last entry about them gave."""

    # --- news from other parts of the peer

    def process(self, code: str, message: str, level: Level = INFO) -> None:
        self._journal.note(level, PROCESS, code, message)

    def member(self, view: MemberView) -> None:
        """Write an entry if a member's state in gossip has changed, or if it was restarted.

        There is no entry when gossip first learns of a living member: `epoch` reports joins, and otherwise each
        starting peer would write an entry for every other one.
        """
        before, boot = self._states.get(view.id, ("", 0))
        if (view.state, view.boot) == (before, boot):
            return
        if len(self._states) >= KNOWN_MOST:
            self._states.clear()
        self._states[view.id] = view.state, view.boot
        if view.state == "left":
            code, happened = "peer_left", "has stopped"
        elif view.state != "alive":
            code, happened = f"peer_{view.state}", f"is {view.state}"
        elif before == "alive":
            code, happened = "peer_restarted", "was restarted"
        elif before:
            # Without a restart, only the member's own refutation overrules a suspicion or a death.
            how = "it refuted the suspicion" if view.boot == boot else "it was restarted"
            code, happened = "peer_alive", f"is alive again: {how}"
        else:
            return
        who = f"{view.label} ({address_text(view.host, view.peer_port)})"
        level = LEVELS.get(view.state, WARNING)
        self._journal.note(level, MEMBERSHIP, code, f"{who} {happened}", (view.label,))
        self._repairs.member(view)

    def old_copy(self, name: str) -> None:
        message = f"{name} was rolled back: it started from an old copy of its data, and has to join again"
        self._journal.note(WARNING, MEMBERSHIP, "peer_rolled_back", message, (name,))

    def epoch(self, epoch: Epoch) -> None:
        """Write an entry about a new version of the ring, with its differences from the previous one."""
        before, self._epoch = self._epoch, epoch
        self._repairs.keep_only({member.id for member in epoch.everybody})
        number = f"epoch {epoch.generation}.{epoch.number}"
        differences = [] if before is None else changes(before, epoch)
        settled = f"the ring is settled ({number}, {counted(len(epoch.members), 'member')})"
        message = f"the ring is being changed ({number})" if epoch.kind == "joint" else settled
        message += f": {'; '.join(differences)}" if differences else ""
        self._journal.note(INFO, RING, f"ring_{epoch.kind}", message, differences)

    def flags(self, flags: frozenset[str], info: Report) -> None:
        """Write an entry for each flag of this peer's disk (slow, full, read-only) that was set or cleared.

        `info` is this peer's current status report, which supplies the causes.
        """
        raised, cleared, self._flags = flags - self._flags, self._flags - flags, flags
        condition = info["condition"]
        for flag in sorted(raised & ENDED.keys()):
            level: Level = ERROR
            message = f"the disk is {flag}"
            if flag == "slow":
                level, slow = WARNING, condition["slow"]
                message += f": one {slow['operation']} took {slow['took_s']:g} s" if slow else ""
            elif flag == "full" and database_refusal(info):
                message = info["full"]  # it says which disk is full
            elif cause := (info["full"] if flag == "full" else condition["read_only"]):
                message += f": {cause}"
            self._journal.note(level, DISK, _flag_code(flag), message)
        for flag in sorted(cleared & ENDED.keys()):
            self._journal.note(INFO, DISK, f"{_flag_code(flag)}_over", f"the disk {ENDED[flag]}")

    # --- changes in the peer's status report

    async def watch(self, env: Env, info: Callable[[], Report], activity: Callable[[], object]) -> NoReturn:
        """Run `check` on the report `info()` until cancelled. The peer counts as busy while `activity()` changes."""
        seen: object = None

        def check_if_due() -> None:
            nonlocal seen
            present = activity(), env.now() // IDLE_POLL_INTERVAL_S
            if seen != present or self._repairs.has_unwritten:
                seen = present
                report = info()
                self.check(report)
                self._repairs.check(self._own_name(), report["healing"], env.now())

        await every(env, LOOK_S, check_if_due, "a look for the journal")

    def _own_name(self) -> str:
        member = self._epoch.member(self._me) if self._epoch is not None else None
        return member.name if member is not None else self._me[:8]

    def check(self, info: Report) -> None:
        """Write entries about what has changed between the previous status report and this one, `info`."""
        before, self._last_report = self._last_report, info
        for worker in info["healing"]["workers"]:
            self._note_worker(worker)
        self._note_standstill(before.get("condition", {}).get("standstills", 0), info["condition"])
        healing, counts = info["healing"], info["replication"]
        earlier_counts = before.get("replication", {})
        self._note_damage(
            "chunks", healing["damaged"], _increase(earlier_counts, counts, "quarantined", "lost")
        )
        new_bad_rows = sum(
            _worker_counter(info, "scrub", counter) - _worker_counter(before, "scrub", counter)
            for counter in BAD_ROWS
            if before
        )
        self._note_damage("rows", healing["damaged_rows"], new_bad_rows)
        if new_bad_rows > 0 or _increase(earlier_counts, counts, "quarantined") > 0:
            self.on_damage()
        self._note_missing_chunks(before.get("healing", {}).get("missing", 0), healing["missing"])
        self._note_certificate(before.get("tls"), info.get("tls"))
        self._note_eviction(
            _worker_counter(before, "eviction", "removed"), _worker_counter(info, "eviction", "removed")
        )

    def _note_worker(self, worker: WorkerReport) -> None:
        """Write an entry when a worker begins to fail, and one when it is idle again or has finished an item."""
        name, state = worker["name"], worker["state"]
        if state == "failing" and name not in self._failing:
            self._failing[name] = worker["done"]
            self._journal.note(WARNING, REPAIR, "worker_failing", f"{name} fails: {worker['last_error']}")
        elif name in self._failing and (
            state == "idle" or (state == "busy" and worker["done"] > self._failing[name])
        ):
            del self._failing[name]
            self._journal.note(INFO, REPAIR, "worker_works", f"{name} works again")

    def _note_standstill(self, count_before: int, condition: Condition) -> None:
        """Write an entry if the event loop has stalled again, and the report still has the details."""
        if condition.get("standstills", 0) > count_before and (blocked := condition.get("blocked")):
            cause = "the process was stopped" if blocked["stopped"] else "the event loop was blocked"
            self.process("standstill", f"{cause} for {blocked['lasted_s']:g} s", WARNING)

    def _note_damage(self, kind: str, damaged_now: int, newly_found: int) -> None:
        """Write an entry when damage appears, and one when all of it is repaired.

        `kind` is "chunks" or "rows". `damaged_now` are damaged at present, and `newly_found` were found since the
        last check, but may be repaired already. Further damage gets an entry only once the number has doubled, so
        that a failing disk does not fill the journal.
        """
        noted, count = self._noted_damage.get(kind, 0), max(damaged_now, newly_found)
        singular, plural = UNITS[kind]
        if (count and not noted) or (noted and damaged_now >= 2 * noted):
            self._noted_damage[kind] = count
            subject = f"1 {singular} is" if count == 1 else f"{count} {plural} are"
            is_coded = kind == "chunks" and self._epoch is not None and self._epoch.seats is not None
            repair = (
                "restored from the other peers" if is_coded else "replaced by copies from the other owners"
            )
            message = f"{subject} damaged or lost on this disk, and will be {repair}"
            self._journal.note(ERROR, DAMAGE, f"{kind}_damaged", message)
        if not damaged_now and self._noted_damage.pop(kind, 0):
            self._journal.note(INFO, DAMAGE, f"{kind}_mended", f"no {singular} is damaged here any more")

    def _note_missing_chunks(self, before: int, now: int) -> None:
        """Write an entry if the number of chunks that no owner could supply has risen from 0, or fallen to 0."""
        if now and not before:
            chunks = counted(now, "chunk")
            self._journal.note(
                ERROR, DAMAGE, "chunks_missing", f"{chunks} could not be fetched from any owner"
            )
        elif before and not now:
            self._journal.note(INFO, DAMAGE, "chunks_found", "no chunk is missing any more")

    def _note_certificate(self, before: Certificate | None, now: Certificate | None) -> None:
        """Write an entry if the TLS certificate was replaced, and one if there is a new reason why one cannot be used."""
        if before and now and before["fingerprint"] != now["fingerprint"]:
            self.process(
                "certificate_changed", f"a new TLS certificate is in use, valid until {now['not_after']}"
            )
        if now and now["problem"] not in ("", before["problem"] if before else ""):
            message = f"a new TLS certificate cannot be used: {now['problem']}"
            self.process("certificate_unusable", message, WARNING)

    def _note_eviction(self, before: int, now: int) -> None:
        if now > before:
            message = "this peer has removed a member from the ring, because it was dead for too long"
            self._journal.note(WARNING, RING, "evicted", message)


def changes(before: Epoch, after: Epoch) -> list[str]:
    """Describe the differences between two versions of the ring, as sorted phrases such as "peer-4 joins"."""
    phrases = []
    old = {member.id: member for member in before.members}
    new = {member.id: member for member in after.members}
    phrases += [f"{new[member_id].name} joins" for member_id in new if member_id not in old]
    phrases += [f"{old[member_id].name} leaves" for member_id in old if member_id not in new]
    for member_id in new.keys() & old.keys():
        if new[member_id].state != old[member_id].state:
            phrases.append(f"{new[member_id].name} is {new[member_id].state}")
        if (new[member_id].weight, new[member_id].zone) != (old[member_id].weight, old[member_id].zone):
            phrases.append(f"{new[member_id].name} has a new capacity or zone")
    if after.replicas != before.replicas:
        phrases.append(f"{after.replicas} replicas instead of {before.replicas}")
    if after.code != before.code:
        phrases.append(
            f"large chunks are stored as {after.code or 'copies'} instead of {before.code or 'copies'}"
        )
    if after.generation != before.generation:
        phrases.append("by an operator's override")
    return sorted(phrases)


def _flag_code(flag: str) -> str:
    return f"disk_{flag.replace('-', '_')}"


def _increase(before: Mapping[str, int], now: Mapping[str, int], *names: str) -> int:
    """By how much these counters have grown in total. A counter that `before` lacks adds 0."""
    return sum(now.get(name, 0) - before.get(name, now.get(name, 0)) for name in names)


def _worker_counter(info: Report, worker: str, name: str) -> int:
    """A counter in the details of a worker; 0 if there is none."""
    workers = info.get("healing", {}).get("workers", ())
    return sum(int(status["detail"].get(name, 0)) for status in workers if status["name"] == worker)
