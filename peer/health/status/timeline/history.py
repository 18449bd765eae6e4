"""Keeps the cluster's request rates, errors and latencies of the last hour, in memory, with a sample every 10 s.

HIST-1  A sample is the sum of what the answering peers counted in one *slot*: 10 s of the wall clock, numbered since
    1970.
HIST-2  The KEEPERS living members with the lowest ids, the *keepers*, each take their own samples. So the samples
    survive the death of any keeper, and what a dead peer had counted is not lost. A restarted keeper begins with no
    samples.
HIST-3  If several keepers have a sample of the same slot, the one that covers the most peers is used. They are never
    added up.

Every peer gives clients the same samples: first those of the whole hour, then each new one as an event.
"""

import asyncio
from collections import deque
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple, NoReturn

from atoll.errors import AtollError
from peer.base.durations import REQUEST_S, quantile_s
from peer.base.reports import records
from peer.base.reports.report import Report
from peer.base.times import iso_time
from peer.health.status.cluster import ClusterView
from peer.health.status.members import in_order
from peer.health.status.timeline.rates import errors_in, requests_in
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.messages import Items
from peer.replication.quorum import Poll
from peer.replication.record import Array
from peer.replication.replica import Replica

EVERY_S: Final = 10
KEPT: Final = 360
"""The number of samples in an hour."""
KEEPERS: Final = 5
AFTER_S: Final = 0.1
"""A keeper takes its sample this long after the end of a slot, because a timer may fire early by the wall clock."""
SETTLED_S: Final = 2
"""Clients get a sample this long after the end of its slot. By then every keeper has it, even if a peer timed out."""
ASK_S: Final = 2.0
"""How long to wait for a keeper's reply."""

KINDS: Final = ("GET", "PUT")
CLASSES: Final = len(REQUEST_S) + 1
"""The number of buckets in a histogram of request durations."""


class Sample(NamedTuple):
    """The figures of one slot. Peers also send it in this form, in the message HISTORY.

    `peers` is the number of peers that it covers. Rates are per second, over all of them. A latency is None if there
    was no such request.
    """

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
    """The numbers of requests, errors, gets and puts."""
    took: tuple[int, ...]
    """The histogram of the durations of gets, followed by that of puts."""


class Hour:
    """The samples that this peer keeps."""

    def __init__(self) -> None:
        self.samples: deque[Sample] = deque(maxlen=KEPT)
        self._last_counters: dict[str, Counted] = {}

    def add(self, slot: int, infos: Mapping[str, Report]) -> None:
        """Append the sample for `slot`, from the growth of the counters since the previous call.

        `infos` has each peer's current report. A peer without earlier counters, because it was missing or has
        restarted, is left out, unless it started at most two slots ago and so can be counted from its start. If all
        peers are left out, no sample is added.
        """
        before = self._last_counters
        self._last_counters = {member: counters_of(info) for member, info in infos.items()}
        rates, durations, peers = [0.0] * 4, [0] * (2 * CLASSES), 0
        for member, now in self._last_counters.items():
            earlier = before.get(member)
            if earlier is None or now.uptime_s < earlier.uptime_s:
                if now.uptime_s > 2 * EVERY_S:
                    continue
                earlier = Counted(0.0, (0,) * len(now.totals), (0,) * len(now.took))
            elapsed_s = max(now.uptime_s - earlier.uptime_s, 0.001)
            peers += 1
            rates = [
                rate + (new - old) / elapsed_s
                for rate, new, old in zip(rates, now.totals, earlier.totals, strict=True)
            ]
            if len(now.took) == len(earlier.took) == len(durations):
                durations = [
                    so_far + new - old
                    for so_far, new, old in zip(durations, now.took, earlier.took, strict=True)
                ]
        if peers:
            requests, errors, gets, puts = (round(rate, 2) for rate in rates)
            latencies_ms = [
                _ms(quantile_s(REQUEST_S, histogram, quantile))
                for histogram in (durations[:CLASSES], durations[CLASSES:])
                for quantile in (0.5, 0.99)
            ]
            self.samples.append(Sample(slot, peers, requests, errors, gets, puts, *latencies_ms))

    def pause(self) -> None:
        """Forget the last counters, so that the next sample does not span a time when this peer was no keeper."""
        self._last_counters.clear()


class History:
    """Takes this peer's samples while `watch` runs, and collects those of all keepers for clients."""

    def __init__(self, replica: Replica, cluster: ClusterView) -> None:
        self._replica = replica
        self._send = replica.preference.patient(replica.send)
        self._cluster = cluster
        self._hour = Hour()
        self._last_sent_slot = 0
        replica.serve(messages.History, self._on_history, votes=False)

    # --- taking samples

    async def watch(self) -> NoReturn:
        """Run `check` just after the end of each slot, until cancelled."""
        while True:
            past_s = self._replica.env.wall_us() / 1e6 % EVERY_S
            await asyncio.sleep(EVERY_S - past_s + AFTER_S)
            try:
                await self.check()
            except AtollError:
                self._hour.pause()  # this peer has no ring yet, or no longer has one

    async def check(self) -> None:
        """Take a sample of the slot that has just ended, if this peer is a keeper (HIST-2)."""
        slot = self._slot_at(0) - 1
        if self._replica.me not in self._keepers():
            self._hour.pause()
            return
        self._hour.add(slot, await self._cluster.poll_counters())

    def _keepers(self) -> list[str]:
        return self._cluster.living()[:KEEPERS]

    def _slot_at(self, ago_s: int) -> int:
        """The slot that was under way this many seconds ago."""
        return (self._replica.env.wall_us() // 1_000_000 - ago_s) // EVERY_S

    # --- answering clients

    async def listed(self) -> records.History:
        """The answer of /v1/cluster/history: the samples of the last hour, oldest first.

        `failed` names the living peers that did not report. A peer that only fails to send its samples is not named.
        """
        infos = await self._cluster.poll_reports()
        living = in_order(self._cluster.snapshot().living)
        last = self._slot_at(SETTLED_S) - 1
        samples = await self._fetch_samples(list(infos), max(0, last - KEPT), last)
        return {
            "time": self._cluster.time(),
            "every_s": EVERY_S,
            "samples": [shown(sample) for sample in samples],
            "failed": [
                {"node": member.name, "message": "it did not answer"}
                for member in living
                if member.id not in infos
            ],
        }

    async def news(self, infos: Mapping[str, Report]) -> records.HistorySample | None:
        """Fetch the newest sample that all keepers should have by now, in the form of the API.

        Returns None if no keeper supplies it, or if an earlier call has asked for this slot. `infos` has each peer's
        current report.
        """
        last = self._slot_at(SETTLED_S) - 1
        if last == self._last_sent_slot:
            return None
        self._last_sent_slot = last
        keepers = [keeper for keeper in self._keepers() if keeper in infos]
        samples = await self._fetch_samples(keepers, last - 1, last)
        return shown(samples[-1]) if samples else None

    def forget(self) -> None:
        """Make the next `news` return the newest sample again, for new clients."""
        self._last_sent_slot = 0

    async def _fetch_samples(self, members: Collection[str], after: int, last: int) -> list[Sample]:
        """Ask these members for their samples with `after` < slot <= `last`, and return one for each slot (HIST-3)."""
        poll = Poll(self._replica.env, self._send, messages.History(0, after), sorted(members), ASK_S)
        if members:
            await poll.run()
        best: dict[int, Sample] = {}
        for _, reply in poll.oks:
            for sample in samples_in(reply.items):
                if after < sample.slot <= last and (
                    sample.slot not in best or sample.peers > best[sample.slot].peers
                ):
                    best[sample.slot] = sample
        return [best[slot] for slot in sorted(best)]

    def _on_history(self, message: messages.History, reply: Reply[Items[Array]]) -> None:
        reply(Items([tuple(sample) for sample in self._hour.samples if sample.slot > message.after]))


def counters_of(info: Report) -> Counted:
    requests = info["requests"]
    kinds = requests_in(requests)
    totals = (sum(kinds.values()), errors_in(requests), *(kinds.get(kind, 0) for kind in KINDS))
    durations = info.get("durations") or {}
    return Counted(
        info["process"]["uptime_s"],
        totals,
        tuple(count for kind in KINDS for count in durations.get(kind, ())),
    )


def samples_in(told: object) -> Iterable[Sample]:
    """Parse the reply to a message HISTORY.

    Malformed samples are skipped, because one peer's mistake must not hide the samples of the others. Fields that a
    later version has added are dropped.
    """
    size = len(Sample._fields)
    for fields in told if isinstance(told, list) else ():
        if isinstance(fields, list | tuple) and len(fields) >= size:
            sample = Sample(*fields[:size])
            # The first six fields are required, but a latency may be None.
            if all(isinstance(number, int | float) for number in sample[:6]) and all(
                number is None or isinstance(number, int | float) for number in sample[6:]
            ):
                yield sample


def shown(one: Sample) -> records.HistorySample:
    """Convert a sample to the form of the API. `time` is the end of its slot."""
    return {
        "time": iso_time((one.slot + 1) * EVERY_S * 1_000_000),
        "peers": one.peers,
        "requests": one.requests,
        "errors": one.errors,
        "get": {"per_second": one.gets, "p50_ms": one.get_p50_ms, "p99_ms": one.get_p99_ms},
        "put": {"per_second": one.puts, "p50_ms": one.put_p50_ms, "p99_ms": one.put_p99_ms},
    }


def _ms(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds * 1000, 2)
