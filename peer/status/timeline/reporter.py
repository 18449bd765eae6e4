"""Writes a peer's own journal: news about members, the ring and its disk, and changes in what it reports about itself.

These changes are looked for once a second while the peer works. A fault and its end are two entries, so that a
reader sees how long it lasted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NoReturn

from peer.base.addresses import address_text
from peer.base.words import counted
from peer.jobs.env import Env
from peer.jobs.loops import every
from peer.membership.service import MemberView
from peer.reports.records import Certificate, Condition, Level
from peer.reports.report import Report, WorkerReport
from peer.status.timeline.journal import (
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
from ring.epoch import Epoch

LOOK_S, IDLE_LOOK_S = 1.0, 10.0
KNOWN_MOST = 4096
LEVELS: dict[str, Level] = {"alive": INFO, "suspect": WARNING, "dead": ERROR, "left": INFO}
ENDED = {"slow": "is as fast as before", "full": "has space again", "read-only": "accepts writes again"}
UNITS = {"chunks": ("chunk", "chunks"), "rows": ("row of metadata", "rows of metadata")}
BAD_ROWS = ("bad_rows", "bad_references")


class Reporter:
    """Turns news and changes of one peer into entries of its journal. Call all methods on the event loop's thread."""

    def __init__(self, journal: Journal) -> None:
        """Write to `journal`. No member, epoch, flag or fault is known yet."""
        self._journal = journal
        self.on_damage: Callable[[], None] = lambda: None
        """Is called when the disk has returned wrong bytes."""
        self._states: dict[str, tuple[str, int]] = {}  # member -> the state and start last written
        self._epoch: Epoch | None = None
        self._flags: frozenset[str] = frozenset()
        self._last: Report = {}
        self._failing: dict[str, int] = {}  # worker -> items done when it failed
        # "chunks" or "rows", while some are damaged -> the number in the last entry about them
        self._bad: dict[str, int] = {}

    # --- news

    def process(self, code: str, message: str, level: Level = INFO) -> None:
        """Write an entry about this process."""
        self._journal.note(level, PROCESS, code, message)

    def member(self, view: MemberView) -> None:
        """Write an entry if a member's state in gossip has changed, or if it was restarted. There is no entry when
        gossip first hears of a member that is alive: `epoch` reports joins, and after its start each peer would write
        an entry for every other one. Once KNOWN_MOST members are known, their states are forgotten."""
        before, boot = self._states.get(view.id, ("", 0))
        if (view.state, view.boot) == (before, boot):
            return
        if len(self._states) >= KNOWN_MOST:
            self._states.clear()
        self._states[view.id] = view.state, view.boot
        if view.state != "alive":
            code, what = f"peer_{view.state}", "has stopped" if view.state == "left" else f"is {view.state}"
        elif before == "alive":
            code, what = "peer_restarted", "was restarted"
        elif before:
            code, what = "peer_alive", "is alive again"
        else:
            return
        where = f"{view.label} ({address_text(view.host, view.peer_port)})"
        level = LEVELS.get(view.state, WARNING)
        self._journal.note(level, MEMBERSHIP, code, f"{where} {what}", (view.label,))

    def old_copy(self, name: str) -> None:
        """Write an entry that a member was started from an old copy of its data."""
        message = f"{name} was rolled back: it started from an old copy of its data, and has to join again"
        self._journal.note(WARNING, MEMBERSHIP, "peer_rolled_back", message, (name,))

    def epoch(self, epoch: Epoch) -> None:
        """Write an entry that `epoch` is in force. Except at the first call, it lists the `changes` since the previous
        epoch."""
        before, self._epoch = self._epoch, epoch
        number = f"epoch {epoch.generation}.{epoch.number}"
        what = [] if before is None else changes(before, epoch)
        settled = f"the ring is settled ({number}, {counted(len(epoch.members), 'member')})"
        message = f"the ring is being changed ({number})" if epoch.kind == "joint" else settled
        message += f": {'; '.join(what)}" if what else ""
        self._journal.note(INFO, RING, f"ring_{epoch.kind}", message, what)

    def flags(self, flags: frozenset[str], info: Report) -> None:
        """Write an entry for each flag of this peer's disk (slow, full, read-only) that was set or cleared since the
        last call. `info` is what this peer reports about itself now (`about`), and supplies the causes."""
        raised, lowered, self._flags = flags - self._flags, self._flags - flags, flags
        condition = info["condition"]
        for flag in sorted(raised & ENDED.keys()):
            level: Level = ERROR
            message = f"the disk is {flag}"
            if flag == "slow":
                level, slow = WARNING, condition["slow"]
                message += f": one {slow['operation']} took {slow['took_s']:g} s" if slow else ""
            elif why := info["full"] if flag == "full" else condition["read_only"]:
                message += f": {why}"
            self._journal.note(level, DISK, _code(flag), message)
        for flag in sorted(lowered & ENDED.keys()):
            self._journal.note(INFO, DISK, f"{_code(flag)}_over", f"the disk {ENDED[flag]}")

    # --- changes in what the peer says of itself

    async def watch(self, env: Env, info: Callable[[], Report], activity: Callable[[], object]) -> NoReturn:
        """Until cancelled, run `check` every LOOK_S while `activity()` changes, and otherwise every IDLE_LOOK_S. `info()`
        returns what this peer reports about itself (`watched`)."""
        seen: object = None

        def look() -> None:
            nonlocal seen
            if seen != (present := (activity(), env.now() // IDLE_LOOK_S)):
                seen = present
                self.check(info())

        await every(env, LOOK_S, look, "a look for the journal")

    def check(self, info: Report) -> None:
        """Write entries about failing workers, standstills, damage, missing chunks, the certificate and evictions since
        the last call. `info` is what this peer reports about itself now (`about`)."""
        before, self._last = self._last, info
        for worker in info["healing"]["workers"]:
            self._worker(worker)
        self._standstills(before.get("condition", {}).get("standstills", 0), info["condition"])
        told, counts = info["healing"], info["replication"]
        earlier = before.get("replication", {})
        self._damage("chunks", told["damaged"], _growth(earlier, counts, "quarantined", "lost"))
        rows = sum(_detail(info, "scrub", one) - _detail(before, "scrub", one) for one in BAD_ROWS if before)
        self._damage("rows", told["damaged_rows"], rows)
        if rows > 0 or _growth(earlier, counts, "quarantined") > 0:
            self.on_damage()
        self._missing(before.get("healing", {}).get("missing", 0), told["missing"])
        self._certificate(before.get("tls"), info.get("tls"))
        self._evicted(_detail(before, "eviction", "removed"), _detail(info, "eviction", "removed"))

    def _worker(self, worker: WorkerReport) -> None:
        """Write an entry when a worker begins to fail, and one when it is idle again or has finished an item. `worker`
        is its reported status."""
        name, state = worker["name"], worker["state"]
        if state == "failing" and name not in self._failing:
            self._failing[name] = worker["done"]
            self._journal.note(WARNING, REPAIR, "worker_failing", f"{name} fails: {worker['last_error']}")
        elif name in self._failing and (
            state == "idle" or (state == "busy" and worker["done"] > self._failing[name])
        ):
            del self._failing[name]
            self._journal.note(INFO, REPAIR, "worker_works", f"{name} works again")

    def _standstills(self, before: int, now: Condition) -> None:
        """Write an entry about the last standstill of the event loop, if their number has grown and it is still recent."""
        if now.get("standstills", 0) > before and (blocked := now.get("blocked")):
            what = "the process was stopped" if blocked["stopped"] else "the event loop was blocked"
            self.process("standstill", f"{what} for {blocked['lasted_s']:g} s", WARNING)

    def _damage(self, what: str, present: int, found: int) -> None:
        """Write an entry when damage appears, and one when all of it is repaired. `what` is "chunks" or "rows".
        `present` is the number damaged now. `found` is the number found since the last look, of which some may be
        repaired already.

        Further damage gets an entry only when `present` is at least twice the number in the last one, so that a failing
        disk does not fill the journal.
        """
        noted, count = self._bad.get(what, 0), max(present, found)
        one, many = UNITS[what]
        if (count and not noted) or (noted and present >= 2 * noted):
            self._bad[what] = count
            which = f"1 {one} is" if count == 1 else f"{count} {many} are"
            coded = what == "chunks" and self._epoch is not None and self._epoch.seats is not None
            how = "restored from the other peers" if coded else "replaced by copies from the other owners"
            message = f"{which} damaged or lost on this disk, and will be {how}"
            self._journal.note(ERROR, DAMAGE, f"{what}_damaged", message)
        if not present and self._bad.pop(what, 0):
            self._journal.note(INFO, DAMAGE, f"{what}_mended", f"no {one} is damaged here any more")

    def _missing(self, before: int, now: int) -> None:
        """Write an entry if the number of chunks that no owner could supply has risen from 0, or fallen to 0."""
        if now and not before:
            chunks = counted(now, "chunk")
            self._journal.note(
                ERROR, DAMAGE, "chunks_missing", f"{chunks} could not be fetched from any owner"
            )
        elif before and not now:
            self._journal.note(INFO, DAMAGE, "chunks_found", "no chunk is missing any more")

    def _certificate(self, before: Certificate | None, now: Certificate | None) -> None:
        """Write an entry if the TLS certificate was replaced, and one if there is a new reason why one cannot be used."""
        if before and now and before["fingerprint"] != now["fingerprint"]:
            self.process(
                "certificate_changed", f"a new TLS certificate is in use, valid until {now['not_after']}"
            )
        if now and now["problem"] not in ("", before["problem"] if before else ""):
            message = f"a new TLS certificate cannot be used: {now['problem']}"
            self.process("certificate_unusable", message, WARNING)

    def _evicted(self, before: int, now: int) -> None:
        """Write an entry if the number of dead members that this peer has removed from the ring has grown."""
        if now > before:
            message = "this peer has removed a member from the ring, because it was dead for too long"
            self._journal.note(WARNING, RING, "evicted", message)


def changes(before: Epoch, after: Epoch) -> list[str]:
    """The differences between two epochs, as sorted phrases: members that join or leave, a member's new state, capacity
    or zone, a new number of replicas, another code, and an operator's override (a new generation)."""
    told = []
    old = {member.id: member for member in before.members}
    new = {member.id: member for member in after.members}
    told += [f"{new[one].name} joins" for one in new if one not in old]
    told += [f"{old[one].name} leaves" for one in old if one not in new]
    for one in new.keys() & old.keys():
        if new[one].state != old[one].state:
            told.append(f"{new[one].name} is {new[one].state}")
        if (new[one].weight, new[one].zone) != (old[one].weight, old[one].zone):
            told.append(f"{new[one].name} has a new capacity or zone")
    if after.replicas != before.replicas:
        told.append(f"{after.replicas} replicas instead of {before.replicas}")
    if after.code != before.code:
        told.append(
            f"large chunks are stored as {after.code or 'copies'} instead of {before.code or 'copies'}"
        )
    if after.generation != before.generation:
        told.append("by an operator's override")
    return sorted(told)


def _code(flag: str) -> str:
    """The journal's code for a flag of the disk, such as "disk_read_only"."""
    return f"disk_{flag.replace('-', '_')}"


def _growth(before: Mapping[str, int], now: Mapping[str, int], *names: str) -> int:
    """By how much the counters `names` together have grown from `before` to `now`. One that `before` lacks adds 0."""
    return sum(now.get(name, 0) - before.get(name, now.get(name, 0)) for name in names)


def _detail(info: Report, worker: str, name: str) -> int:
    """A counter in the details of a worker; 0 if there is none."""
    workers = info.get("healing", {}).get("workers", ())
    return sum(int(one["detail"].get(name, 0)) for one in workers if one["name"] == worker)
