"""One page for all peers of a machine, because a scrape of the shared port reaches any one of them."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from prometheus_client import CollectorRegistry, Metric

from peer.base.machine import Board
from peer.replication import messages
from peer.replication.env import Reply, answer_later
from peer.replication.messages import Family, Items
from peer.replication.quorum import Poll
from peer.replication.replica import Replica

LABEL: Final = "peer_name"
DEADLINE_S: Final = 2.0
"""A sibling first polls the other peers, which takes a second if one is silent."""

Told = Sequence[Family]
"""The families of one peer."""


class Siblings:
    """Asks the peers of this machine for their metrics, and answers them. `own` gives those of this peer."""

    def __init__(
        self, replica: Replica, board: Board, own: Callable[[], Awaitable[CollectorRegistry]]
    ) -> None:
        self._replica = replica
        self._board = board
        self._own = own
        replica.serve(messages.Metrics, self._on_metrics, votes=False)

    async def page(self) -> Merged:
        """The metrics of the peers that answer within DEADLINE_S."""
        replica = self._replica
        members = list(dict.fromkeys((replica.me, *self._board.members())))
        poll = Poll(replica.env, replica.send, messages.Metrics(0), members, DEADLINE_S)
        await poll.run()
        names = labels_of(
            {member.id: member.name for member in replica.epoch.everybody if member.id in members}
        )
        return Merged({names.get(member, member): reply.items for member, reply in poll.oks})

    def _on_metrics(self, _: messages.Metrics, reply: Reply[Items[Family]]) -> None:
        async def answer(reply: Reply[Items[Family]]) -> None:
            reply(Items(told(await self._own())))

        answer_later(self._replica.env, answer, reply, "metrics")


def told(registry: Any) -> Told:
    """The families of a registry, as they are sent."""
    return [
        (one.name, one.documentation, one.type, [(s.name, s.labels, s.value) for s in one.samples])
        for one in registry.collect()
    ]


def labels_of(names: Mapping[str, str]) -> dict[str, str]:
    """Member id -> its name, or its id if the name is not unique: Prometheus refuses a series that comes twice."""
    uses = Counter(names.values())
    return {member: name if name and uses[name] == 1 else member for member, name in names.items()}


class Merged:
    """A collector of the families of several peers. The keys of `peers` become the values of LABEL."""

    def __init__(self, peers: Mapping[str, Told]) -> None:
        self._families: dict[str, Metric] = {}
        for peer in sorted(peers):
            for name, text, kind, samples in peers[peer]:
                family = self._families.setdefault(name, Metric(name, text, kind))
                for sample, labels, value in samples:
                    family.add_sample(sample, {**labels, LABEL: peer}, value)

    def collect(self) -> Iterable[Metric]:
        """Each family once."""
        return self._families.values()
