"""A returning peer keeps its database if that may have writes that the cluster lacks."""

import asyncio
from dataclasses import replace

import msgpack
import pytest

from atoll.errors import Invalid, ProtocolError, Refused, StartupError, Unavailable
from peer.replication import meta
from peer.replication.agreement.identity import Amnesia
from peer.replication.healing.departure import Evicted, Overruled
from peer.replication.messages import FAILED, OK
from peer.runtime import cluster_file, divergence, rejoin
from peer.runtime.recovery import watermark
from peer.runtime.recovery.override import write_ring
from peer.runtime.settings import PEER_FILE, PeerConfig
from peer.storage.datadir import DataDir
from tests.support.replication.world import member, ring_of

ME, OTHER, THIRD = (member(number).id for number in (1, 2, 3))
RING = ring_of(member(1), member(2), member(3))
CONTINUED = [OK, [{ME: [[1, 11, 50], [2, 22, 60]], THIRD: [[1, 66, 5]]}]]
FORKED = [OK, [{ME: [[1, 11, 40], [2, 22, 60]]}]]


class Seed:
    """Gives these answers, one after the other."""

    def __init__(self, answers):
        self.answers = list(answers)

    async def call_address(self, host, port, question, _):
        if question.diverged:
            raise Unavailable("a refusal needs no answer")
        if isinstance(answer := self.answers.pop(0), Exception):
            raise answer
        return answer

    async def close(self):
        pass


@pytest.fixture
def directory(tmp_path):
    """It voted in its first start, up to commit 50. Its second start was not confirmed, and believed a copy of THIRD."""
    directory = DataDir.open(tmp_path / "data")
    directory.write_json(PEER_FILE, {"id": ME})
    values = {
        b"boot": [[1, 11], [2, 99]],
        b"boot-ends": [[1, 50]],
        b"lineages": {OTHER: [1, [[1, 33, 70]]], THIRD: [2, [[1, 55, 5]]]},
    }
    writes = [meta.write(key, msgpack.packb(value)) for key, value in values.items()]
    writes.append(meta.write(rejoin.MEMBER_KEY, ME.encode()))
    directory.rows_path.parent.mkdir(exist_ok=True)
    directory.segments_path.mkdir(exist_ok=True)
    asyncio.run(write_ring(directory.rows_path, RING, writes))
    watermark.write(directory.segments_path, watermark.Watermark(ME, (1, 11), 50))
    yield directory
    directory.close()


@pytest.fixture
def come_back(directory, monkeypatch):
    async def join(*_):
        return RING

    def come_back(*answers, why=None, keep=False, seeds=(("seed", 1),)):
        seed = Seed(answers)
        monkeypatch.setattr(rejoin, "outsider", lambda *_, **__: seed)
        config = PeerConfig(data=directory.path, join=seeds)
        asyncio.run(rejoin.come_back(config, directory, [bytes(32)], why or Amnesia("old"), keep=keep))
        assert not seed.answers

    monkeypatch.setattr(rejoin, "join", join)
    monkeypatch.setattr(divergence, "RETRY_S", 0)
    return come_back


@pytest.mark.parametrize(
    "answer",
    [
        CONTINUED,
        [OK, [{}]],
        Refused("no", code="WrongKey"),
        ProtocolError("too large", code="ReplyNotSent"),
    ],
)
def test_an_ordinary_old_copy_asks_to_join(directory, come_back, answer):
    come_back(answer)
    assert directory.lost_path.exists()


@pytest.mark.parametrize("why", [Amnesia("old"), Evicted("away")])
@pytest.mark.parametrize("answer", [FORKED, [OK, [{OTHER: [[1, 33, 69], [2, 44, 80]]}]]])
def test_a_diverged_database_is_kept(directory, come_back, why, answer):
    with pytest.raises(StartupError, match="atoll recover export"):
        come_back(answer, why=why)
    assert directory.rows_path.exists() and not directory.lost_path.exists()


def test_silence_is_no_permission(come_back, caplog):
    errors = OSError("down"), Unavailable("slow"), Refused("later", code="Busy"), ProtocolError("not Atoll")
    with pytest.raises(StartupError, match="does not join again"):
        come_back(*errors, FORKED)
    assert caplog.text.count("waits to be admitted") == 1


def test_the_refusal_lasts_until_the_database_is_deleted(directory, come_back):
    with pytest.raises(StartupError):
        come_back(FORKED)
    (directory.segments_path / watermark.FILE).unlink()
    with pytest.raises(StartupError) as refused:
        come_back(why=Overruled("override"), keep=True)
    assert f"`rm {directory.rows_path}*`" in str(refused.value)
    for file in directory.rows_path.parent.glob(f"{directory.rows_path.name}*"):
        file.unlink()
    assert not list(directory.rows_path.parent.iterdir())
    come_back(why=rejoin.Forgot("missing"))


def test_a_database_that_is_kept_anyway_needs_no_answer(directory, come_back):
    come_back(why=Overruled("override"), keep=True)
    assert directory.lost_path.exists()


@pytest.mark.parametrize("generation", [0, 1])
def test_an_override_during_the_wait_keeps_the_database(directory, come_back, monkeypatch, generation):
    async def join(*_):
        return replace(RING, generation=generation)

    cluster_file.note_cluster(directory, ME, RING)
    monkeypatch.setattr(rejoin, "join", join)
    monkeypatch.setattr(rejoin, "seeds_of", lambda _: [("seed", 1)])
    come_back(Unavailable("no majority"), [OK, [{}]])
    assert (
        rejoin.pending(directory).keeps_database(generation) == bool(generation)
        and directory.lost_path.exists()
    )


def test_a_seed_that_cannot_tell_is_no_permission_while_a_majority_is_missing(come_back):
    answers = ProtocolError("too large", code="ReplyNotSent"), [FAILED, "ServiceUnavailable", ""]
    with pytest.raises(StartupError, match="does not join again"):
        come_back(*answers, answers[0], FORKED, seeds=(("one", 1), ("other", 1)))


def test_a_database_that_is_older_than_its_disk_has_not_diverged(directory, come_back):
    watermark.write(directory.segments_path, watermark.Watermark(ME, (2, 22), 900))
    come_back(why=Evicted("away"))
    assert directory.lost_path.exists()


def test_its_own_address_is_no_seed_to_wait_for(directory, come_back):
    config = PeerConfig(data=directory.path)
    with pytest.raises(Invalid, match="only this peer itself"):
        come_back(seeds=((config.host, config.peer_port),))
