"""A starting peer asks others about the ring, and silent ones delay it only for a bounded time. On virtual time."""

import asyncio
import random
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import ProtocolError, Refused, StartupError, Unavailable
from peer.base import logs
from peer.replication.fragments.memory import parity_buffer_bytes
from peer.replication.messages import FAILED, FOUNDING, JOIN, OK
from peer.runtime import join
from peer.runtime.join import JOIN_FOR_S, SEED_CALL_S, LeftOut, check_membership
from peer.runtime.peer import Peer
from peer.runtime.settings import MAX_CHUNK_BYTES, PeerConfig
from peer.storage.datadir import DataDir
from ring.epoch import Epoch
from ring.members import LEAVING
from tests.support.replication.world import SimPeers, grown, member, ring_of, simulate

RING = ring_of(*(member(number) for number in range(1, 25)))
ME = member(1).id
PLACES = [(one.host, one.peer_port) for one in RING.members if one.id != ME]


class Others:
    """Peers by port: each answers, raises an error, or is silent until the deadline."""

    def __init__(self, answers: dict[int, Any]) -> None:
        self.answers = answers
        self.asked: list[int] = []
        self.under_way = 0

    async def call_address(self, host: str, port: int, message: Any, deadline_s: float) -> Any:
        """Return or raise what `answers` has for this port. Without an answer the call fails at its deadline."""
        if message[:1] != (FOUNDING,):
            self.asked.append(port)
        self.under_way += 1
        try:
            answer = self.answers.get(port)
            await asyncio.sleep(deadline_s if answer is None else 0.01)
        finally:
            self.under_way -= 1
        if answer is None:
            raise Unavailable("no answer in time")
        if isinstance(answer, Exception):
            raise answer
        return answer


def port(number: int) -> int:
    return member(number).peer_port


def told(epoch: Epoch) -> tuple[Any, ...]:
    return (OK, epoch.encode())


async def took(work: Any) -> tuple[float, Exception | None]:
    """Run `work`. Return the virtual seconds that it took, and its error or None."""
    loop = asyncio.get_running_loop()
    begun_s, error = loop.time(), None
    try:
        await work
    except (LeftOut, StartupError, Unavailable) as raised:
        error = raised
    return loop.time() - begun_s, error


def test_silent_members_delay_a_start_by_one_timeout_in_total() -> None:
    """Goal: all other members are asked at once, so that 20 silent ones of 23 delay a start by one timeout. No call is left
    running."""

    async def scenario(world: SimPeers) -> None:
        few: Any = Others({port(number): told(RING) for number in (5, 15, 24)})
        elapsed_s, error = await took(check_membership(RING, ME, few, PLACES))
        assert error is None and elapsed_s <= SEED_CALL_S + 0.1
        assert sorted(few.asked) == [port(number) for number in range(2, 25)] and few.under_way == 0

    simulate(scenario, 0, founded=False)


@pytest.mark.parametrize(
    ("host", "given", "advice"),
    [
        ("nas", 7401, "API port: try --join nas:7402"),
        ("::1", 9000, "S3 port: try --join [::1]:9002"),
        ("nas", 443, "by default 7402"),
    ],
)
def test_a_seed_at_a_port_for_clients_gets_its_likely_peer_port(host: str, given: int, advice: str) -> None:
    async def scenario(world: SimPeers) -> None:
        seed = Others({given: ProtocolError("it speaks another protocol")})
        assert str(await join.ask(seed, host, given, (), SEED_CALL_S)).endswith(advice)

    simulate(scenario, 0, founded=False)


@pytest.mark.parametrize("failure", [None, Unavailable("the connection was refused")], ids=["frozen", "dead"])
def test_a_peer_whose_seed_fails_after_admitting_it_learns_the_epoch_from_a_voter(
    tmp_path: Path, failure: Exception | None
) -> None:
    before = ring_of(member(1), member(2), member(3))
    after = grown(before, member(4))

    class Admitting(Others):
        async def call_address(self, host: str, port: int, message: Any, deadline_s: float) -> Any:
            if message[0] == JOIN:
                await asyncio.sleep(0.1)
                self.answers = {member(1).peer_port: failure, member(3).peer_port: told(after)}
            return await super().call_address(host, port, message, deadline_s)

    async def scenario(world: SimPeers) -> None:
        others: Any = Admitting({port(1): told(before)})
        config = PeerConfig(data=tmp_path, join=((member(1).host, port(1)),))
        assert (await asyncio.wait_for(join.join(config, member(4), others), 2)).order == after.order

    simulate(scenario, 0, founded=False)


def test_one_answer_with_a_newer_or_foreign_ring_fails_the_membership_check() -> None:
    """Goal: if one of many members knows a newer ring without this peer, the check raises LeftOut. If all that answer refuse
    it because of another ring, it raises StartupError."""

    async def scenario(world: SimPeers) -> None:
        without = replace(ring_of(*RING.members[1:]), number=7)
        knows: Any = Others({port(24): told(without)})
        elapsed_s, error = await took(check_membership(RING, ME, knows, PLACES))
        assert isinstance(error, LeftOut) and error.epoch == without and elapsed_s <= SEED_CALL_S + 0.1
        refuses: Any = Others({port(9): Refused("another ring", code="WrongRing")})
        _, error = await took(check_membership(RING, ME, refuses, PLACES))
        assert isinstance(error, StartupError) and "another ring" in str(error)

    simulate(scenario, 0, founded=False)


def test_the_removal_of_a_leaving_peer_counts_as_requested_except_after_an_override() -> None:
    """Goal: if a peer that was asked to leave was removed while it was away, LeftOut has `asked` set, so that the peer
    does not rejoin by itself. After an override `asked` is not set."""

    async def scenario(world: SimPeers) -> None:
        me = RING.member(ME)
        assert me is not None
        asked = replace(RING, members=(replace(me, state=LEAVING), *RING.members[1:]))
        without = replace(ring_of(*RING.members[1:]), number=7)
        for generation in (0, 1):
            told_of: Any = Others({port(24): told(replace(without, generation=generation))})
            _, error = await took(check_membership(asked, ME, told_of, PLACES))
            assert isinstance(error, LeftOut) and error.asked == (generation == 0)

    simulate(scenario, 0, founded=False)


def test_silent_seeds_do_not_extend_a_join_beyond_its_deadline(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: many silent seeds do not extend a join beyond JOIN_FOR_S. The order of the seeds changes between rounds, so that
    one that answers is not always asked last."""

    async def scenario(world: SimPeers) -> None:
        seeds = tuple(("127.0.0.1", port(number)) for number in range(2, 12))
        config = PeerConfig(data=tmp_path, join=seeds)
        silent: Any = Others({})
        elapsed_s, error = await took(join.join(config, member(1), silent))
        assert isinstance(error, Unavailable) and elapsed_s <= JOIN_FOR_S + 1
        monkeypatch.setattr(join.CHANCE, "shuffle", lambda some: some.reverse())
        full: Any = Others({at: Unavailable("busy") for _, at in seeds})
        await took(join.join(config, member(1), full))
        assert full.asked[:20] == [*(at for _, at in seeds), *(at for _, at in reversed(seeds))]
        last: Any = Others({seeds[-1][1]: told(grown(RING, member(30)))})
        monkeypatch.setattr(join, "JOIN_CALL_S", 1.0)
        assert (await join.join(config, member(30), last)).member(member(30).id) is not None

    simulate(scenario, 0, founded=False)


def test_a_refusal_writes_an_ipv6_seed_in_brackets(tmp_path: Path) -> None:
    """Goal: messages write an IPv6 address in brackets, so that its port can be told from it."""

    async def scenario(world: SimPeers) -> None:
        config = PeerConfig(data=tmp_path, join=(("fd00::7", 7402),))
        refuses: Any = Others({7402: Refused("another ring", code="WrongRing")})
        _, error = await took(join.join(config, member(1), refuses))
        assert str(error) == "[fd00::7]:7402 refused this peer: another ring"

    simulate(scenario, 0, founded=False)


@pytest.mark.parametrize(("found", "size"), [(False, MAX_CHUNK_BYTES), (True, 1 << 16)])
def test_only_a_founder_sizes_its_buffers_by_the_configured_chunk_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, found: bool, size: int
) -> None:
    """Goal: only a founder sizes its buffers by --chunk-size. Those of a joining peer hold the chunks of any cluster."""
    for name in ("name", "id"):  # a peer sets them for the whole process
        monkeypatch.setattr(logs.PEER, name, "")

    async def scenario() -> None:
        config = PeerConfig(
            data=tmp_path, found=found, join=() if found else (PLACES[0],), chunk_bytes=1 << 16
        )
        with closing(DataDir.open(tmp_path)) as directory:
            directory.write_cluster_keys([bytes(32)])
            peer = Peer(config, directory, asyncio.get_running_loop())
            await peer.stop()
        sizes = {
            pool.name: pool.chunk_bytes
            for pool in (*peer._parts.status.sources.pools, peer._parts.connections.bulk.seals)
        }
        assert sizes.pop("parity") == sizes.pop("encoding") == parity_buffer_bytes(size)
        assert set(sizes.values()) == {size}

    asyncio.run(scenario())


def test_a_peer_that_gets_a_ring_counts_its_usage_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a new epoch ends the rest of the worker that counts, because quotas lack the sums until it has run."""
    for name in ("name", "id"):
        monkeypatch.setattr(logs.PEER, name, "")

    async def scenario() -> None:
        with closing(DataDir.open(tmp_path)) as directory:
            directory.write_cluster_keys([bytes(32)])
            peer = Peer(PeerConfig(data=tmp_path, found=True), directory, asyncio.get_running_loop())
            try:
                me = replace(member(1), id=peer._parts.core.replica.me)
                await peer._parts.core.replica.epochs.install(ring_of(me, member(2), member(3)))
                await asyncio.wait_for(peer._parts.layer.accounts.counting.rest(3600), 30)
            finally:
                await peer.stop()

    asyncio.run(scenario())


def test_a_busy_seed_ends_neither_a_join_nor_a_restart(tmp_path: Path) -> None:
    """Goal: a seed that takes no more connections is passed over, and asked again. It is not taken for a peer of another
    cluster."""

    async def scenario(world: SimPeers) -> None:
        config = PeerConfig(data=tmp_path, join=tuple(PLACES[:2]))
        busy = {PLACES[0][1]: Refused("no more connections now", code="Busy")}
        second: Any = Others(busy | {PLACES[1][1]: told(grown(RING, member(30)))})
        assert (await join.join(config, member(30), second)).member(member(30).id) is not None
        alone: Any = Others(busy)
        _, error = await took(join.join(config, member(30), alone, chance=random.Random(0)))
        assert isinstance(error, Unavailable) and "no more connections now" in str(error)
        assert alone.asked.count(PLACES[0][1]) > 1
        await join.check_seeds(config, RING.cluster_id, alone)

    simulate(scenario, 0, founded=False)


def test_a_peer_waits_for_its_turn_as_long_as_a_change_is_under_way(tmp_path: Path) -> None:
    """Goal: a move of data may take days. Once the seed falls silent, the deadline holds again."""

    async def scenario(world: SimPeers) -> None:
        seed: Any = Others({PLACES[0][1]: (FAILED, "ChangeUnderWay", "wait")})
        asyncio.get_running_loop().call_later(4 * JOIN_FOR_S, seed.answers.clear)
        elapsed_s, error = await took(
            join.join(PeerConfig(data=tmp_path, join=(PLACES[0],)), member(30), seed)
        )
        assert isinstance(error, Unavailable) and 4 * JOIN_FOR_S < elapsed_s <= 5 * JOIN_FOR_S + 1

    simulate(scenario, 0, founded=False)


def test_a_peer_whose_key_is_rejected_is_told_where_the_new_one_goes(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: with --join, without it, and when it comes back under a new id."""

    async def scenario(world: SimPeers) -> None:
        config = PeerConfig(data=tmp_path, join=(PLACES[0],), cluster_key_file=tmp_path / "given")
        seed: Any = Others({PLACES[0][1]: Refused("rejected", code="WrongKey")})
        with pytest.raises(StartupError, match=f"at the top of {tmp_path}/given"):
            await join.check_seeds(config, RING.cluster_id, seed)
        with pytest.raises(StartupError, match=f"at the top of {tmp_path}/given"):
            await join.join(config, member(30), seed, former=ME)
        await check_membership(RING, ME, seed, PLACES[:1])
        assert "at the top of" in caplog.text

    simulate(scenario, 0, founded=False)
