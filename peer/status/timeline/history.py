"""The last hour of clients' requests to the whole cluster: rates, errors and latencies, a sample every 10 s, in memory.

HIST-1  A sample is the sum of what the answering peers counted in one slot: 10 s of the wall clock, numbered since 1970.
HIST-2  The KEEPERS living members with the lowest ids take samples, each for itself. So the samples survive the death of any
        of them, and what a dead peer had counted is not lost. A keeper that was restarted begins with no samples.
HIST-3  If several keepers have a sample of the same slot, the one with the most peers is used. They are never added up.

All peers give clients the same samples: first those of the whole hour, then each new one as an event.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple, NoReturn

from peer.base.durations import REQUEST_S, quantile_s
from peer.base.times import iso_time
from peer.errors import AtollError
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.messages import Items
from peer.replication.quorum import Poll
from peer.replication.record import Array
from peer.replication.replica import Replica
from peer.reports import records
from peer.reports.report import Report
from peer.status.cluster import ClusterView
from peer.status.members import in_order
from peer.status.timeline.rates import errors_in, requests_in

EVERY_S: Final = 10
KEPT: Final = 360
KEEPERS: Final = 5
AFTER_S: Final = 0.1
"""A keeper takes its sample this long after the end of a slot, because a timer may fire early by the wall clock."""
SETTLED_S: Final = 2
"""Clients get a sample this long after the end of its slot. By then every keeper has it, even if a peer was silent."""
ASK_S: Final = 2.0

KINDS: Final = ("GET", "PUT")
CLASSES: Final = len(REQUEST_S) + 1


class Sample(NamedTuple):
    """One slot; peers send it in this form, too (message HISTORY). Rates are per second, over all peers. Latencies are in
    milliseconds, None if there was no such request or no peer reported durations."""

    slot: int
    peers: int
    requests: float
    errors: float
    gets: float
    puts: float
    get_p50_ms: float | None
    get_p99_ms: float | None
    put_p50_ms: float | None
    put_p99_ms: float | None


class Counted(NamedTuple):
    """The counters of a peer at the time of its answer."""

    uptime_s: float
    totals: tuple[int, ...]
    """Requests, errors, gets, puts."""
    took: tuple[int, ...]
    """Number of gets in each class of durations (`REQUEST_S`), then of puts; empty if the peer's version is older."""


class Hour:
    """The samples that this peer keeps."""

    def __init__(self) -> None:
        self.samples: deque[Sample] = deque(maxlen=KEPT)
        self._before: dict[str, Counted] = {}

    def add(self, slot: int, infos: Mapping[str, Report]) -> None:
        """Append the sample for `slot`: the rates and latencies of all peers since the previous call. `infos` has what
        each peer reported just now.

        A peer without earlier counters, because it was missing in the previous call or has restarted, is left out of
        this sample. The exception is a peer that started at most two slots ago: it counts from its start. If all peers
        are left out, no sample is added.
        """
        before, self._before = self._before, {member: counters_of(info) for member, info in infos.items()}
        rates, took, peers = [0.0] * 4, [0] * (2 * CLASSES), 0
        for member, now in self._before.items():
            then = before.get(member)
            if then is None or now.uptime_s < then.uptime_s:
                if now.uptime_s > 2 * EVERY_S:
                    continue
                then = Counted(0.0, (0,) * len(now.totals), (0,) * len(now.took))
            passed_s = max(now.uptime_s - then.uptime_s, 0.001)
            peers += 1
            rates = [
                rate + (a - b) / passed_s for rate, a, b in zip(rates, now.totals, then.totals, strict=True)
            ]
            if len(now.took) == len(then.took) == len(took):
                took = [so_far + a - b for so_far, a, b in zip(took, now.took, then.took, strict=True)]
        if peers:
            requests, errors, gets, puts = (round(rate, 2) for rate in rates)
            parts = [
                _ms(quantile_s(REQUEST_S, some, part))
                for some in (took[:CLASSES], took[CLASSES:])
                for part in (0.5, 0.99)
            ]
            self.samples.append(Sample(slot, peers, requests, errors, gets, puts, *parts))

    def pause(self) -> None:
        """Forget the peers' last counters, so that the next sample does not span a time in which this peer was no
        keeper. The samples that this peer has stay."""
        self._before.clear()


class History:
    """Takes this peer's samples, and collects those of all keepers for clients. `watch` runs for as long as the peer
    does."""

    def __init__(self, replica: Replica, cluster: ClusterView) -> None:
        """Also sets the replica's handler for the message HISTORY. No samples are taken before `watch` runs."""
        self._replica = replica
        self._send = replica.preference.patient(replica.send)
        self._cluster = cluster
        self._hour = Hour()
        self._told = 0
        replica.serve(messages.History, self._on_history, votes=False)

    # --- keeping

    async def watch(self) -> NoReturn:
        """Run `check` AFTER_S after the end of each slot, until cancelled. After an AtollError the peers' last counters
        are forgotten (`Hour.pause`)."""
        while True:
            past_s = self._replica.env.wall_us() / 1e6 % EVERY_S
            await asyncio.sleep(EVERY_S - past_s + AFTER_S)
            try:
                await self.check()
            except AtollError:
                self._hour.pause()  # no ring yet, or no longer

    async def check(self) -> None:
        """Take a sample of the slot that has just ended, if this peer is a keeper: one of the KEEPERS living members
        with the lowest ids (HIST-2). Otherwise forget the peers' last counters (`Hour.pause`)."""
        slot = self._slot(0) - 1
        if self._replica.me not in self._keepers():
            self._hour.pause()
            return
        self._hour.add(slot, await self._cluster.poll_counters())

    def _keepers(self) -> list[str]:
        """The members that take samples: the KEEPERS living ones with the lowest ids (HIST-2)."""
        return self._cluster.living()[:KEEPERS]

    def _slot(self, ago_s: int) -> int:
        """The slot that was under way this many seconds ago."""
        return (self._replica.env.wall_us() // 1_000_000 - ago_s) // EVERY_S

    # --- telling

    async def listed(self) -> records.History:
        """The answer of /v1/cluster/history: the samples of the last hour, oldest first. `failed` names the living
        peers that did not report their state, and those whose version is too old to report durations. A peer that fails
        only to send its samples is not named."""
        infos = await self._cluster.poll_reports()
        living = in_order(self._cluster.snapshot().living)
        last = self._slot(SETTLED_S) - 1
        samples = await self._asked(
            [one for one, info in infos.items() if _times(info)], max(0, last - KEPT), last
        )
        why = {
            one.id: "its version does not measure requests" if one.id in infos else "it did not answer"
            for one in living
            if not _times(infos.get(one.id, {}))
        }
        return {
            "time": self._cluster.time(),
            "every_s": EVERY_S,
            "samples": [shown(one) for one in samples],
            "failed": [{"node": one.name, "message": why[one.id]} for one in living if one.id in why],
        }

    async def news(self, infos: Mapping[str, Report]) -> records.HistorySample | None:
        """Fetch the sample of the newest settled slot (SETTLED_S) from the keepers, and return it in the form of the
        API. None if no keeper supplies it, or if an earlier call has asked for this slot. `infos` has what each peer
        reported just now."""
        last = self._slot(SETTLED_S) - 1
        if last == self._told:
            return None
        self._told = last
        keepers = [one for one in self._keepers() if _times(infos.get(one, {}))]
        samples = await self._asked(keepers, last - 1, last)
        return shown(samples[-1]) if samples else None

    def forget(self) -> None:
        """Make the next `news` return the newest sample again, for new clients."""
        self._told = 0

    async def _asked(self, members: Collection[str], after: int, last: int) -> list[Sample]:
        """Ask these members for their samples with `after` < slot <= `last`. Return one for each slot (HIST-3), oldest
        first. Members that do not answer are skipped."""
        poll = Poll(self._replica.env, self._send, messages.History(0, after), sorted(members), ASK_S)
        if members:
            await poll.run()
        found: dict[int, Sample] = {}
        for _, reply in poll.oks:
            for one in samples_in(reply.items):
                if after < one.slot <= last and (one.slot not in found or one.peers > found[one.slot].peers):
                    found[one.slot] = one
        return [found[slot] for slot in sorted(found)]

    def _on_history(self, message: messages.History, reply: Reply[Items[Array]]) -> None:
        reply(Items([tuple(one) for one in self._hour.samples if one.slot > message.after]))


def counters_of(info: Report) -> Counted:
    """The counters in what a peer reports about itself."""
    requests = info["requests"]
    kinds = requests_in(requests)
    totals = (sum(kinds.values()), errors_in(requests), *(kinds.get(kind, 0) for kind in KINDS))
    took = info.get("durations") or {}
    return Counted(
        info["process"]["uptime_s"], totals, tuple(n for kind in KINDS for n in took.get(kind, ()))
    )


def samples_in(told: object) -> Iterable[Sample]:
    """The samples in a reply to HISTORY. Malformed ones are left out, because one peer's mistake must not hide the
    samples of the others. Fields that a later version has added are dropped."""
    size = len(Sample._fields)
    for one in told if isinstance(told, list) else ():
        if isinstance(one, list | tuple) and len(one) >= size:
            known = Sample(*one[:size])
            if all(isinstance(number, int | float) for number in known[:6]) and all(
                number is None or isinstance(number, int | float) for number in known[6:]
            ):
                yield known


def shown(one: Sample) -> records.HistorySample:
    """A sample in the form of the API. `time` is the end of its slot."""
    return {
        "time": iso_time((one.slot + 1) * EVERY_S * 1_000_000),
        "peers": one.peers,
        "requests": one.requests,
        "errors": one.errors,
        "get": {"per_second": one.gets, "p50_ms": one.get_p50_ms, "p99_ms": one.get_p99_ms},
        "put": {"per_second": one.puts, "p50_ms": one.put_p50_ms, "p99_ms": one.put_p99_ms},
    }


def _times(info: Report) -> bool:
    """Whether a peer's version reports durations of requests, and keeps samples."""
    return "durations" in info


def _ms(seconds: float | None) -> float | None:
    """Seconds as milliseconds, rounded to two decimals; None stays None."""
    return None if seconds is None else round(seconds * 1000, 2)
