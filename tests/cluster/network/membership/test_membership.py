"""Members on real sockets: they join, fail, leave and rotate keys, and spread changes to each other."""

import asyncio
import os
import socket
import threading
import time
from dataclasses import replace

import pytest
import uvloop

from atoll.errors import StartupError
from gossip.codec import encode, pack, unpack
from gossip.keyring import Keyring
from gossip.messages import Ack, Ping
from gossip.record import Record, encode_record
from peer.network.membership.service import Membership
from tests.support.network.membership_world import (
    CLUSTER,
    DEADLINE_S,
    FAST,
    KEY,
    Gossipers,
    address_of,
    run,
    state,
    three,
)
from tests.support.waiting import until


def test_three_members_meet_through_one_seed() -> None:
    """Goal: members that join through one seed all learn of each other, with every field of their records."""

    async def story(town: Gossipers) -> None:
        everyone = await three(town)
        await until(lambda: all(state(m, n) == "alive" for m in everyone for n in (1, 2, 3)))
        view = everyone[0].get(f"{3:016x}")
        assert view is not None
        assert (view.name, view.s3_port, view.api_port, view.version) == ("peer-3", 7400, 7401, "0.1.0")
        assert (view.boot, view.format_level, view.epoch, view.flags) == (1, 1, (0, 0), frozenset())
        assert everyone[0].is_alive(f"{3:016x}") and everyone[0].is_alive(f"{1:016x}")
        assert not everyone[0].is_alive(f"{9:016x}") and everyone[0].get(f"{9:016x}") is None
        await until(lambda: everyone[1].stats()["probes"] >= 3)
        assert "strangers" not in everyone[1].stats()

    run(story)


def test_a_crashed_member_is_suspected_then_dead_and_comes_back_at_once() -> None:
    """Goal: a crashed member becomes suspect, then dead. When it restarts with a higher boot it is alive at once, although
    its incarnation starts again at 0."""

    async def story(town: Gossipers) -> None:
        first, second, third = await three(town)
        port = address_of(third)[1]
        # An incarnation that the restarted member will not remember.
        for number in range(3):
            third.update(epoch=(0, number + 1))
        await until(lambda: first.get(f"{3:016x}").epoch == (0, 3))  # type: ignore[union-attr]
        await town.crash(third)
        await until(lambda: state(first, 3) == "dead" and state(second, 3) == "dead")
        assert not first.is_alive(f"{3:016x}")
        states = [s for member, s in town.changes[f"{1:016x}"] if member == f"{3:016x}"]
        assert states[-2:] == ["suspect", "dead"]

        again = await town.add(3, boot=2, port=port)
        assert await again.join([address_of(first)]) == 1
        await until(lambda: state(first, 3) == "alive" and state(second, 3) == "alive")
        view = first.get(f"{3:016x}")
        assert view is not None and (view.boot, view.incarnation) == (2, 0)

    run(story)


def test_a_member_that_leaves_is_seen_as_left_and_never_as_dead() -> None:
    """Goal: a member that leaves in order is "left" at all others, and never "dead"."""

    async def story(town: Gossipers) -> None:
        first, second, third = await three(town)
        await third.stop(leave=True)
        await until(lambda: state(first, 3) == "left" and state(second, 3) == "left")
        for observer in (first, second):
            heard = town.changes[observer.members()[0].id]
            assert (f"{3:016x}", "dead") not in heard
            assert not observer.is_alive(f"{3:016x}")

    run(story)


def test_a_new_epoch_and_new_flags_of_a_member_reach_all_others() -> None:
    """Goal: a member's new epoch and flags spread to all others."""

    async def story(town: Gossipers) -> None:
        first, second, third = await three(town)
        first.update(epoch=(1, 7), flags=frozenset({"draining"}))

        def known(observer: Membership) -> bool:
            view = observer.get(f"{1:016x}")
            return view is not None and view.epoch == (1, 7) and view.flags == {"draining"}

        await until(lambda: known(second) and known(third))

    run(story)


def test_members_accept_each_other_during_a_key_rotation_and_refuse_a_removed_key() -> None:
    """Goal: members that seal with different keys of the same keyring accept each other's packets. After a key is
    removed, packets sealed with it are counted as strangers."""

    async def story(town: Gossipers) -> None:
        old, new = KEY, bytes(32)
        first = await town.add(1, keys=[old, new])
        second = await town.add(2, keys=[new, old])
        await second.join([address_of(first)])
        await until(lambda: state(first, 2) == "alive" and state(second, 1) == "alive")
        done = [m.stats()["probes"] for m in (first, second)]
        await until(
            lambda: all(m.stats()["probes"] > n + 2 for m, n in zip((first, second), done, strict=True))
        )
        assert "strangers" not in first.stats() and "strangers" not in second.stats()
        second._datagrams.keyring.replace([new])
        await until(lambda: second.stats().get("strangers", 0) > 0)
        first._datagrams.keyring.replace([new])
        heard = second.stats()["packets_in"]
        await until(lambda: second.stats()["packets_in"] > heard + 8)  # what was under way has arrived
        before, heard = second.stats()["strangers"], second.stats()["packets_in"]
        await until(lambda: second.stats()["packets_in"] > heard + 8)
        assert second.stats()["strangers"] == before

    run(story)


def test_the_error_for_a_udp_port_in_use_names_the_port_and_its_option() -> None:
    """Goal: if the UDP port is taken, the error names it and the option `--peer-port`."""

    async def story(town: Gossipers) -> None:
        member = await town.add(1)
        port = address_of(member)[1]
        with pytest.raises(StartupError, match=rf"UDP port {port} .*--peer-port"):
            await town.add(2, port=port)

    run(story)


class Responder(threading.Thread):
    """A member in its own thread, which answers pings also while the event loop is blocked."""

    def __init__(self, record: Record, bound: socket.socket) -> None:
        super().__init__(daemon=True)
        self.record = record
        self.bound = bound
        self.keyring = Keyring([KEY], CLUSTER, os.urandom)
        self.answered = threading.Event()

    def run(self) -> None:
        while True:
            data, source = self.bound.recvfrom(2048)
            if not data:
                return
            for message in unpack(self.keyring.open(data)).messages:
                if type(message) is Ping:
                    ack = encode(Ack(message.sequence, self.record.id))
                    self.bound.sendto(self.keyring.seal(pack(self.record.id, [ack])), source)
                    self.answered.set()


@pytest.mark.alone
def test_an_ack_that_arrives_while_the_event_loop_is_blocked_causes_no_suspicion() -> None:
    """Goal: an answer that arrived while the event loop was blocked still counts after its deadline, whichever callback runs
    first."""

    async def story(town: Gossipers) -> None:
        bound = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        bound.bind(("127.0.0.1", 0))
        port = bound.getsockname()[1]
        record = Record("e" * 16, "thread", "127.0.0.1", port, 0, 0, 1, 0, "0", 1)
        responder = Responder(record, bound)
        responder.start()
        member = await town.add(1, config=replace(FAST, probe_interval_s=1.5, probe_timeout_s=0.75))
        member._swim.learn(time.monotonic(), [encode_record(record)])
        try:
            for _ in range(2):
                probes = member.stats()["probes"]
                responder.answered.clear()
                await until(lambda probes=probes: member.stats()["probes"] > probes)  # type: ignore[misc]
                # Stuck: the ping is answered, then its deadlines pass, all within one turn of the loop.
                assert responder.answered.wait(DEADLINE_S)
                threading.Event().wait(3.1)
            await until(lambda: member.stats()["probes"] > probes + 1)
            assert member.stats()["probes_failed"] == 0
            assert town.changes[f"{1:016x}"] == []
        finally:
            bound.sendto(b"", ("127.0.0.1", port))
            responder.join(DEADLINE_S)
            bound.close()

    run(story)


def test_members_join_and_probe_each_other_on_uvloop() -> None:
    """Goal: membership works on uvloop, the peer's event loop, as on asyncio's own."""

    async def main() -> None:
        town = Gossipers()
        try:
            everyone = await three(town)
            await until(lambda: all(m.stats()["probes"] > 3 for m in everyone))
            await until(lambda: all(m.stats()["packets_in"] > 5 for m in everyone))
            assert all("strangers" not in m.stats() for m in everyone)
        finally:
            for membership in town.members.values():
                await membership.stop(leave=True)

    uvloop.run(main())


def test_the_older_of_two_processes_with_one_id_is_told_once_that_it_is_superseded() -> None:
    """Goal: if a second process starts under the same id with a higher boot, the older process is told once that it is
    superseded, and the later one is not."""

    async def story(town: Gossipers) -> None:
        ended: list[str] = []
        third = await town.add(3)
        older = await town.add(1, boot=1, on_superseded=lambda: ended.append("older"))
        await older.join([address_of(third)])
        later = await town.add(1, boot=2, on_superseded=lambda: ended.append("later"))
        await later.join([address_of(third)])
        await until(lambda: older.superseded)
        await asyncio.sleep(5 * FAST.probe_interval_s)
        assert ended == ["older"] and not later.superseded

    run(story)


def test_each_change_of_state_is_logged_once_with_the_name_of_the_member(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Goal: each change of a member's state is logged in one line, with the member's name."""

    async def story(town: Gossipers) -> None:
        first, second = await town.add(1), await town.add(2)
        await first.join([address_of(second)])
        await until(lambda: first.is_alive(second_id))
        await town.crash(second)
        await until(lambda: not first.is_alive(second_id))

    second_id = f"{2:016x}"
    with caplog.at_level("INFO"):
        run(story)
    lines = [record.getMessage() for record in caplog.records]
    assert [line.rsplit(" ", 1)[1] for line in lines if line.startswith("peer peer-2 (127.0.0.1:")] == [
        "alive",
        "suspect",
        "dead",
    ]


def test_a_timer_that_fires_early_runs_once_for_its_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: uvloop rounds delays to milliseconds, so its timers often fire early. They are not set again and again."""
    deadlines: list[float] = []
    on_timer = Membership._on_timer

    def counted(self: Membership) -> None:
        deadlines.append(self._timer_at)
        on_timer(self)

    async def main() -> None:
        town = Gossipers()
        alone = await town.add(1, config=replace(FAST, probe_interval_s=0.0104, probe_timeout_s=0.005))
        await until(lambda: len(set(deadlines)) >= 40)
        await town.crash(alone)

    monkeypatch.setattr(Membership, "_on_timer", counted)
    uvloop.run(main())
    assert len(deadlines) == len(set(deadlines))
