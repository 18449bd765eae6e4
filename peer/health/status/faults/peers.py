"""Faults about peers that are down, or that run but do not work as they should."""

from collections.abc import Sequence

from peer.base.reports.node_status import DOWN_WORDS
from peer.base.reports.records import Standstill
from peer.base.reports.report import SoftwareFailure
from peer.base.times import iso_time
from peer.base.words import counted, listed, names, with_verb
from peer.health.status.faults.advice import Advice
from peer.health.status.faults.codes import usual_remedy
from peer.health.status.faults.fault import Case, Fault, PeerFault, Words
from ring.eviction import duration_text

# --- peers that take no part


class PeerDown(Fault):
    """A peer that is down for an unknown cause; with `machine`, all peers of that machine."""

    code = "peer_down"
    disk: tuple[str, str] | None
    """Path and machine."""
    state: str
    """Its state in gossip. That is "unknown" if the `observer` has not heard of it since starting."""
    observer: str | None
    """The name of the peer that has found the fault."""
    is_joining: bool
    silent_s: float
    outlook: str | None
    """How long it has been dead and when it will be removed, as in "(1 min); it is removed in 14 min"."""
    exit_problem: str
    has_lost_database: bool
    address: str

    @property
    def name(self) -> str:
        return self.machine or self.node

    def words(self) -> Words:
        subject = self.name + (" ({} on {})".format(*self.disk) if self.disk else "")
        if self.state != "unknown":
            state = f"is {DOWN_WORDS.get(self.state, self.state)}"
        elif self.is_joining:
            state = "is joining, but has not been seen yet"
        else:
            state = f"has not been seen since {self.observer or 'this peer'} started"
        since = f"({duration_text(self.silent_s)})" if self.silent_s >= 1 else ""
        text = f"{subject} {state} {since if self.outlook is None else self.outlook}".rstrip()
        if self.exit_problem:
            text += f"; it exited with: {self.exit_problem}"
        if self.has_lost_database:
            text += "; it has lost its database, and has asked to join again"
        return Words(text)

    @property
    def short_message(self) -> str:
        return str(self.words())

    @property
    def message(self) -> str:
        return self.short_message + (f"; its last known address is {self.address}" if self.address else "")

    def advice_to_start(self, start: Advice) -> Advice:
        wait = f"Wait if {self.name} is starting. " if self.state == "unknown" else ""
        return Advice(text=wait + start.remedy)


class RolledBack(Fault):
    code = "rolled_back"
    peers: Sequence[str]

    def words(self) -> Words:
        return Words(
            f"{with_verb(self.peers, 'was', 'were')} rolled back",
            "started from a snapshot or an old copy of the data",
        )

    def own_advice(self) -> Advice:
        return Advice(text=usual_remedy(self.code, self.peers))


class Diverged(Fault, kw_only=True):
    """These peers may have writes that the cluster lacks."""

    code = "rolled_back"
    peers: Sequence[str]
    case: Case = "diverged"

    def words(self) -> Words:
        return Words(
            f"{with_verb(self.peers, 'does', 'do')} not join again",
            "an old copy of a disk was started in this cluster",
        )

    def own_advice(self) -> Advice:
        return Advice(
            text=f"Do not empty or replace {names(self.peers)}."
            " Save the files with the `atoll recover export` in the log there."
        )


class Recovering(PeerFault):
    code = "recovering"

    def words(self) -> Words:
        return Words(
            f"{self.who} answers no requests until it has merged the data of all other surviving peers;"
            " start those that are down, or declare them lost, too (`atoll recover epoch`)"
        )


class OldVersion(PeerFault):
    code = "old_version"
    version: str

    def words(self) -> Words:
        return Words(f"{self.who} runs version {self.version}, which is too old for this cluster")


class Silent(PeerFault):
    code = "silent"

    def words(self) -> Words:
        return Words(f"{self.who} did not answer just now")


class NotReady(Fault):
    code = "not_ready"
    cause: str

    def words(self) -> Words:
        return Words("this peer is not ready", self.cause)


# --- requests that keep failing


class RequestsFail(PeerFault):
    code = "requests_failing"
    operations: Sequence[str]
    failure: SoftwareFailure | None

    def words(self) -> Words:
        cause = f": {_place_of(self.failure)}" if self.failure else ""
        return Words(self.who, f"requests keep failing by internal errors ({listed(self.operations)}){cause}")


class RequestsHang(PeerFault):
    code = "requests_failing"

    def words(self) -> Words:
        return Words(self.who, "large requests hang, because all its buffers stay in use")


class RequestsRefused(PeerFault):
    """The cause is in `pools`, the buffer pools that are used up, or else in `failure`."""

    code = "requests_failing"
    operations: Sequence[str]
    pools: Sequence[str]
    failure: SoftwareFailure | None

    def words(self) -> Words:
        if self.failure and not self.pools:
            cause = f"its software fails: {_place_of(self.failure)}"
        else:
            cause = f"it has no free {listed(self.pools)} buffers"
        return Words(self.who, f"requests keep being refused ({listed(self.operations)}), and {cause}")


# --- the software and its installation


class SoftwareFailing(PeerFault):
    code = "software_failing"
    latest: SoftwareFailure
    other_places: int

    def words(self) -> Words:
        latest = self.latest
        times = "once" if latest["count"] == 1 else f"{latest['count']} times"
        elsewhere = f", and at {counted(self.other_places, 'other place')}" if self.other_places else ""
        failure = f"{_place_of(latest)}, {times} since {iso_time(latest['since_us'])[:19]}Z{elsewhere}"
        return Words(self.who, f"its software fails: {failure}; its log has the traceback")


def _place_of(failure: SoftwareFailure) -> str:
    return f"{failure['error']} at {failure['at']}"


class LoopBlocked(PeerFault):
    code = "loop_blocked"
    pause: Standstill

    def words(self) -> Words:
        event = "stopped" if self.pause["stopped"] else "event loop blocked"
        when = f", {self.pause['ago_s']:.0f} s ago" if self.pause["ago_s"] >= 1 else ""
        return Words(self.who, f"{event} for {self.pause['lasted_s']:g} s{when}")


class CodecSlow(PeerFault):
    code = "codec_slow"

    def words(self) -> Words:
        return Words(
            f"{self.who} computes fragments in plain Python, some 30 times slower", "it cannot use ISA-L"
        )


class CannotRestart(PeerFault):
    code = "cannot_restart"
    cause: str
    setup_machine: str | None
    """The peer's machine, if `atoll setup` has installed Atoll there."""

    def words(self) -> Words:
        return Words(self.who, f"Atoll could not start again: {self.cause}")

    def own_advice(self) -> Advice | None:
        if self.setup_machine is None:
            return None
        return Advice(
            text=f"Before {self.setup_machine} or its Atoll restarts, run there in a clone of Atoll:"
            " `sudo make install`, then `sudo atoll setup`."
        )


class NotApplied(PeerFault):
    code = "not_applied"
    problem: str

    def words(self) -> Words:
        return Words(self.who, self.problem)
