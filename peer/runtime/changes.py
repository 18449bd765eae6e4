"""Informs the parts of a peer when the ring, another member or the peer's own condition changes."""

from collections.abc import Callable

from peer.base.reports.node_status import LIVING
from peer.health.status.local.about import about
from peer.health.status.local.sources import Sources
from peer.health.status.local.vitals import DEGRADED, IDLE, WAKING
from peer.health.status.timeline.events import Events
from peer.health.status.timeline.reporter import Reporter
from peer.network.membership.service import MemberView
from peer.network.rpc.peers import Peers
from peer.runtime.core import Core
from ring.epoch import Epoch


class Changes:
    """Calls every part that has to react to a change. All methods must be called in the loop's thread."""

    def __init__(
        self, core: Core, sources: Sources, peers: Peers, events: Events, reporter: Reporter
    ) -> None:
        """Listen to the core and to the vitals. Gossip calls `member` once it runs."""
        self.on_any: list[Callable[[], None]] = []
        """Called after each change of the ring, of a member, or of this peer's flags."""
        self.on_readiness: list[Callable[[], None]] = []
        """As `on_any`, but of a member only if it dies or returns. Suspicions must be cheap: overload brings many."""
        self._living: set[str] = set()
        self._sources = sources
        self._state = sources.state
        self._replica = sources.replica
        self._healing = sources.healing
        self._core = core
        self._peers = peers
        self._events = events
        self._reporter = reporter
        self._replica.identity.on_old_copy.append(self._old_copy)
        sources.vitals.listeners.append(self)
        core.on_epoch.append(self._on_epoch)
        core.on_level.append(peers.part_with_outdated)  # those that are too old for the new format level

    def _tell_any(self, *, affects_readiness: bool = True) -> None:
        for listener in self.on_any:
            listener()
        if affects_readiness:
            for listener in self.on_readiness:
                listener()

    def _old_copy(self, member_id: str) -> None:
        if (epoch := self._replica.epochs.current) is not None and (member := epoch.member(member_id)):
            self._reporter.old_copy(member.name)

    def _on_epoch(self, epoch: Epoch) -> None:
        """Pass the epoch that is now in force to status and gossip."""
        self._events.epoch(epoch)
        self._reporter.epoch(epoch)
        self._tell_any()
        if self._state.membership is not None:
            self._state.membership.update(epoch=epoch.order)

    def member(self, view: MemberView) -> None:
        """Pass gossip's news of another member to status, the core and the order in which replicas are asked. If the
        member is alive, end the back-off for dialling it."""
        self._ask_later(view.id, view.flags)
        lives, lived = view.state in LIVING, view.id in self._living
        if lives:
            self._living.add(view.id)
        else:
            self._living.discard(view.id)
        self._note_disk(view.id, view.flags if lives else frozenset())
        self._events.member(view)
        self._reporter.member(view)
        self._tell_any(affects_readiness=lives != lived)
        if view.state == "alive":
            self._peers.heard_of(view.id)
        elif view.state != "suspect":
            self._core.devices.book.round_trips.away(view.id)
        self._core.heard(view.id, view.state, view.boot, view.epoch)

    def flags(self, flags: frozenset[str]) -> None:
        """This peer's own condition has changed (`status.vitals`). Announce the flags in gossip and status, once gossip
        runs, and update the order in which replicas are asked."""
        if (membership := self._state.membership) is not None:
            membership.update(flags=flags)
            self._events.member(membership.members()[0])
            self._reporter.flags(flags, about(self._sources))
        self._ask_later(self._replica.me, flags)
        self._note_disk(self._replica.me, flags)
        self._tell_any()

    def writable(self) -> None:
        """Tell healing that the disk accepts writes, or chunks, again."""
        self._healing.writable()

    def standstill(self) -> None:
        """The event loop was blocked. Members that seemed late meanwhile may have answered in time, so forget that they
        were late."""
        self._replica.preference.reset()

    def _note_disk(self, member: str, flags: frozenset[str]) -> None:
        self._replica.spin_ups.note(member, idle=IDLE in flags, waking=WAKING in flags)

    def _ask_later(self, member: str, flags: frozenset[str]) -> None:
        """Mark a member as degraded if its flags say slow, read-only or blocked; otherwise remove the mark. Degraded
        members are asked after the others."""
        preference = self._replica.preference
        others = preference.degraded - {member}
        preference.degraded = others | {member} if flags & DEGRADED else others
