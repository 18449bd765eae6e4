"""The protocol by which machines with empty disks find their cluster, or agree to create it.

Each machine repeatedly asks every entry of its `--join` list, including its own. A machine that knows an epoch answers with
it, which ends the search. The others answer with an **offer**: their disks and options, and the first epoch that they have
accepted, if any. If all offers agree, the machine with the lowest address gets a **ticket** (a random number) from each
machine, and then proposes the first epoch to all. This resembles the two phases of Paxos, but needs every machine. Clock,
network and disk are passed in, so a simulator can run this code.

Names and messages call the creation of a cluster its *founding*. These rules make it safe:

FOUND-3  A first epoch is decided only when every machine of the list has accepted it.
FOUND-4  All of them have the same options for the new cluster, and the same list. Lists are compared by the machines that
    answer at their entries, not by their spelling.
FOUND-5  A machine stores its acceptance durably before it answers.
FOUND-6  A machine accepts one epoch, and no other. If any machine has accepted an epoch, the lowest machine proposes that
    one, even if some of its disks have since been lost: it may have been decided.
FOUND-7  A machine accepts a proposal only with the ticket that it issued last. So a late proposal from a process that has
    died cannot split the machines between two epochs.
FOUND-8  A machine that knows an epoch, or shows signs of having been a member, makes no offer and accepts nothing.

So a second cluster can arise only if no machine of the list holds any trace of the first, at some time between the last
ticket and the first acceptance.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import astuple, dataclass
from functools import partial
from typing import Annotated, Any, NamedTuple

from atoll.base.addresses import address_text
from atoll.base.backoff import Backoff
from atoll.errors import AtollError, ProtocolError, Refused, Unavailable
from peer.network.rpc.sockets import NotListening
from peer.replication import fields as f
from peer.replication import messages
from peer.replication.env import Env, Reply, answer_later
from peer.replication.messages import FOUNDING, Failed, FoundingOk
from peer.runtime.join import Caller, port_advice
from ring.epoch import Epoch
from ring.members import Member

CALL_TIMEOUT_S = 5.0
RETRY = Backoff(0.2, 2.0, factor=1.2, jitter=(0.5, 1.5))
MAX_SHOWN = 8

HostPort = tuple[str, int]
WaitReason = str
"""A sentence for the operator about what prevents progress."""

# There are three requests: these two, and a proposal, which has an epoch and a ticket.
# `tag` identifies the sender's epoch, and is 0 because there is none yet.
_ASK_FOR_OFFER = messages.Founding(tag=0, ticket=0, epoch=None)
_ASK_FOR_TICKET = messages.Founding(tag=0, ticket=1, epoch=None)  # without an epoch, 1 is only a flag


class Offer(NamedTuple):
    """What a machine without a cluster reports about itself."""

    members: Annotated[tuple[Member, ...], f.many(f.member, 1)]
    """Its new disks, each as a future member of the ring."""
    listed: Annotated[tuple[str, ...], f.many(f.text)]
    """Its `--join` list, as it is spelled there."""
    heard: Annotated[tuple[str, ...], f.many(f.text)]
    """The `address` of each machine of that list. Empty until all of them have answered."""
    terms: Annotated[tuple[tuple[str, str], ...], f.many(f.row(f.text, f.text))]
    """The options in which all machines must agree, as pairs of option and value."""
    accepted: Annotated[bytes | None, f.epoch_or_none]
    ticket: f.Count

    @property
    def address(self) -> str:
        """Identifies the machine, however a list spells it, and also after it has lost its disks."""
        return address_text(self.members[0].host, self.members[0].peer_port)


_decode_offer = f.Decoder("an offer", Offer, grows=True)  # ignores the fields that newer versions add


class Cluster(NamedTuple):
    """An existing cluster, and the addresses that reported it."""

    epoch: Epoch
    seeds: tuple[HostPort, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """This machine, as it takes part in the protocol."""

    members: tuple[Member, ...]
    entries: tuple[HostPort, ...]
    """The addresses to ask."""
    port_count_at: Callable[[HostPort], int]
    """How many consecutive ports, from that of an entry on, may belong to that machine's peers."""
    terms: Mapping[str, str]
    may_bootstrap: bool
    """False if the machine shows signs of having been a member."""
    accepted: Epoch | None
    store_accepted: Callable[[Epoch], Awaitable[None]]
    """Stores an accepted epoch durably, so that it is `accepted` after a restart."""
    first_epoch: Callable[[Sequence[Member]], Epoch]
    code_problem: Callable[[int], str] = lambda disk_count: ""
    """Why the requested erasure code does not suit this number of disks; "" if it does."""


class Bootstrap:
    """One machine's side of the protocol. `report` is called whenever the reason for waiting changes."""

    def __init__(self, env: Env, peers: Caller, me: Candidate, report: Callable[[WaitReason], None]) -> None:
        self._env = env
        self._peers = peers
        self._me = me
        self._report = report
        self._members = [astuple(member) for member in me.members]
        self._listed = tuple(sorted(address_text(*entry) for entry in me.entries))
        self._accepted = me.accepted
        self._heard: tuple[str, ...] = ()
        self._ticket = 0
        self._cluster: Cluster | None = None
        self._last_report = ""

    # --- answering other machines

    def on_message(self, message: messages.Founding, reply: Reply[FoundingOk]) -> None:
        if self._cluster is not None:
            return reply(FoundingOk(self._cluster.epoch.encode()))
        if not self._me.may_bootstrap:  # FOUND-8
            return reply(
                Failed("WasMember", "it is no member now, but may have been one, so no cluster is founded")
            )
        if message.epoch is not None:
            return self._on_proposal(message.ticket, Epoch.decode(message.epoch), reply)
        if message.ticket:  # it asks for a new ticket
            self._ticket = 1 + self._env.rng.getrandbits(62)
        return reply(FoundingOk(None, self._offer()))

    def _offer(self) -> tuple[Any, ...]:
        accepted = self._accepted.encode() if self._accepted is not None else None
        return self._members, self._listed, self._heard, [*self._me.terms.items()], accepted, self._ticket

    def _on_proposal(self, ticket: int, epoch: Epoch, reply: Reply[FoundingOk]) -> None:
        if not self._is_last_ticket(ticket):  # FOUND-7
            return reply(Failed("Conflict", "it has been asked or started again meanwhile"))
        if self._accepted not in (None, epoch):  # FOUND-6
            return reply(Failed("Conflict", "it has agreed to found another cluster"))
        self._accepted = epoch
        return answer_later(self._env, partial(self._store_and_reply, epoch), reply, "acceptance")

    def _is_last_ticket(self, ticket: int) -> bool:
        return ticket != 0 and ticket == self._ticket

    async def _store_and_reply(self, epoch: Epoch, reply: Reply[FoundingOk]) -> None:
        await self._me.store_accepted(epoch)  # FOUND-5
        reply(FoundingOk(None, self._offer()))

    # --- asking other machines

    async def find_cluster(self) -> Cluster:
        """Wait, without a deadline, until an entry knows the cluster or this machine has created it.

        A later call asks the entries again, but never creates a cluster.
        """
        pause_s = 0.0
        while True:
            result = await self._attempt()
            if isinstance(result, Cluster):
                self._cluster = result
                return result
            pause_s = RETRY.first_s if self._report_if_new(result) else RETRY.after(pause_s)
            await self._env.sleep(RETRY.spread(pause_s, self._env.rng.random))

    def report_problems(self, problems: Mapping[HostPort, str]) -> None:
        self._report_if_new(_waiting_for(problems) if problems else "")

    def _report_if_new(self, reason: WaitReason) -> bool:
        if is_new := reason not in ("", self._last_report):
            self._last_report = reason
            self._report(reason)
        return is_new

    async def _attempt(self) -> Cluster | WaitReason:
        """Run the protocol once. The reason is "" if the obstacle will pass by itself."""
        offers = await self._ask(dict.fromkeys(self._me.entries, _ASK_FOR_OFFER))
        if isinstance(offers, Cluster | WaitReason):
            return offers
        self._heard = tuple(sorted({offer.address for offer in offers.values()}))
        if self._cluster is not None or not self._me.may_bootstrap:
            return _waiting_for(dict.fromkeys(offers, "it is no member of a cluster"))
        own_offer = next((offer for offer in offers.values() if offer.members == self._me.members), None)
        if own_offer is None:
            problem = "it is no member of a cluster yet, and --join does not name this machine, which so founds none"
            return _waiting_for(dict.fromkeys(offers, problem))
        if reason := self._disagreements(offers):
            return reason
        if own_offer.address != self._heard[0]:
            return f"waiting for {self._heard[0]} to found the cluster: all machines agree"
        return await self._propose({offer.address: entry for entry, offer in offers.items()})

    async def _propose(self, entry_by_address: Mapping[str, HostPort]) -> Cluster | WaitReason:
        """Get a ticket from each machine, and then have all accept the first epoch."""
        offers = await self._ask(dict.fromkeys(entry_by_address.values(), _ASK_FOR_TICKET))
        if isinstance(offers, Cluster | WaitReason):
            return offers
        are_same_machines = [offer.address for offer in offers.values()] == list(entry_by_address)
        if not are_same_machines or self._disagreements(offers):
            return ""  # something has changed since the first offers
        accepted = next((offer.accepted for offer in offers.values() if offer.accepted), None)
        if accepted is not None:
            epoch = Epoch.decode(accepted)
        else:
            epoch = self._me.first_epoch([member for offer in offers.values() for member in offer.members])
        proposals = {
            entry: messages.Founding(tag=0, ticket=offer.ticket, epoch=epoch.encode())
            for entry, offer in offers.items()
        }
        acceptances = await self._ask(proposals)
        if isinstance(acceptances, Cluster | WaitReason):
            return acceptances
        return Cluster(epoch, seeds=())

    async def _ask(
        self, requests: Mapping[HostPort, messages.Founding]
    ) -> dict[HostPort, Offer] | Cluster | WaitReason:
        """Send each entry its message. Return the cluster if any entry knows it, or else the offers if all made one."""
        calls = [self._env.spawn(self._ask_one(*request), "founding") for request in requests.items()]
        answers = dict(zip(requests, await asyncio.gather(*calls), strict=True))
        if clusters := [answer for answer in answers.values() if isinstance(answer, Cluster)]:
            clusters.sort(key=lambda cluster: cluster.epoch.order, reverse=True)
            return Cluster(clusters[0].epoch, tuple(seed for cluster in clusters for seed in cluster.seeds))
        return _offers_of_all(answers)

    async def _ask_one(self, entry: HostPort, message: messages.Founding) -> Offer | Cluster | WaitReason:
        try:
            return _parse_reply(await self._peers.call_address(*entry, message, CALL_TIMEOUT_S), entry)
        except Unavailable as error:
            # That machine's first disk may be dead, so look for a member at its next ports.
            host, first_port = entry
            ports = range(first_port + 1, min(first_port + self._me.port_count_at(entry), 1 << 16))
            calls = [self._env.spawn(cluster_at(self._peers, (host, port)), "founding") for port in ports]
            return next(filter(None, await asyncio.gather(*calls)), None) or _describe_error(error, entry)
        except AtollError as error:
            return _describe_error(error, entry)

    def _disagreements(self, offers: Mapping[HostPort, Offer]) -> WaitReason:
        """Return what keeps these machines from creating a cluster together (FOUND-4, FOUND-6), or ""."""
        problems: dict[HostPort, str] = {}
        by_address: dict[str, Offer] = {}
        accepted = next((offer.accepted for offer in offers.values() if offer.accepted), None)
        for entry, offer in offers.items():
            if by_address.setdefault(offer.address, offer).members != offer.members:
                problems[entry] = (
                    f"another machine advertises {offer.address}, too; give each its own --advertise"
                )
            elif offer.accepted not in (None, accepted):
                problems[entry] = (
                    "it has agreed to found another cluster; if none exists, empty its directories"
                )
            elif problem := self._terms_mismatch(offer) or self._list_mismatch(offer):
                problems[entry] = problem
        if problems:
            return _waiting_for(problems)
        if accepted:  # its erasure code is settled
            return ""
        code_problem = self._me.code_problem(sum(len(offer.members) for offer in by_address.values()))
        return f"waiting: {code_problem}" if code_problem else ""

    def _terms_mismatch(self, offer: Offer) -> str:
        theirs = dict(offer.terms)
        differences = [
            f"{name} is {theirs[name]} there and {value} here"
            for name, value in self._me.terms.items()
            if theirs.get(name, value) != value
        ]
        return f"{', '.join(differences)}; start all machines with the same options" if differences else ""

    def _list_mismatch(self, offer: Offer) -> str:
        if offer.heard == self._heard or offer.members == self._me.members:
            return ""
        own_list = self._listed
        if offer.listed == own_list and not offer.heard:
            return "it has not reached all machines yet; its log says which"
        if offer.listed == own_list:
            return f"it finds {_shorten(offer.heard)} under the names of the list, this machine {_shorten(self._heard)}"
        return f"--join is {_shorten(offer.listed)} there and {_shorten(own_list)} here; these must be the same machines"


async def cluster_at(peers: Caller, entry: HostPort) -> Cluster | None:
    """Return the cluster of the member at this address, or None if no member answers there."""
    try:
        answer = _parse_reply(await peers.call_address(*entry, _ASK_FOR_OFFER, CALL_TIMEOUT_S), entry)
    except AtollError:
        return None
    return answer if isinstance(answer, Cluster) else None


def _offers_of_all(
    answers: Mapping[HostPort, Offer | Cluster | WaitReason],
) -> dict[HostPort, Offer] | WaitReason:
    """Return the offers only if every entry has made one (FOUND-3)."""
    if problems := {entry: answer for entry, answer in answers.items() if isinstance(answer, str)}:
        return _waiting_for(problems)
    return {entry: answer for entry, answer in answers.items() if isinstance(answer, Offer)}


def _parse_reply(reply: Sequence[Any], entry: HostPort) -> Offer | Cluster | WaitReason:
    """A reply is a status followed by its fields. Their number is checked here, because decoding does not check it."""
    has_fields = len(reply) > 1
    match messages.Founding.reply_in(reply) if has_fields else None:
        case FoundingOk(epoch=bytes() as epoch):
            try:
                return Cluster(Epoch.decode(epoch), (entry,))
            except ValueError as error:
                raise ProtocolError(f"its ring cannot be read: {error}") from None
        case FoundingOk(epoch=None, offer=[*fields]):
            return _decode_offer((FOUNDING, *fields))
        case Failed() as failed if len(failed) == 3 and isinstance(failed.text, str):  # status, code and text
            return failed.text
    raise ProtocolError("its answer is malformed")


def _describe_error(error: AtollError, entry: HostPort) -> WaitReason:
    if isinstance(error, Refused) and error.code == "WrongKey":
        return "it has another cluster key; give all machines the same --cluster-key-file"
    if isinstance(error, NotListening):
        return "nothing listens there yet"
    if isinstance(error, ProtocolError):
        return f"{error} {port_advice(*entry)}"
    unresolved = f"cannot resolve the peer address {address_text(*entry)}"
    return str(error).replace(unresolved, "its name does not resolve yet")


def _waiting_for(problems: Mapping[HostPort, str]) -> WaitReason:
    parts = [f"{address_text(*entry)}: {problem}" for entry, problem in sorted(problems.items())]
    return f"waiting for {_shorten(parts, '; and for ')}"


def _shorten(texts: Sequence[str], separator: str = ",") -> str:
    rest = [f"{len(texts) - MAX_SHOWN} more"] if len(texts) > MAX_SHOWN else []
    return separator.join([*texts[:MAX_SHOWN], *rest])
