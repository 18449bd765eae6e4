"""How machines with empty disks find their cluster, or agree to found it. It has no clock, socket or disk of its own.

Each machine asks every entry of its list, also its own, again and again. One that knows an epoch answers with it, and the
search is over. The others answer with an **offer**: their disks as members, and what they have accepted. If all offers
agree, the machine with the lowest address takes a **ticket** from each, and has all accept the first epoch.

FOUND-3  A first epoch is decided only when every machine of the list has accepted it.
FOUND-4  All of them have the same list, by the machines that answer at its entries, and the same founding options.
FOUND-5  An acceptance is durable before it is answered.
FOUND-6  A machine accepts one epoch, and no other. The lowest machine proposes the epoch that any machine has accepted,
    even with members that are lost since: it may have been decided.
FOUND-7  A machine accepts only with the ticket that it gave last. So a late proposal of a process that has died cannot
    split the machines between two epochs.
FOUND-8  A machine that knows an epoch, or shows signs of having been a member, makes no offer and accepts nothing.

So a second cluster needs a moment at which no machine of the list held anything of the first: that between the last
ticket and the first acceptance.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import astuple, dataclass
from functools import partial
from typing import Annotated, Any, NamedTuple

from peer.base.addresses import address_text
from peer.base.backoff import Backoff
from peer.errors import AtollError, ProtocolError, Refused, Unavailable
from peer.replication import fields as f
from peer.replication import messages
from peer.replication.env import Env, Reply, answer_later
from peer.replication.messages import FOUNDING, Failed, FoundingOk
from peer.rpc.sockets import NotListening
from peer.runtime.join import Caller
from ring.epoch import Epoch
from ring.members import Member

ASK_S = 5.0
AGAIN = Backoff(0.2, 2.0, factor=1.2, jitter=(0.5, 1.5))
SHOWN_MOST = 8

HostPort = tuple[str, int]
_QUESTION = messages.Founding(0, 0, None)


class Offer(NamedTuple):
    """What a machine without a cluster says of itself. `listed`: its list as text; `heard`: the addresses of the
    machines that answer there, none before all have; `terms`: [option, value]; `accepted`: an epoch, or nothing"""

    members: Annotated[tuple[Member, ...], f.many(f.member, 1)]
    listed: Annotated[tuple[str, ...], f.many(f.text)]
    heard: Annotated[tuple[str, ...], f.many(f.text)]
    terms: Annotated[tuple[tuple[str, str], ...], f.many(f.row(f.text, f.text))]
    accepted: Annotated[bytes | None, f.epoch_or_none]
    ticket: f.Count

    @property
    def address(self) -> str:
        """What the machine is known by, however a list spells it, and also after it has lost its disks."""
        return address_text(self.members[0].host, self.members[0].peer_port)


_offer = f.Decoder("an offer", Offer, grows=True)


class Cluster(NamedTuple):
    """A cluster that exists, and the addresses that have said so. `epoch` is None if they run version 0.8.0 or older."""

    epoch: Epoch | None
    seeds: tuple[HostPort, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """A machine whose disks are to enter a cluster."""

    members: tuple[Member, ...]
    entries: tuple[HostPort, ...]
    port_count_at: Callable[[HostPort], int]
    """How many ports, from that of an entry on, may be those of its machine's peers."""
    terms: Mapping[str, str]
    """The options in which all founders must agree, by the names under which people know them."""
    may_bootstrap: bool
    accepted: Epoch | None
    store_accepted: Callable[[Epoch], Awaitable[None]]
    """Stores an accepted epoch durably, for `accepted` after a restart."""
    first_epoch: Callable[[Sequence[Member]], Epoch]
    code_problem: Callable[[int], str] = lambda disks: ""
    """Why no first epoch can be made for so many disks; "" if it can."""


class Bootstrap:
    """One machine's part in the search. `say` gets what it waits for, when that has changed."""

    def __init__(self, env: Env, peers: Caller, me: Candidate, say: Callable[[str], None]) -> None:
        self._env = env
        self._peers = peers
        self._me = me
        self._say = say
        self._members = [astuple(member) for member in me.members]
        self._listed = tuple(sorted(address_text(*entry) for entry in me.entries))
        self._accepted = me.accepted
        self._heard: tuple[str, ...] = ()
        self._ticket = 0
        self._known: Cluster | None = None
        self._said = ""

    # --- answers

    def on_message(self, message: messages.Founding, reply: Reply[FoundingOk]) -> None:
        """Answer a question, a request for a ticket, or a proposal."""
        if self._known is not None and self._known.epoch is not None:
            return reply(FoundingOk(self._known.epoch.encode()))
        if self._known is not None or not self._me.may_bootstrap:
            return reply(
                Failed("WasMember", "it is no member now, but may have been one, so no cluster is founded")
            )
        if message.epoch is not None:
            return self._on_proposal(message.ticket, Epoch.decode(message.epoch), reply)
        if message.ticket:
            self._ticket = 1 + self._env.rng.getrandbits(62)
        return reply(FoundingOk(None, self._offer()))

    def _offer(self) -> tuple[Any, ...]:
        accepted = self._accepted.encode() if self._accepted is not None else None
        return self._members, self._listed, self._heard, [*self._me.terms.items()], accepted, self._ticket

    def _on_proposal(self, ticket: int, epoch: Epoch, reply: Reply[FoundingOk]) -> None:
        if not self._is_last_ticket(ticket):
            return reply(Failed("Conflict", "it has been asked or started again meanwhile"))
        if self._accepted not in (None, epoch):
            return reply(Failed("Conflict", "it has agreed to found another cluster"))
        self._accepted = epoch
        return answer_later(self._env, partial(self._keep, epoch), reply, "acceptance")

    def _is_last_ticket(self, ticket: int) -> bool:
        return ticket != 0 and ticket == self._ticket

    async def _keep(self, epoch: Epoch, reply: Reply[FoundingOk]) -> None:
        await self._me.store_accepted(epoch)
        reply(FoundingOk(None, self._offer()))

    # --- the search

    async def find_cluster(self) -> Cluster:
        """Wait, without a limit, until an entry knows the cluster, or this machine has founded it. A later call asks
        anew, and founds nothing."""
        pause_s = 0.0
        while True:
            found = await self._attempt()
            if isinstance(found, Cluster):
                self._known = found
                return found
            pause_s = AGAIN.first_s if self._tell(found) else AGAIN.after(pause_s)
            await self._env.sleep(AGAIN.spread(pause_s, self._env.rng.random))

    def wait_for(self, problems: Mapping[HostPort, str]) -> None:
        """Say why these addresses are waited for, unless that was said last."""
        self._tell(_waiting(problems) if problems else "")

    def _tell(self, text: str) -> bool:
        if news := text not in ("", self._said):
            self._said = text
            self._say(text)
        return news

    async def _attempt(self) -> Cluster | str:
        """The cluster, or what this machine waits for; "" if that passes by itself."""
        offers = await self._ask(dict.fromkeys(self._me.entries, _QUESTION))
        if not isinstance(offers, dict):
            return offers
        self._heard = tuple(sorted({offer.address for offer in offers.values()}))
        if self._known is not None or not self._me.may_bootstrap:
            return _waiting(dict.fromkeys(offers, "it is no member of a cluster"))
        own = next((offer for offer in offers.values() if offer.members == self._me.members), None)
        if own is None:
            why = "it is no member of a cluster yet, and --join does not name this machine, which so founds none"
            return _waiting(dict.fromkeys(offers, why))
        if problems := self._disagreements(offers):
            return problems
        if own.address != self._heard[0]:
            return f"waiting for {self._heard[0]} to found the cluster: all machines agree"
        return await self._propose({offer.address: entry for entry, offer in offers.items()})

    async def _propose(self, machines: Mapping[str, HostPort]) -> Cluster | str:
        offers = await self._ask(dict.fromkeys(machines.values(), messages.Founding(0, 1, None)))
        if not isinstance(offers, dict):
            return offers
        if [offer.address for offer in offers.values()] != list(machines) or self._disagreements(offers):
            return ""
        accepted = next((offer.accepted for offer in offers.values() if offer.accepted), None)
        if accepted is not None:
            epoch = Epoch.decode(accepted)
        else:
            epoch = self._me.first_epoch([member for offer in offers.values() for member in offer.members])
        proposals = {
            entry: messages.Founding(0, offer.ticket, epoch.encode()) for entry, offer in offers.items()
        }
        if not isinstance(end := await self._ask(proposals), dict):
            return end
        return Cluster(epoch, ())

    async def _ask(
        self, asked: Mapping[HostPort, messages.Founding]
    ) -> dict[HostPort, Offer] | Cluster | str:
        """Send each entry its message. Return the cluster if any knows it; else the offers if all made one (FOUND-3);
        else what to wait for."""
        calls = [self._env.spawn(self._ask_one(*one), "founding") for one in asked.items()]
        answers = dict(zip(asked, await asyncio.gather(*calls), strict=True))
        if clusters := [one for one in answers.values() if isinstance(one, Cluster)]:
            clusters = [one for one in clusters if one.epoch is not None] or clusters
            clusters.sort(key=lambda one: one.epoch.order if one.epoch else (0, 0), reverse=True)
            return Cluster(clusters[0].epoch, tuple(seed for one in clusters for seed in one.seeds))
        return _offers_of_all(answers)

    async def _ask_one(self, entry: HostPort, message: messages.Founding) -> Offer | Cluster | str:
        """If the entry is silent, its first disk may be dead: then a member at one of the next ports counts, too."""
        try:
            return _answer_in(await self._peers.call_address(*entry, message, ASK_S), entry)
        except Unavailable as error:
            host, first = entry
            ports = range(first + 1, min(first + self._me.port_count_at(entry), 1 << 16))
            calls = [self._env.spawn(cluster_at(self._peers, (host, port)), "founding") for port in ports]
            return next(filter(None, await asyncio.gather(*calls)), None) or _why(error, entry)
        except AtollError as error:
            return _why(error, entry)

    def _disagreements(self, offers: Mapping[HostPort, Offer]) -> str:
        """What keeps these machines from founding together (FOUND-4, FOUND-6); "" if nothing does."""
        problems: dict[HostPort, str] = {}
        machines: dict[str, Offer] = {}
        accepted = next((offer.accepted for offer in offers.values() if offer.accepted), None)
        for entry, offer in offers.items():
            if machines.setdefault(offer.address, offer).members != offer.members:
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
            return _waiting(problems)
        code_problem = (
            "" if accepted else self._me.code_problem(sum(len(offer.members) for offer in machines.values()))
        )
        return code_problem and f"waiting: {code_problem}"

    def _terms_mismatch(self, offer: Offer) -> str:
        theirs = dict(offer.terms)
        differing = [
            f"{name} is {theirs[name]} there and {value} here"
            for name, value in self._me.terms.items()
            if theirs.get(name, value) != value
        ]
        return f"{', '.join(differing)}; start all machines with the same options" if differing else ""

    def _list_mismatch(self, offer: Offer) -> str:
        if offer.heard == self._heard or offer.members == self._me.members:
            return ""
        own = self._listed
        if offer.listed == own and not offer.heard:
            return "it has not reached all machines yet; its log says which"
        if offer.listed == own:
            return f"it finds {_some(offer.heard)} under the names of the list, this machine {_some(self._heard)}"
        return f"--join is {_some(offer.listed)} there and {_some(own)} here; these must be the same machines"


async def cluster_at(peers: Caller, entry: HostPort) -> Cluster | None:
    """The cluster of the member at this address, if one answers."""
    try:
        answer = _answer_in(await peers.call_address(*entry, _QUESTION, ASK_S), entry)
    except AtollError:
        return None
    return answer if isinstance(answer, Cluster) else None


def _offers_of_all(answers: Mapping[HostPort, Offer | Cluster | str]) -> dict[HostPort, Offer] | str:
    """The offers if every entry has made one (FOUND-3); else what to wait for."""
    if problems := {entry: one for entry, one in answers.items() if isinstance(one, str)}:
        return _waiting(problems)
    return {entry: one for entry, one in answers.items() if isinstance(one, Offer)}


def _answer_in(reply: Sequence[Any], entry: HostPort) -> Offer | Cluster | str:
    """What a reply to FOUNDING says; text if it is a refusal. Raises ProtocolError."""
    match messages.Founding.reply_in(reply) if len(reply) > 1 else None:
        case FoundingOk(epoch=bytes() as epoch):
            try:
                return Cluster(Epoch.decode(epoch), (entry,))
            except ValueError as error:
                raise ProtocolError(f"its ring cannot be read: {error}") from None
        case FoundingOk(epoch=None, offer=[*fields]):
            return _offer((FOUNDING, *fields))
        case Failed(code="AccessDenied"):
            # Version 0.8.0 lets a stranger only ask to join.
            return Cluster(None, (entry,))
        case Failed() as failed if len(failed) == 3 and isinstance(failed.text, str):
            return failed.text
    raise ProtocolError("its answer is malformed")


def _why(error: AtollError, entry: HostPort) -> str:
    if isinstance(error, Refused) and error.code == "WrongKey":
        return "it has another cluster key; give all machines the same --cluster-key-file"
    if isinstance(error, NotListening):
        return "nothing listens there yet"
    unresolved = f"cannot resolve the peer address {address_text(*entry)}"
    return str(error).replace(unresolved, "its name does not resolve yet")


def _waiting(problems: Mapping[HostPort, str]) -> str:
    shown = [f"{address_text(*entry)}: {why}" for entry, why in sorted(problems.items())]
    return f"waiting for {_some(shown, '; and for ')}"


def _some(texts: Sequence[str], between: str = ",") -> str:
    more = [f"{len(texts) - SHOWN_MOST} more"] if len(texts) > SHOWN_MOST else []
    return between.join([*texts[:SHOWN_MOST], *more])
