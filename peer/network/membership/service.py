"""Gossip on real sockets: runs `gossip.swim.Swim` with a UDP socket, the loop's timers and TCP exchanges.

The state machine decides everything; this module passes events to it and sends what it wants sent. Two orders matter.
The datagrams that have arrived, up to DRAIN_TIMER, are read before a timer is handled, so that an answer counts that
came while the loop was busy. And messages are sent before `on_change` is called.

While a peer sees no other member alive, it calls all addresses it knows (`addressbook`), then the seeds, with growing
pauses. While it sees some, it calls only the members of the ring that are missing. Names are resolved anew each time.
"""

import asyncio
import logging
import os
import socket
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Final

from atoll.base.addresses import address_text
from atoll.base.backoff import Backoff
from atoll.errors import AtollError, ProtocolError, Refused
from gossip.codec import SEQUENCE_MAX, encode, pack
from gossip.config import Config
from gossip.errors import GossipError, Stranger
from gossip.exchange import PROBE, decode, encode_probe
from gossip.host import Exchange, Send
from gossip.keyring import Keyring
from gossip.members import Member
from gossip.messages import DEAD, SUSPECT, Ack, Packet
from gossip.record import Record
from gossip.roster import Rng
from gossip.swim import Swim
from peer.base.failures import caught
from peer.base.jobs.loops import RESTART_S, supervised
from peer.base.tasks import cancel_all
from peer.network.membership.addressbook import Address, AddressBook
from peer.network.membership.datagrams import Datagrams
from peer.network.membership.links import Host, Links, Padded, ProbeResult, padding_bytes
from peer.network.rpc.resolver import resolve

Request = bytes | Callable[[int], bytes]
"""A function gets the number of bytes that fill a packet of the connection."""
ExchangeCall = Callable[[Address, Request, float], Awaitable[bytes]]

log = logging.getLogger("peer.membership.service")

# Most datagrams that are read in one turn of the loop, so that other tasks run, too; and before a timer is handled.
DRAIN_TURN: Final = 256
DRAIN_TIMER: Final = 8_192
# The pauses between attempts while no other member is alive.
ALONE: Final = Backoff(0.5, 15.0, jitter=(0.5, 1.5))
# Missing members of the ring are called this often, at every address that they may have: they may have moved while they
# or this peer were down. Of all living members, about CALLERS make the calls each time.
MISSING_S: Final = 15.0
CALLERS: Final = 4
# If no member is missing, a random known address is called about this often, so that two parts of a cluster that have
# forgotten each other merge again.
RESEED_S: Final = 300.0
# Most addresses that are called at one time. One name may stand for many peers (a headless service).
ADDRESSES_MOST: Final = 16
# How many more states than known members are kept for the log, before those of forgotten members are dropped.
LOGGED_SPARE: Final = 64
# How long a leaving peer waits for gossip to spread that it leaves.
LEAVE_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class MemberView:
    """One member as this peer sees it now; a copy that does not change.

    `state` is "alive", "suspect", "dead" or "left"; `epoch` is (generation, number) of the newest epoch that the member
    knows. `last_heard_s` is the time in seconds since a datagram or exchange from the member itself arrived here, or
    since it became known if none has.
    """

    id: str
    name: str
    host: str
    peer_port: int
    s3_port: int
    api_port: int
    state: str
    incarnation: int
    version: str
    format_level: int
    epoch: tuple[int, int]
    flags: frozenset[str]
    last_heard_s: float
    boot: int

    @property
    def label(self) -> str:
        """The member in a log line: its name, or the first digits of its id."""
        return self.name if self.name and self.name != self.id else self.id[:8]


@dataclass(frozen=True, slots=True)
class Transport:
    """How a peer's gossip reaches the other peers of its cluster."""

    cluster_id: str
    keys: Sequence[bytes] = field(repr=False)
    """Cluster keys: datagrams are sealed with the first one, and opened with any."""
    host: str
    """The address to listen on. The UDP port is the peer port of the peer's own record."""
    exchange: ExchangeCall
    """`exchange(address, request, timeout_s)` makes one request over an encrypted connection of kind "gossip" and returns
    the reply, or raises AtollError, OSError or TimeoutError."""


class Membership:
    """The members that gossip knows, and which of them are alive. All methods belong to the loop's thread.

    `me.boot` must exceed that of every earlier run under this id. `on_change` is called for each other member that is
    new or whose state or record has changed. `on_superseded` is called once, when `superseded` becomes true. `book`
    provides the addresses of the members, and learns those that they state.
    """

    def __init__(
        self,
        me: Record,
        transport: Transport,
        *,
        on_change: Callable[[MemberView], None],
        rng: Rng,
        config: Config | None = None,
        on_superseded: Callable[[], None],
        book: AddressBook | None = None,
    ) -> None:
        """Prepare gossip for the peer with the record `me`. Nothing is bound or sent until `start`."""
        self._book = book or AddressBook()
        self._config = config or Config()
        self._cluster_id = transport.cluster_id
        self._rng = rng
        self._listen = transport.host, me.peer_port
        self._exchange = transport.exchange
        self._on_change = on_change
        self._on_superseded = on_superseded
        self._swim = self._new_swim(me)
        self._datagrams = Datagrams(Keyring(transport.keys, transport.cluster_id, os.urandom), self._received)
        self.links = Links(self._probe, self._send_numbered, rng, self._book.round_trips.queue_s)
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = float("inf")
        self._tasks: set[asyncio.Task[None]] = set()
        self._alone = asyncio.Event()
        self._announced = asyncio.Event()
        self._running = False
        self._warned = False
        self._logged: dict[str, tuple[str, Address]] = {}  # by member: state and address as logged last

    def _new_swim(self, me: Record) -> Swim:
        """Make a gossip state machine for `me` that knows no other member, and whose clock starts now."""
        return Swim(
            me, self._cluster_id, self._config, self._rng, time.monotonic(), self._book.round_trips.queue_s
        )

    def use_keys(self, keys: Sequence[bytes]) -> None:
        """Replace `Transport.keys`."""
        self._datagrams.keyring.replace(keys)

    # Life

    async def start(self) -> None:
        """Bind the port and begin to gossip. Raises StartupError if the port cannot be bound."""
        await self._datagrams.open(*self._listen, self._readable)
        # A new one, whose clock starts now: the time since the constructor must not count as a pause of the process.
        self._swim = self._new_swim(self._swim.me)
        self._running = True
        self._spawn(supervised(self._find_others, "gossip contacts"), "gossip contacts")
        self._flush()

    async def stop(self, leave: bool) -> None:
        """Stop gossip, and close the port. With `leave`, first tell the other members, for up to LEAVE_S, so that they
        need not detect a failure. Does nothing unless gossip is running."""
        if not self._running:
            return
        if leave:
            self._swim.leave(time.monotonic())
            self._flush()
            try:
                async with asyncio.timeout(LEAVE_S):
                    await self._announced.wait()
            except TimeoutError:
                log.info("left the cluster before every other peer could be told")
        self._running = False
        if self._timer is not None:
            self._timer.cancel()
        await cancel_all(*self._tasks)
        await self._datagrams.close()

    async def join(self, seeds: Sequence[Address]) -> int:
        """Contact up to ADDRESSES_MOST addresses in the address book, or the `seeds` if none of them answers. The seeds
        replace those in the book, even if there are none.

        Returns how many other peers answered. Names are resolved anew. Zero is no error, because the attempts go on in
        the background.
        """
        self._book.seeds = tuple(seeds)
        return await self._contact(self._sample(self._book.places())) or await self._contact(self._book.seeds)

    def update(self, *, epoch: tuple[int, int] | None = None, flags: frozenset[str] | None = None) -> None:
        """Set this peer's epoch or flags (None keeps the value), and spread its new record. Does nothing if neither has
        changed, or if this peer is leaving. Raises ValueError for a value that is out of the bounds of `Record`."""
        self._swim.update(time.monotonic(), epoch=epoch, flags=flags)
        self._flush()

    # What is known

    def is_alive(self, member_id: str) -> bool:
        """Whether a member is alive or suspect; a suspect member may still answer. True for this peer itself."""
        member = self._swim.members.known.get(member_id)
        if member is None:
            return member_id == self._swim.me.id
        return member.belief[2] <= SUSPECT

    def get(self, member_id: str) -> MemberView | None:
        """The member with this id, which may be this peer; None if the id is not known."""
        member = self._swim.members.known.get(member_id)
        if member is not None:
            return self._view(member)
        return self._own_view() if member_id == self._swim.me.id else None

    def members(self) -> list[MemberView]:
        """All known members, this peer first."""
        return [self._own_view(), *map(self._view, self._swim.members.known.values())]

    def stats(self) -> dict[str, int]:
        """Counters since the start, for metrics. Also `health` (the local score; 0 is best), `members` (the living
        ones, with this peer) and `known` (all other members, in any state)."""
        swim = self._swim
        now = {"health": swim.awareness.score, "members": len(swim.members), "known": len(swim.members.known)}
        return {**asdict(swim.stats), **self._datagrams.counters, **now}

    @property
    def superseded(self) -> bool:
        """True once gossip has reported that another process has run under this id with a later boot. Either this
        process is outdated, or the data directory was copied."""
        return self._swim.superseded

    def _view(self, member: Member) -> MemberView:
        """A snapshot of another member, with the state, boot and incarnation that this peer believes it has."""
        boot, incarnation, _ = member.belief
        age = max(0.0, self._swim.timers.now - member.heard_at)
        return _view_of(member.record, member.state_name, boot, incarnation, age)

    def _own_view(self) -> MemberView:
        """A snapshot of this peer itself: "alive", or "left" once it has begun to leave."""
        me = self._swim.me
        return _view_of(me, "left" if self._swim.leaving else "alive", me.boot, me.incarnation, 0.0)

    # Events

    def _readable(self) -> None:
        """Read up to DRAIN_TURN datagrams, and act on the state machine's output."""
        self._datagrams.drain(DRAIN_TURN)
        self._flush()

    def _received(self, packet: Packet, source: Address) -> None:
        """Pass a decrypted packet to the state machine, or a numbered one to `links`."""
        match packet.messages:
            case [Ack(number, member)] if member == self._swim.me.id:
                self.links.received(packet.sender, number)
            case [Ack(_, member), Ack()] if member == self._swim.me.id:
                self.links.received(packet.sender, None)
            case [Ack(_, member), Ack(), Ack()] if member == self._swim.me.id:
                self.links.check_soon(packet.sender)
            case _:
                self._swim.receive(time.monotonic(), packet, source)

    def _on_timer(self) -> None:
        """Read up to DRAIN_TIMER datagrams, then let the state machine handle its timers."""
        self._timer = None
        try:
            self._datagrams.drain(DRAIN_TIMER)
            # uvloop rounds to milliseconds. If an early timer found nothing due, it would spin until its deadline.
            self._swim.tick(max(time.monotonic(), self._timer_at))
            self._flush()
        except Exception as error:  # noqa: BLE001 - without its timer gossip would stop
            caught("a step of gossip failed", error, fault=True)
            if self._timer is None and self._running:
                self._timer_at = time.monotonic() + RESTART_S
                self._timer = asyncio.get_running_loop().call_later(RESTART_S, self._on_timer)

    async def handle_exchange(self, payload: bytes) -> bytes:
        """Return the reply to another peer's gossip request over TCP: a probe, or a member list, which is merged first.

        Raises Refused for another cluster and while gossip is not running, ProtocolError for a malformed request.
        """
        if not self._running:
            raise Refused("this peer's gossip is not running", code="Busy")
        try:
            reply = self._swim.serve(time.monotonic(), payload)
        except Stranger as error:
            self._datagrams.counters["strangers"] += 1
            raise Refused(str(error)) from None
        except GossipError as error:
            self._datagrams.counters["malformed"] += 1
            raise ProtocolError(str(error)) from None
        self._flush()
        return reply

    def _flush(self) -> None:
        """Act on the state machine's output, after each event: send its messages, set its timer, and pass changed
        members to the address book and `on_change`. Also sets the events that `stop` and `_find_others` wait for, and
        calls `on_superseded` when that is due. While gossip is not running, the output is dropped."""
        swim = self._swim
        outbox, swim.outbox = swim.outbox, []
        changes, swim.changes = swim.changes, []
        if not self._running:
            return
        for request in outbox:
            if type(request) is Send:
                self._datagrams.send(request.address, request.body)
            else:
                assert type(request) is Exchange
                self._spawn(self._do_exchange(request), "gossip exchange")
        self._arm()
        if swim.members.living:
            self._alone.clear()
        else:
            self._alone.set()
        if swim.leaving and (swim.announced or self._alone.is_set()):
            self._announced.set()
        if swim.superseded and not self._warned:
            self._warned = True
            self._on_superseded()
        for member in changes:
            view = self._view(member)
            self._book.heard(member.record)
            self.links.changed(view.id, view.boot, lives=member.state <= SUSPECT)
            self._datagrams.renew(member.address)
            present = view.state, member.address
            if self._logged.get(view.id) != present:  # other changes of the record are not logged
                self._logged[view.id] = present
                log.info("peer %s (%s) is %s", view.label, address_text(*member.address), view.state)
            self._on_change(view)
        if len(self._logged) > len(swim.members.known) + LOGGED_SPARE:
            self._logged = {id_: known for id_, known in self._logged.items() if id_ in swim.members.known}

    def _arm(self) -> None:
        """Set the timer for the state machine's next deadline."""
        due = self._swim.next_clock()
        if self._timer is not None:
            if self._timer_at == due:
                return
            self._timer.cancel()
        self._timer_at = due
        delay = max(0.0, due - time.monotonic())
        self._timer = asyncio.get_running_loop().call_later(delay, self._on_timer)

    def _spawn(self, work: Awaitable[None], name: str) -> None:
        """Run `work` in a task, which `stop` cancels."""
        task: asyncio.Task[None] = asyncio.ensure_future(work)
        task.set_name(name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _do_exchange(self, request: Exchange) -> None:
        """Send a request that the state machine wants over TCP, and pass it the reply; None if there was none. A reply
        that it refuses is counted and logged."""
        reply = await self._ask(request.address, request.payload, request.timeout_s)
        try:
            self._swim.answered(time.monotonic(), request.token, reply)
        except GossipError as error:
            self._bad_reply(request.address, error)
        self._flush()

    async def _ask(self, address: Address, payload: Request, timeout_s: float) -> bytes | None:
        """Send a request to an address, and return the reply; None after an error, or after `timeout_s`."""
        try:
            async with asyncio.timeout(timeout_s):
                return await self._exchange(address, payload, timeout_s)
        except (AtollError, OSError, TimeoutError) as error:
            log.debug("no gossip exchange with %s: %s", address_text(*address), error)
            return None

    def _bad_reply(self, address: Address, error: GossipError) -> None:
        """Count and log a reply that the state machine refused."""
        self._datagrams.counters["strangers" if isinstance(error, Stranger) else "malformed"] += 1
        log.warning(
            "a peer at %s sent a reply that is not gossip of this cluster: %s", address_text(*address), error
        )

    # Links

    async def watch_links(self, zones: Callable[[], Mapping[str, str]], failures: Callable[[], int]) -> None:
        """Measure `links` until cancelled. `zones()` has the zone of each member of the ring. No network lies between
        members with the same zone and host. `failures()` counts this peer's failed requests."""

        def members() -> dict[str, tuple[int, Host]]:
            zone_of, me = zones(), self._swim.me
            return {
                member.id: (member.belief[0], (zone_of[member.id], member.record.host))
                for member in self._swim.members.known.values()
                if member.id in zone_of
                and member.state <= SUSPECT
                and (zone_of[member.id], member.record.host) != (zone_of.get(me.id), me.host)
            }

        await self.links.watch(members, failures)

    async def _probe(self, member_id: str, deadline_s: float, padded: Padded) -> ProbeResult:
        address, me, padding = self._swim.members.known[member_id].address, self._swim.me.id, 0
        is_far = self._book.round_trips.queue_s(member_id) > 0

        def request(segment_bytes: int) -> bytes:
            nonlocal padding
            padding = padding_bytes(padded, segment_bytes, is_far=is_far)
            return encode_probe(
                self._cluster_id, me, PROBE, member_id, padding, echo=padded in ("both", "strict")
            )

        reply = await self._ask(address, request, deadline_s)
        if reply is None and padding:  # three Acks ask the member to check the link from its end (MTU-2)
            self._datagrams.send(address, pack(me, [encode(Ack(0, member_id))] * 3))
        try:
            return ProbeResult(
                reply is not None and decode(self._cluster_id, reply).member == member_id, padding
            )
        except GossipError:
            return ProbeResult(answered=False)

    def _send_numbered(self, member_id: str, number: int | None) -> None:
        """It is an Ack that names its receiver, which the gossip of every version ignores. Two ask for a burst."""
        ack = encode(Ack((number or 0) & SEQUENCE_MAX, member_id))
        body = pack(self._swim.me.id, [ack, ack] if number is None else [ack])
        self._datagrams.send(self._swim.members.known[member_id].address, body)

    # Finding other members

    async def _find_others(self) -> None:
        """Look for other members until cancelled. While none is alive, contact a sample of the known addresses, or the
        seeds if none answers, with growing pauses. Otherwise run `_call_missing` about every MISSING_S. A leaving peer
        makes no calls."""
        while True:
            try:
                async with asyncio.timeout(MISSING_S * (0.5 + self._rng.random())):
                    await self._alone.wait()
            except TimeoutError:
                await self._call_missing()
                continue
            pause_s = ALONE.first_s
            while self._alone.is_set():
                await asyncio.sleep(ALONE.spread(pause_s, self._rng.random))
                if self._alone.is_set() and not self._swim.leaving:
                    await self._contact(self._remembered()) or await self._contact(self._book.seeds)
                    if pause_s < ALONE.after(pause_s) == ALONE.most_s and self._alone.is_set():
                        self._log_alone()
                pause_s = ALONE.after(pause_s)

    def _log_alone(self) -> None:
        """Log that no other peer answers, and what to do about it. Logs nothing if no other address is known."""
        known = (*self._book.places(), *self._book.seeds)[:ADDRESSES_MOST]
        places = ", ".join(address_text(*place) for place in known)
        if places:
            log.warning(
                "no other peer answers. This peer keeps calling %s. If the others run elsewhere, start this one with --join"
                " HOST:PEERPORT of one of them", places,
            )  # fmt: skip

    async def _call_missing(self) -> None:
        """Look for members of the ring that are not alive, including those that left on purpose. Does nothing while this
        peer is leaving.

        A random draw picks about CALLERS peers of the cluster. If this peer is picked, it contacts some addresses of the
        missing members, then some seeds. If it is not, or no member is missing, it contacts one random address about
        every RESEED_S.
        """
        missing = self._book.places(lambda member: not self.is_alive(member))
        if self._swim.leaving:
            return
        if missing and self._rng.random() * len(self._swim.members) < CALLERS:
            await self._contact(self._sample(missing))
            await self._contact(self._sample(self._book.seeds))
        elif self._rng.random() < MISSING_S / RESEED_S:
            await self._contact(self._sample((*self._book.places(), *self._book.seeds), 1))

    def _remembered(self) -> list[Address]:
        """Up to ADDRESSES_MOST addresses to call: those of some dead members, then some from the book."""
        members = self._swim.members
        dead = [
            member.address
            for roster in (members.recent, members.gone)
            for member in roster.sample(ADDRESSES_MOST // 4, lambda member: member.state == DEAD)
        ]
        return dead + self._sample(self._book.places(), ADDRESSES_MOST - len(dead))

    def _sample(self, addresses: Sequence[Address], most: int = ADDRESSES_MOST) -> list[Address]:
        """At most `most` of the addresses: consecutive ones from a random position, wrapping around, so that over time
        each is called."""
        first = int(self._rng.random() * len(addresses)) if len(addresses) > most else 0
        return [*addresses[first:], *addresses[:first]][:most]

    async def _contact(self, addresses: Iterable[Address]) -> int:
        """Resolve `addresses`, and exchange member lists with up to ADDRESSES_MOST of the results at the same time.
        Returns how many other peers answered.

        After the first answer, each further wait is limited to `probe_timeout_s`. If no exchange ends in that time, the
        rest are cancelled: a dead seed must not delay a start.
        """
        targets = await self._resolve_all(addresses)
        waiting = {asyncio.ensure_future(self._meet(target)) for target in targets}
        met = 0
        try:
            while waiting:
                grace_s = self._config.probe_timeout_s if met else None
                done, waiting = await asyncio.wait(
                    waiting, timeout=grace_s, return_when=asyncio.FIRST_COMPLETED
                )
                met += sum(task.result() for task in done)
                if not done:
                    break
        finally:
            await cancel_all(*waiting)
        return met

    async def _meet(self, address: Address) -> bool:
        """Exchange memberships with one address. Return whether another peer of this cluster sent a valid reply."""
        request = self._swim.join_request(time.monotonic())
        reply = await self._ask(address, request, self._config.push_pull_timeout_s)
        if reply is None:
            return False
        try:
            sender = self._swim.joined(time.monotonic(), reply)
        except GossipError as error:
            self._bad_reply(address, error)
            return False
        self._flush()
        return sender != self._swim.me.id

    async def _resolve_all(self, addresses: Iterable[Address]) -> list[Address]:
        """The first ADDRESSES_MOST distinct numeric addresses of these hosts, without this peer's own if it advertises
        a numeric one. All names are resolved at the same time."""
        found: dict[Address, None] = {}
        for places in await asyncio.gather(*map(self._resolve, addresses)):
            found.update(dict.fromkeys(places))
        found.pop(self._swim.me.address, None)
        return list(found)[:ADDRESSES_MOST]

    async def _resolve(self, address: Address) -> list[Address]:
        """Up to ADDRESSES_MOST numeric addresses of a host; empty if it cannot be resolved."""
        try:
            found = await resolve(*address, socket.SOCK_STREAM)
        except OSError as error:
            self._datagrams.counters["unresolved"] += 1
            log.debug("cannot resolve %s: %s", address[0], error)
            return []
        return [(str(info[4][0]), int(info[4][1])) for info in found[:ADDRESSES_MOST]]


def _view_of(record: Record, state: str, boot: int, incarnation: int, last_heard_s: float) -> MemberView:
    """Make a MemberView from a record. `boot` and `incarnation` replace the record's own."""
    return MemberView(
        id=record.id, name=record.name, host=record.host, peer_port=record.peer_port, s3_port=record.s3_port,
        api_port=record.api_port, state=state, incarnation=incarnation, version=record.version,
        format_level=record.format_level, epoch=record.epoch, flags=record.flags, last_heard_s=last_heard_s, boot=boot,
    )  # fmt: skip
