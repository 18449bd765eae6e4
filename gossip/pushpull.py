"""Compares whole memberships over TCP. This brings news that gossip missed, and reconnects members that had lost each other.

Every `push_pull_interval_s`, or more rarely in large clusters, this member exchanges memberships with a random living
one. Afterwards both have the larger of each belief. It also tries dead members, so that the two sides of a healed
network partition find each other. After a long pause of its process it asks at once, because datagrams that wait in its
socket may be stale.
"""

from gossip.errors import Malformed
from gossip.exchange import (
    PROBE,
    PROBE_REPLY,
    STATE,
    STATE_REPLY,
    Content,
    decode,
    encode_probe,
    encode_state,
)
from gossip.host import Exchange, Host
from gossip.members import Member
from gossip.messages import DEAD, Address

# How many exchanges may wait for an answer. Usually there are a few: a comparison, a dead member that is tried, a probe.
_PENDING_MOST = 16
_RESYNC_TRIES = 3


class Sync:
    """Begins exchanges with other members, and answers theirs."""

    def __init__(self, host: Host, cluster_id: str) -> None:
        self._host = host
        self._cluster_id = cluster_id
        self._token = 0
        self._pending: dict[int, int | None] = {}  # token -> the sequence of a probe; None for a comparison
        self._resync_tries = 0

    def start(self) -> None:
        """Set the timers for comparing memberships and for retrying dead members.

        The first comparison is scheduled only after one probe interval, so that this member has time to meet others.
        """
        host = self._host
        host.timers.at(host.timers.now + host.config.probe_interval_s, self._begin)
        host.timers.at(
            host.timers.now + (0.5 + host.rng.random()) * host.config.reconnect_interval_s, self._reconnect
        )

    def _begin(self, _: object) -> None:
        """Schedule the first exchange for a random moment of the interval, so that members do not exchange all at
        once."""
        host = self._host
        interval = host.config.push_pull_s(len(host.members))
        host.timers.at(host.timers.now + host.rng.random() * interval, self._push_pull)

    def _push_pull(self, _: object) -> None:
        """Begin to exchange memberships with a random living member, if there is one, and set the timer for the next
        time. Does neither once this member is leaving."""
        host = self._host
        if host.leaving:
            return
        interval = host.config.push_pull_s(len(host.members))
        host.timers.at(host.timers.now + (0.9 + 0.2 * host.rng.random()) * interval, self._push_pull)
        self._ask_someone()

    def _reconnect(self, _: object) -> None:
        """Perhaps compare memberships with a dead member, and set the timer for the next time. Does neither once this
        member is leaving.

        The probability is at most d / n, for d members that are dead or have left and n living ones. So each dead
        member is tried about once per interval by some living one, less often if d exceeds n."""
        host = self._host
        if host.leaving:
            return
        interval = (0.5 + host.rng.random()) * host.config.reconnect_interval_s
        host.timers.at(host.timers.now + interval, self._reconnect)
        dead = len(host.members.gone) + len(host.members.recent)
        if host.rng.random() * len(host.members) < dead:
            roster = host.members.gone
            if host.rng.random() * dead < len(host.members.recent):
                roster = host.members.recent
            for member in roster.sample(1, lambda member: member.state == DEAD):
                self.compare(member.address)

    def resync(self) -> None:
        """Begin to compare memberships with a random living member now, if there is one and `compare` does not skip it.
        If the exchange fails, up to `_RESYNC_TRIES` more tries follow."""
        self._resync_tries = _RESYNC_TRIES
        self._ask_someone()

    def _ask_someone(self) -> None:
        """Begin to compare memberships with a random living member, if there is one."""
        target: Member | None = self._host.members.living.pick()
        if target is not None:
            self.compare(target.address)

    def compare(self, address: Address) -> None:
        """Begin an exchange of memberships with the member at this address, unless `_PENDING_MOST` exchanges are
        pending."""
        self._ask(address, self.request(), self._host.config.push_pull_timeout_s, None)

    def probe(self, member: Member, sequence: int, timeout_s: float) -> None:
        """Probe a member over TCP, for when its answers to datagrams are missing. The probe is skipped if
        `_PENDING_MOST` exchanges are pending."""
        payload = encode_probe(self._cluster_id, self._host.me.id, PROBE, member.id)
        self._ask(member.address, payload, timeout_s, sequence)

    def _ask(self, address: Address, payload: bytes, timeout_s: float, sequence: int | None) -> None:
        """Begin an exchange. `sequence` is that of the probe; None for a comparison. If `_PENDING_MOST` exchanges wait
        for an answer, only count this one as skipped."""
        host = self._host
        if len(self._pending) >= _PENDING_MOST:
            host.stats.exchanges_skipped += 1
            return
        self._token += 1
        self._pending[self._token] = sequence
        host.stats.exchanges += 1
        host.ask(Exchange(self._token, address, payload, timeout_s))

    def request(self) -> bytes:
        """Encode this member's view of the membership, as a request for that of another member. Nothing is sent."""
        return self._state(STATE)

    def serve(self, payload: bytes) -> bytes:
        """Return the reply to another member's request. A probe is answered with this member's id, whichever member it
        asks for. A membership is merged, and answered with the result. Raises Malformed or Stranger; then nothing has
        changed."""
        content = decode(self._cluster_id, payload)
        if content.kind == PROBE:
            me = self._host.me.id
            return encode_probe(self._cluster_id, me, PROBE_REPLY, me, content.reply_padding)
        if content.kind != STATE:
            raise Malformed("a request was expected, not a reply")
        self._host.merge(content.sender, content.entries)
        return self._state(STATE_REPLY)

    def answered(self, token: int, reply: bytes | None) -> None:
        """End the exchange with this token: merge the membership in the reply, or pass the reply to a probe to
        `acknowledged_by_tcp`. An unknown token is ignored. No reply (None) or a bad one counts as failed (`_failed`); a
        bad one also raises Malformed or Stranger."""
        if token not in self._pending:
            return
        sequence = self._pending.pop(token)
        try:
            if reply is None:
                self._failed(sequence)
            elif sequence is None:
                self.merge_reply(reply)
                self._resync_tries = 0
            else:
                content = self._reply(reply, PROBE_REPLY)
                self._host.acknowledged_by_tcp(sequence, content.member)
        except Exception:
            self._failed(sequence)
            raise

    def merge_reply(self, reply: bytes) -> str:
        """Merge the reply to `request`. Return the id of the member that sent it. Raises Malformed or Stranger."""
        content = self._reply(reply, STATE_REPLY)
        self._host.merge(content.sender, content.entries)
        return content.sender

    def _failed(self, sequence: int | None) -> None:
        """Count a failed exchange. If it was a comparison (`sequence` is None) and `resync` has tries left, ask a
        random living member again."""
        self._host.stats.exchanges_failed += 1
        if sequence is None and self._resync_tries > 0:
            self._resync_tries -= 1
            self._ask_someone()

    def _reply(self, payload: bytes, kind: int) -> Content:
        """Decode a reply. Raises Malformed if it is malformed or not of this kind, and Stranger if it is from another
        cluster."""
        content = decode(self._cluster_id, payload)
        if content.kind != kind:
            raise Malformed("a reply of the wrong kind")
        return content

    def _state(self, kind: int) -> bytes:
        """Encode the record and belief of this member and of each known one, living or not. `kind` is STATE or
        STATE_REPLY."""
        host = self._host
        entries = [host.own_entry()]
        entries.extend((member.raw, *member.belief) for member in host.members.known.values())
        return encode_state(self._cluster_id, host.me.id, kind, entries)
