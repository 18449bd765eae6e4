"""How a peer enters a ring: it founds a new one, or a member admits it.

A founder makes the first epoch, with itself as the only member (for machines see `peer.runtime.machine.enrollment`). A
joining peer asks any seed. The seed proposes an epoch
with the new member, and answers with the decided one. That is a joint epoch if partitions have to move: the new peer is
a member already, and copies its share from the others. Writes may need it from then on, so it also asks the voters
for that epoch, in case the seed fails before it has answered.
"""

import asyncio
import contextlib
import logging
import random
import secrets
import socket
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Protocol

from atoll import __version__
from atoll.base.addresses import address_text
from atoll.errors import (
    AtollError,
    Conflict,
    Full,
    Invalid,
    NotFound,
    ProtocolError,
    Refused,
    StartupError,
    Unavailable,
)
from gossip.record import Record
from peer.base.rootkey import new_root_key
from peer.health.status.local.arrivals import ARRIVALS, ASKS_AGAIN_S
from peer.network.membership.service import Membership
from peer.replication import messages
from peer.replication.agreement.removal import admit_all
from peer.replication.env import Reply
from peer.replication.healing.departure import Removed
from peer.replication.healing.former import change_and_record, was_removed
from peer.replication.messages import JOIN, EpochOk, Failed, Join
from peer.replication.quorum import Poll
from peer.replication.replica import Replica
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import KEY_FILE
from ring.changes import Arrival
from ring.epoch import Epoch
from ring.eviction import lost_majorities
from ring.levels import READS
from ring.members import LEAVING, Member
from ring.placement import place

log = logging.getLogger(__name__)

JOIN_LEVEL = 1
"""The format level in every JOIN message. Seeds of 0.36 admit no other. The level that the
joining peer supports is in its hello; a ring of a higher level refuses the peer by that."""
JOIN_FOR_S = 30.0
JOIN_PAUSE_S = 0.3
JOIN_CALL_S = 15.0
SEED_CALL_S = 2.0
ASK_VOTERS_EVERY_S = 0.5
ASKED_MOST = 64
CHANCE = random.Random()
UNDER_WAY = "ChangeUnderWay"
_LATER = ("ServiceUnavailable", "OutcomeUnknown", UNDER_WAY)
"""Errors after which a joining peer asks again. It may have been admitted already, and another seed may know it by then."""

FOUNDER_KEY = b"founder"
"""A row of `meta` that is there until a peer of the first epoch has seen encryption for new buckets turned on."""

NAMED_MOST = 20
_OTHER_RING = ("WrongRing", "WrongPartitionPower")
_WRONG_KEY = "WrongKey"


class Caller(Protocol):
    """The part of `Peers` with which a peer asks to join."""

    async def call_address(
        self, host: str, port: int, message: tuple[Any, ...], deadline_s: float
    ) -> list[Any]:
        """Return the reply of whichever peer answers there, or raise an AtollError."""


class Dialer(Caller, Protocol):
    """The part of `Peers` with which a member admits others."""

    async def answers(self, host: str, port: int, member_id: str, timeout_s: float) -> bool | None:
        """Whether this member runs at the address; None if the address is silent."""


class NotAdmitted(StartupError):
    """A seed has refused a request to join, with the error code `why`."""

    def __init__(self, message: str, why: str = "") -> None:
        super().__init__(message)
        self.why = why


def member_of(config: PeerConfig, me: str, capacity_bytes: int) -> Member:
    """This peer, whose id is `me`, as a member of the ring. Unless the options name them, its weight is
    `capacity_bytes`, its zone is the machine's host name, and its name is made from its id."""
    s3, api, peer = config.ports
    return Member(
        id=me, name=config.name or f"peer-{me[:6]}", host=config.advertised_host, peer_port=peer, s3_port=s3,
        api_port=api, zone=config.zone or socket.gethostname(), weight=config.capacity_bytes or capacity_bytes,
    )  # fmt: skip


def record_of(
    config: PeerConfig, me: str, name: str, boot: int, epoch: tuple[int, int], flags: frozenset[str]
) -> Record:
    """This peer's gossip record when it starts. `epoch`: (generation, number) of the epoch in force."""
    s3, api, peer = config.ports
    return Record(
        id=me, name=name, host=config.advertised_host, peer_port=peer, s3_port=s3, api_port=api, boot=boot,
        incarnation=0, version=__version__, format_level=READS, epoch=epoch, flags=flags,
    )  # fmt: skip


def founding_epoch(config: PeerConfig, member: Member, *more: Member, grows: bool = False) -> Epoch:
    """The first epoch of a new cluster, with a random cluster id. The root access key is that of the options, or else a
    random one. With `grows`, it has no more replicas than members, and gets the others as members join."""
    members = (member, *more)
    replicas = min(config.replicas, len(members)) if grows else config.replicas
    access_key, secret_key = new_root_key()
    return Epoch(
        generation=0, number=1, kind="final", cluster_id=secrets.token_hex(16), members=members,
        replicas=replicas, wanted_replicas=config.replicas if grows else 0, partition_power=config.partition_power,
        format_level=READS, chunk_bytes=config.chunk_bytes, table=place(None, members, replicas, config.partition_power),
        previous=None, root_access_key=config.root_access_key or access_key,
        root_secret_key=config.root_secret_key or secret_key,
    )  # fmt: skip


async def enter(config: PeerConfig, member: Member, replica: Replica, peers: Caller) -> None:
    """Found a ring or be admitted to one, and store its epoch. The member id must be durable already.

    Raises StartupError if a seed refuses this peer or if there is no room for the epoch, Invalid if the only seed is
    this peer, and Unavailable if no seed admits it within JOIN_FOR_S.
    """
    epoch = (
        replica.seal_root(founding_epoch(config, member))
        if config.found
        else await join(config, member, peers)
    )
    try:
        await replica.epochs.install(epoch)
    except Full as error:
        so = (
            "no cluster was founded"
            if config.found
            else "the cluster counts this peer as a member already, and waits for it"
        )
        raise StartupError(
            f"{error}: there is no room for the ring, and {so}; free space there, then start it with the same options"
        ) from error


async def join(
    config: PeerConfig, member: Member, peers: Caller, former: str = "", chance: random.Random = CHANCE
) -> Epoch:
    """Ask the seeds in turn until one admits this peer, for half a minute at most; while a change of the ring is under
    way, without a limit. Return the epoch with the new member.

    If `former` is given, this peer was that member, and takes its place. Otherwise it takes the place of the dead member
    in `config.replace`, if there is one. Raises Invalid if the only seed is this peer, StartupError if a seed refuses
    it, and Unavailable if no seed admits it in time.
    """
    seeds = seeds_of(config)
    return await or_from_voters(_ask_in_turn(config, member, peers, former, chance), peers, seeds, member.id)


async def _ask_in_turn(
    config: PeerConfig, member: Member, peers: Caller, former: str, chance: random.Random
) -> Epoch:
    seeds = seeds_of(config)
    loop = asyncio.get_running_loop()
    until_s = loop.time() + JOIN_FOR_S
    reasons: dict[str, str] = {}
    message = request([Arrival(member, former or config.replace, bool(former))])
    while True:
        for host, port in seeds:
            left_s = until_s - loop.time()
            if left_s <= JOIN_PAUSE_S:  # too short for an answer: keep the seed's last error
                break
            seed = address_text(host, port)
            try:
                answer = await ask(peers, host, port, message, min(left_s, JOIN_CALL_S))
            except StartupError as error:
                if former and isinstance(error.__cause__, Refused) and error.__cause__.code == _WRONG_KEY:
                    raise StartupError(_key_rejected(seed, config)) from error
                raise
            if isinstance(answer, Epoch):
                return answer
            if reasons.get(seed) != str(answer):  # log each error once, not with every attempt
                log.warning("cannot join through %s yet: %s", seed, answer)
            reasons[seed] = str(answer)
            if answer.code == UNDER_WAY:
                until_s = loop.time() + JOIN_FOR_S
        chance.shuffle(seeds)  # otherwise a seed behind silent ones might never be asked
        if loop.time() >= until_s:
            summary = "; ".join(f"{seed}: {why}" for seed, why in reasons.items())
            raise Unavailable(
                f"no seed admitted this peer within {JOIN_FOR_S:g} s ({summary}); check that a peer runs there"
            )
        await asyncio.sleep(JOIN_PAUSE_S)


async def or_from_voters[T](
    asking: Awaitable[T], peers: Caller, seeds: Sequence[tuple[str, int]], me: str
) -> T | Epoch:
    """Return the result of `asking` for admission, unless a seed or a voter shows a ring with the member `me` sooner."""
    admission = asyncio.ensure_future(asking)
    calls = {seed: asyncio.create_task(_ring_at(peers, *seed)) for seed in seeds}
    try:
        while True:
            await asyncio.wait([admission], timeout=ASK_VOTERS_EVERY_S)
            if admission.done():
                return admission.result()
            ended = [address for address, call in calls.items() if call.done()]
            for ring in filter(None, [calls.pop(address).result() for address in ended]):
                if ring.member(me):
                    return ring
                ended += [(one.host, one.peer_port) for one in map(ring.member, ring.voters()) if one]
            for address in ended:
                calls[address] = calls.get(address) or asyncio.create_task(_ring_at(peers, *address))
    finally:
        for task in (admission, *calls.values()):
            task.cancel()


async def _ring_at(peers: Caller, host: str, port: int) -> Epoch | None:
    with contextlib.suppress(AtollError, OSError, ValueError):
        question = messages.Founding(tag=0, ticket=0, epoch=None)  # only members may send EPOCH_GET
        reply = question.reply_in(await peers.call_address(host, port, question, SEED_CALL_S))
        if isinstance(reply, messages.FoundingOk) and reply.epoch:
            return Epoch.decode(reply.epoch)
    return None


def seeds_of(config: PeerConfig) -> list[tuple[str, int]]:
    """The seeds other than this peer. Raises Invalid if there are none."""
    own = {(config.advertised_host, config.peer_port), (config.host, config.peer_port)}
    seeds = [seed for seed in config.join if seed not in own]
    if not seeds:
        raise Invalid(
            "--join names only this peer itself; name a running one, or found a cluster with --found"
        )
    return seeds


def request(arrivals: Sequence[Arrival]) -> tuple[Any, ...]:
    """The JOIN message for these members; `Arrival.instead` may be a name."""
    first, *others = arrivals
    more = [[_pack_member(one.member), one.instead] for one in others]
    return (
        JOIN,
        0,
        JOIN_LEVEL,
        _pack_member(first.member),
        first.instead,
        first.same,
        *([more] if more else []),
    )


async def ask(
    peers: Caller, host: str, port: int, message: tuple[Any, ...], within_s: float
) -> Epoch | AtollError:
    """Send one seed a `request`. Return the epoch in which it admits the members, or why it does not yet. Raises
    StartupError if it refuses them, unless it is only busy or answers with one of _LATER; Removed for a returning peer
    that an operator has removed."""
    seed = address_text(host, port)
    try:
        reply = Join.reply_in(await peers.call_address(host, port, message, within_s))
    except ProtocolError as error:
        return Unavailable(f"{error} {port_advice(host, port)}")
    except (AtollError, OSError) as error:
        if isinstance(error, Refused) and error.code != "Busy":
            raise StartupError(f"{seed} refused this peer: {error}") from error
        return Unavailable(str(error))
    if isinstance(reply, EpochOk):
        return Epoch.decode(reply.epoch)
    if not isinstance(reply, Failed):
        return Unavailable(f"status {reply.status}")
    if reply.code == Removed.code:
        raise Removed(reply.text)
    if reply.code not in _LATER:
        raise NotAdmitted(f"{seed} refused this peer: {reply.text}", reply.code)
    return Unavailable(str(reply.text), code=reply.code)


def port_advice(host: str, port: int) -> str:
    """Guess the peer port of a seed whose `port` speaks another protocol. Ports usually count up from a round number."""
    kind = {0: "S3", 1: "API"}.get(port % 10)
    if kind is None:
        return "The peer port is the seed's --port plus 2, by default 7402"
    likely = address_text(host, port - port % 10 + 2)
    return f"Port {port} is probably its {kind} port: try --join {likely}"


async def check_seeds(
    config: PeerConfig, cluster_id: str, peers: Caller, may_lag: Sequence[tuple[str, int]] = ()
) -> None:
    """Check that a restarted peer's `--join` does not point to another cluster. The seeds are asked in turn, and the
    first answer is enough.

    Raises StartupError if a seed refuses this peer and no other seed answers. Seeds that do not answer, are busy, or
    are this peer itself, do not prevent a start. Nor does a rejection of the key by one of `may_lag`: members that may
    have been away when the key was replaced (`watch_key`).
    """
    refused = ""
    other = "start it without --join to go on in its own cluster, or give an empty directory to join the other one"
    for host, port in config.join:
        try:
            await peers.call_address(host, port, messages.EpochGet(0), SEED_CALL_S)
            return
        except Refused as error:
            if error.code in ("Self", "Busy") or (error.code == _WRONG_KEY and (host, port) in may_lag):
                continue
            seed = address_text(host, port)
            if error.code == _WRONG_KEY:
                refused = f"{_key_rejected(seed, config)}. Only if that peer is of another cluster, {other}"
            else:
                refused = f"{seed} refused this peer: {error}; {other}"
        except AtollError, OSError:
            continue
    if refused:
        raise StartupError(f"{config.data} belongs to cluster {cluster_id}, and {refused}")


async def watch_key(config: PeerConfig, replica: Replica, end: Callable[[AtollError], None]) -> None:
    """Until this peer is confirmed, look for voters that reject its cluster key: they may start later than it did.

    Logs the way back. If the other voters are no majority, a peer with seeds ends, as in `check_seeds`.
    """
    warned = False
    while True:
        await replica.env.sleep(SEED_CALL_S)
        if replica.identity.confirmed:
            return
        epoch = replica.epoch
        poll = Poll(replica.env, replica.send, messages.EpochGet(0), epoch.voters(), SEED_CALL_S)
        await poll.run()
        rejecting = {member for member, error in poll.silent if error.code == _WRONG_KEY}
        if not rejecting:
            continue
        advice = _key_rejected(min(one.name for one in epoch.everybody if one.id in rejecting), config)
        if config.join and 2 * len(rejecting) >= len(epoch.voters()):
            end(StartupError(advice))
            return
        if not warned:
            log.warning("%s", advice)
        warned = True


def _key_rejected(seed: str, config: PeerConfig | None = None) -> str:
    """The way back for a peer that has been a member."""
    file = (config.cluster_key_file or config.data / KEY_FILE) if config else "its key file"
    return (
        f"{seed} rejects this peer's cluster key. If the key was replaced while this peer was away, add the line of"
        f" DIR/{KEY_FILE} of a running peer at the top of {file}, keep the old line, and start this peer again"
    )


class LeftOut(AtollError):
    """This peer was removed from the ring while it was away. `epoch` is the present one.

    `overrules`: `epoch` has a higher generation than the ring that this peer knew, so an operator's override removed
    it. `asked`: an operator had asked this peer to leave before it went away; always False with `overrules`.
    """

    code = "Removed"

    def __init__(self, epoch: Epoch, overrules: bool, asked: bool = False) -> None:
        """Make the error, with a message that names the cause of the removal if it is known."""
        cause = " by an operator's override, which made a new ring without it" if overrules else ""
        cause = cause or (", after it had been asked to leave" if asked else "")
        super().__init__(f"this peer was removed from the ring while it was away{cause}")
        self.epoch = epoch
        self.overrules = overrules
        self.asked = asked and not overrules


async def check_membership(
    epoch: Epoch, me: str, peers: Caller, places: Sequence[tuple[str, int]], chance: random.Random = CHANCE
) -> Epoch:
    """Ask other members, at `places`, whether a restarted peer is still a member. Up to ASKED_MOST, chosen at random,
    are asked at the same time, for SEED_CALL_S at most. No call is cancelled, because a link that is cancelled while it
    opens may stay open for a while.

    Raises LeftOut if the newest epoch, among the answers and its own `epoch`, is final and lacks the peer. Raises
    StartupError if no member answers and some refuse this peer because they are in another ring. Silence does not
    prevent a start: a peer that was removed learns it later. Returns the newest epoch.
    """
    replies = await _ask_for_epochs(peers, places, chance)
    newest = max([epoch, *_epochs_in(replies.values())], key=lambda known: known.order)
    answered = any(not isinstance(reply, BaseException) for reply in replies.values())
    refused = rejects = ""
    for address, reply in replies.items():
        if isinstance(reply, Refused) and reply.code == _WRONG_KEY:
            rejects = address_text(*address)
        if isinstance(reply, Refused) and reply.code in _OTHER_RING:
            refused = str(reply)
    if rejects and not answered:  # it starts nevertheless, as the other one may have the old key
        log.warning("%s", _key_rejected(rejects))
    if refused and not answered:
        raise StartupError(
            f"{refused}; find out which peers are in the right ring, and start this one on an empty directory with --join."
            " Keep its present directory, which may hold writes that the others lack"
        )
    if newest.kind == "final" and newest.member(me) is None:
        own = epoch.member(me)
        asked = own is not None and own.state == LEAVING
        raise LeftOut(newest, newest.generation > epoch.generation, asked)
    return newest


async def newest_epoch(peers: Caller, places: Sequence[tuple[str, int]]) -> Epoch | None:
    """The newest epoch that the peers at `places` know; None if none of them answers."""
    replies = await _ask_for_epochs(peers, places, CHANCE)
    return max(_epochs_in(replies.values()), key=lambda known: known.order, default=None)


async def _ask_for_epochs(
    peers: Caller, places: Sequence[tuple[str, int]], chance: random.Random
) -> dict[tuple[str, int], list[Any] | BaseException]:
    asked = chance.sample(places, min(len(places), ASKED_MOST))
    calls = [peers.call_address(host, port, messages.EpochGet(0), SEED_CALL_S) for host, port in asked]
    return dict(zip(asked, await asyncio.gather(*calls, return_exceptions=True), strict=True))


def _epochs_in(replies: Iterable[list[Any] | BaseException]) -> Iterator[Epoch]:
    for reply in replies:
        if isinstance(reply, BaseException):
            continue
        with contextlib.suppress(ValueError):
            if isinstance(ok := messages.EpochGet.reply_in(reply), EpochOk):
                yield Epoch.decode(ok.epoch)


async def admit(
    replica: Replica, ring: Epoch, peers: Dialer, gossip: Membership | None, message: Join, reply: Reply[EpochOk],
    *, forgot: Callable[[str], None],
) -> None:  # fmt: skip
    """Change the ring to admit peers that know the cluster key, in the places of the dead members that the message
    names.

    `ring` is the epoch that was in force when the message arrived, because the peer's hello was checked against its
    format level. If the peer says that it was a member of `ring` and comes back under a new id, `forgot` is called with
    its former id, even if it is then refused.
    """
    replaces, again = message.replaces, message.again
    asked = [Arrival(message.member, replaces, again), *(Arrival(*one) for one in message.more)]

    async def decide(change: Callable[[Epoch], Epoch]) -> Epoch:
        """Change the ring by `change`, and return the decided epoch. Raises Unavailable if the format level is no
        longer that of `ring`."""
        return await replica.change_ring(lambda base: change(_of_level(base, ring.format_level)))

    try:
        if message.level != JOIN_LEVEL:
            raise Invalid(
                f"JOIN names format level {JOIN_LEVEL}, not {message.level}; use the same version of Atoll"
            )
        if again and ring.member(replaces) is not None:
            forgot(replaces)
        elif again and not await _was_put_back(replica, ring, message.member, peers):
            await _refuse_removed(replica, ring, asked[0])
        arrivals = [_resolved(ring, one) for one in asked]
        for one in arrivals:
            if one.instead:
                await _refuse_living(one.instead, one.same, replica, peers, gossip)
        _refuse_lost_majority(ring, arrivals, gossip)
        may_rise = ring.wanted_replicas > ring.replicas
        change = partial(admit_all, decide, ring, arrivals, await replica.copy_bytes() if may_rise else 0)
        replaced = [] if again else [one.instead for one in arrivals]
        epoch = await change_and_record(replica, ring, replaced, change, on_request=True)
        ARRIVALS.admitted(one.member.name for one in asked)
        reply(EpochOk(epoch.encode()))
    except (AtollError, ValueError) as error:  # ValueError: no ring can be made with this member
        code = error.code if isinstance(error, AtollError) else "InvalidRequest"
        if code == UNDER_WAY:
            ARRIVALS.expect(((one.member.name, one.member.zone) for one in asked), ASKS_AGAIN_S)
        reply(Failed(code, str(error)))


async def _was_put_back(replica: Replica, ring: Epoch, member: Member, peers: Dialer) -> bool:
    """Whether a returning disk has taken over the name and address of its successor, which no longer answers there."""
    successor = _successor_in(ring, member)
    if successor in ("", replica.me):
        return False
    return not await peers.answers(member.host, member.peer_port, successor, SEED_CALL_S)


async def _refuse_removed(replica: Replica, ring: Epoch, back: Arrival) -> None:
    """Raise Removed if an operator has removed this returning peer: under its former id, or under the new one, of
    whose admission it has not learned."""
    ids = () if ring.member(back.member.id) else (back.instead, back.member.id)
    for member_id in ids:
        if await was_removed(replica, member_id):
            raise Removed(f"{back.member.name} was removed from the cluster on request")


def _of_level(base: Epoch, level: int) -> Epoch:
    """Return `base` if its format level is `level`, against which the joining peer's hello was checked. Raises
    Unavailable if not."""
    if base.format_level != level:
        raise Unavailable("the ring's format level has risen meanwhile; ask again")
    return base


def _resolved(ring: Epoch, asked: Arrival) -> Arrival:
    """`asked` with the id of the member that it replaces; with none if a former request has been granted."""
    if asked.same and ring.member(asked.instead) is None:
        # An old copy of this disk may have rejoined while the disk itself was away.
        successor = _successor_in(ring, asked.member)
        return Arrival(asked.member, successor) if successor else asked
    if asked.same or not asked.instead:
        return asked
    return asked._replace(instead="" if ring.member(asked.member.id) else _find(ring, asked.instead).id)


def _successor_in(ring: Epoch, member: Member) -> str:
    """The id of another member with the name and address of `member`; "" if there is none."""
    place = member.name, member.host, member.peer_port
    for other in ring.members:
        if other.id != member.id and (other.name, other.host, other.peer_port) == place:
            return other.id
    return ""


def _find(ring: Epoch, name: str) -> Member:
    """The member with this id or name. Raises NotFound."""
    found = next((one for one in ring.members if name in (one.id, one.name)), None)
    if found is None:
        names = ", ".join(sorted(one.name for one in ring.members)[:NAMED_MOST])
        raise NotFound(
            f"the ring has no peer {name[:80]!r} to replace, only {names}; to add a peer, join without --replace",
            code="NoSuchNode",
        )
    return found


async def _refuse_living(
    old_id: str, again: bool, replica: Replica, peers: Dialer, gossip: Membership | None
) -> None:
    """Check that the member `old_id` is dead, so that it may be replaced: dial it at its addresses in the ring and in
    gossip. `again` says that the joining peer was that member; it changes only the error's text.

    Raises Conflict if the member answers or is this peer, and Unavailable if an address is silent while gossip believes
    the member alive or suspect.
    """
    ring = replica.epoch
    known = next((one for one in ring.everybody if one.id == old_id), None)
    places = {(known.host, known.peer_port)} if known is not None else set()
    seen = gossip.get(old_id) if gossip is not None else None
    if seen is not None:
        places.add((seen.host, seen.peer_port))
    who = f"member {old_id}, which it was before," if again or known is None else known.name
    so = (
        "so its directory is a copy of that peer's. To add a peer, start it on an empty directory"
        if again
        else "and only a dead peer can be replaced; to add a peer, join without --replace"
    )
    for host, port in sorted(places):
        there = old_id == replica.me or await peers.answers(host, port, old_id, SEED_CALL_S)
        if there:
            raise Conflict(f"{who} is alive at {address_text(host, port)}, {so}", code="StillAlive")
        if there is None and gossip is not None and seen is not None and gossip.is_alive(old_id):
            raise Unavailable(
                f"{who} may still be alive at {address_text(host, port)}, which does not answer; wait until the others"
                " believe it dead"
            )


def _refuse_lost_majority(ring: Epoch, arrivals: Sequence[Arrival], gossip: Membership | None) -> None:
    """Raise Unavailable if a replacement could not be completed, because no majority is left to copy from. The member
    to be replaced may then be the one that can be brought back. If the joining peer was that member, its database may
    have the only copy of some registers (REJOIN-2)."""
    dead = {one.id for one in ring.everybody if gossip is not None and not gossip.is_alive(one.id)}
    dead.update(one.instead for one in arrivals)
    for one in arrivals:
        if one.instead and (lost := lost_majorities(ring, dead, one.instead)):
            raise Unavailable(
                f"{lost}, from which a replacement would have to copy; bring back the peers that are missing, or see"
                " docs/troubleshoot.md, A lost majority."
            )


def _pack_member(member: Member) -> list[Any]:
    """The member as an array for the JOIN message."""
    return [
        member.id, member.name, member.host, member.peer_port, member.s3_port, member.api_port, member.zone, member.weight,
    ]  # fmt: skip
