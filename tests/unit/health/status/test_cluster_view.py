"""The verdict that a peer derives from all peers' reports: it never claims more health than there is."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from atoll.errors import NotFound, Unavailable
from peer.gateway.api.operators.cluster import overview
from peer.gateway.metrics.cluster import families
from peer.health.status.cluster import ClusterView
from peer.health.status.endpoints import Endpoints
from peer.health.status.poller import offset_s
from peer.health.status.workers import WorkersView, with_names
from peer.network.membership.links import Links
from peer.replication.messages import FAILED, INFO, OK, STALE
from peer.replication.quorum import Owners
from peer.replication.selection import Preference
from ring.levels import READS
from tests.support.status.machines import Machines

PORTS = {"peer_port": 3, "s3_port": 1, "api_port": 2}
NAMES = ("one", "two", "three")
OWNERS = Owners(NAMES)


class Peers:
    """Three peers as peer "one" sees them. `infos` has the report of each."""

    def __init__(self) -> None:
        members = tuple(
            SimpleNamespace(id=name, name=name, host="h", weight=1, zone="z", state="active", **PORTS)
            for name in NAMES
        )
        table = SimpleNamespace(owners=lambda partition: NAMES, partitions_of=lambda member: 4, width=3)
        self.infos: dict[str, dict[str, Any]] = {name: {"full": "", "healing": {}} for name in NAMES}
        self.flags: dict[str, frozenset[str]] = dict.fromkeys(NAMES, frozenset())
        self.silent: set[str] = set()
        self.states: dict[str, str] = dict.fromkeys(NAMES, "alive")
        self.reads: dict[str, int] = dict.fromkeys(NAMES, READS)  # format levels
        self.now_s = 0.0
        epoch = SimpleNamespace(members=members, replicas=3, partition_power=2, table=table, order=(0, 3))
        epoch.generation, epoch.number, epoch.kind, epoch.everybody = 0, 3, "final", members
        epoch.format_level, epoch.cluster_id, epoch.chunk_bytes, epoch.previous = READS, "c", 1, None
        epoch.joining = frozenset()
        epoch.seats, epoch.code, epoch.unsettled, epoch.has_fragments = None, None, False, False
        epoch.holders = lambda partition: ()
        epoch.voters = lambda: tuple(NAMES)
        replica: Any = SimpleNamespace(
            me="one", epoch=epoch, owners_of=lambda partition: OWNERS,
            epochs=SimpleNamespace(current=epoch, fenced=False, earlier=SimpleNamespace(tables=[])),
            identity=SimpleNamespace(confirmed=True, boot=1), is_member=True, serve=lambda *_, **__: None,
            send=self._send, env=self, preference=Preference(self, "", bool, round_trip_s=lambda member: 0.0),
        )  # fmt: skip
        self.replica = replica
        self.links = Links(None, None, None, queue_s=lambda member: 0.0)  # type: ignore[arg-type]
        self.view = ClusterView(
            replica, lambda: self, lambda: self.infos["one"], "1",  # type: ignore[arg-type]
            counters=lambda: self.infos["one"], widened_deny_buckets=list,
        )  # fmt: skip

    def _send(self, member: str, message: Any, deadline_s: float, done: Any) -> None:
        assert message[0] == INFO
        done((OK, self.infos[member]) if member not in self.silent else Unavailable("no answer in time"))

    def now(self) -> float:
        self.now_s += 0.3
        return self.now_s

    def own_us(self) -> int:
        return self.wall_us()

    def wall_us(self) -> int:
        return 1_800_000_000_000_000

    def future(self) -> asyncio.Future[Any]:
        return asyncio.get_running_loop().create_future()

    def members(self) -> list[Any]:
        return [self.get(name) for name in NAMES]

    def get(self, member: str) -> Any:
        return SimpleNamespace(
            id=member, state=self.states[member], host="127.0.0.1", peer_port=3, s3_port=1, api_port=2, incarnation=1,
            boot=1, last_heard_s=0.0, version="1", epoch=(0, 3), flags=self.flags[member],
            format_level=self.reads[member],
        )  # fmt: skip

    def nodes(self) -> dict[str, dict[str, Any]]:
        """Refresh the view; return the nodes by name."""
        return {node["name"]: node for node in asyncio.run(self.view.nodes())}

    def told(self) -> dict[str, Any]:
        """Refresh the view; return the verdict."""

        async def look() -> dict[str, Any]:
            await self.view.refresh()
            return self.view.verdict()

        return asyncio.run(look())


def codes(told: dict[str, Any]) -> list[str]:
    return [reason["code"] for reason in told["reasons"]]


def test_three_sound_peers_are_healthy_and_tolerate_one_failure() -> None:
    """Goal: three sound peers are healthy and tolerate one failure."""
    told = Peers().told()
    assert (told["verdict"], codes(told), told["tolerates"]) == ("healthy", [], 1)


def test_no_report_from_before_a_check_of_links_is_reused_if_its_result_is_late() -> None:
    peers = Peers()
    peers.now = lambda: 0.0  # type: ignore[method-assign]
    peers.told()
    peers.infos["three"] = peers.infos["three"] | {"unreached": {"two": 0}}

    def send(member: str, message: Any, deadline_s: float, done: Any) -> None:
        is_late = member == "three" and getattr(message, "check_links", False)
        done(Unavailable("no answer in time") if is_late else (OK, peers.infos[member]))

    peers.replica.send = send
    asyncio.run(peers.view.polls.check_and_refresh())
    assert peers.view.polls.last_report("three")["unreached"] == {"two": 0}


def test_a_removed_peer_refuses_views_and_is_not_ready() -> None:
    """Goal: a peer that was just removed answers views with 503, so that clients ask another peer."""
    peers = Peers()
    peers.replica.is_member = False
    with pytest.raises(Unavailable, match="ask another one"):
        asyncio.run(peers.view.overview())
    assert peers.view.ready() == (False, ["not in the ring any more"])


@pytest.mark.parametrize("name", NAMES)
def test_recovering_survivors_do_not_count_towards_a_majority(name: str) -> None:
    """Goal: after `recover epoch` the verdict is unavailable while a survivor is missing, and says to start it. If only one
    of three peers still merges, the others have a majority."""
    peers = Peers()
    peers.infos[name]["healing"] = {"recovering": True, "behind": True}
    assert peers.told()["verdict"] == "degraded"
    for one in NAMES:
        peers.infos[one]["healing"] = {"recovering": True, "behind": True}
    peers.states["three"] = "dead"
    told = peers.told()
    assert told["verdict"] == "unavailable" and told["partitions"]["unavailable"] == 4
    assert codes(told).count("recovering") == 2 and "start those that are down" in str(told["reasons"])
    assert peers.view.ready() == (False, ["merging the data of the other surviving peers"])


@pytest.mark.parametrize("name", NAMES)
def test_a_full_disk_on_any_peer_degrades_the_verdict(name: str) -> None:
    """Goal: while a peer's disk is full the verdict is degraded, and names the peer, the cause and what to do."""
    peers = Peers()
    peers.infos[name]["full"] = "it takes no new chunks (9 MiB free is below the floor of 64 MiB)"
    told = peers.told()
    assert (told["verdict"], codes(told)) == ("degraded", ["disk_full"])
    message = told["reasons"][0]["message"]
    assert name in message and "below the floor of 64 MiB" in message and "free space there" in message
    full = ["the disk is below its free-space floor"]
    assert peers.view.ready() == ((False, full) if name == "one" else (True, []))
    assert peers.view.disk_full == (name == "one")


def test_a_full_disk_is_known_from_gossip() -> None:
    """Goal: a full disk is also known from gossip, before that peer's first report."""
    peers = Peers()
    del peers.infos["two"]["full"]
    peers.flags["two"] = frozenset({"full"})
    assert codes(peers.told()) == ["disk_full"]


@pytest.mark.parametrize("name", NAMES)
def test_a_peer_with_damaged_chunks_does_not_count_as_a_full_copy(name: str) -> None:
    """Goal: a peer with lost or quarantined chunks does not count as a full copy, and the verdict gives their number."""
    peers = Peers()
    peers.infos[name]["healing"]["damaged"] = 7
    told = peers.told()
    assert (told["verdict"], codes(told), told["tolerates"]) == ("degraded", ["chunks_damaged"], 0)
    assert told["partitions"]["full"] == 0 and told["partitions"]["unavailable"] == 0
    assert f"{name} has lost 7 chunks" in told["reasons"][0]["message"]


@pytest.mark.parametrize("name", NAMES)
def test_a_peer_with_damaged_rows_does_not_count_as_a_full_copy(name: str) -> None:
    """Goal: a peer with damaged rows does not count as a full copy."""
    peers = Peers()
    peers.infos[name]["healing"]["damaged_rows"] = 1
    told = peers.told()
    assert (told["verdict"], codes(told), told["tolerates"]) == ("degraded", ["rows_damaged"], 0)
    assert f"{name} has 1 damaged row of metadata" in told["reasons"][0]["message"]


@pytest.mark.parametrize("state, word", [("dead", "dead"), ("left", "stopped")])
def test_the_reason_for_a_dead_peer_says_when_it_will_be_removed(state: str, word: str) -> None:
    """Goal: the reason for a dead or stopped peer says for how long it has been so and when it is removed, if that is
    known."""
    peers = Peers()
    peers.states["three"] = state
    assert peers.told()["reasons"][0]["message"] == f"three is {word}"
    peers.infos["one"]["healing"]["outlook"] = {"three": "(4 min); it is removed after 15 min"}
    assert peers.told()["reasons"][0]["message"] == f"three is {word} (4 min); it is removed after 15 min"


@pytest.mark.parametrize("state", ["alive", "suspect"])
def test_a_silent_peer_does_not_count_as_a_full_copy_despite_a_good_last_report(state: str) -> None:
    """Goal: a peer that does not answer does not count as a full copy, although gossip does not consider it dead and its
    last report was good."""
    peers = Peers()
    assert peers.told()["verdict"] == "healthy"
    peers.states["two"], peers.silent = state, {"two"}
    told = peers.told()
    assert (told["verdict"], codes(told), told["tolerates"]) == ("degraded", ["silent"], 0)
    peers.silent = set()
    assert peers.told()["verdict"] == "healthy", "it was suspected in vain"


def test_a_peer_with_undelivered_hints_does_not_count_as_a_full_copy() -> None:
    """Goal: a peer does not count as a full copy while others keep hints for it."""
    peers = Peers()
    peers.infos["three"]["healing"]["hints"] = {"two": 5}
    told = peers.told()
    assert (told["verdict"], codes(told), told["tolerates"]) == ("degraded", ["changes_missed"], 0)
    assert told["partitions"]["full"] == 0 and told["partitions"]["unavailable"] == 0


def test_concurrent_requests_for_the_verdict_ask_each_peer_once() -> None:
    """Goal: two requests for the verdict at once share one round of questions, and both wait for its answers."""
    peers = Peers()
    assert peers.told()["verdict"] == "healthy"
    answers: list[Any] = []

    async def look() -> list[str]:
        peers.view._replica.send = lambda member, message, deadline_s, done: answers.append(done)  # type: ignore[method-assign]

        async def told() -> str:
            await peers.view.refresh()
            return str(peers.view.verdict()["verdict"])

        both = asyncio.gather(told(), told())
        for _ in range(5):  # until both requests wait
            await asyncio.sleep(0)
        for done in answers:
            done(Unavailable("no answer in time"))
        return list(await both)

    assert asyncio.run(look()) == ["degraded", "degraded"]
    assert len(answers) == 2, "each was asked once"


SICK: dict[str, dict[str, Any]] = {
    "behind": {"healing": {"behind": True}},
    "damaged": {"healing": {"damaged": 1}},
    "damaged rows": {"healing": {"damaged_rows": 1}},
    "recovering": {"healing": {"recovering": True}},
    "read-only": {"condition": {"read_only": "it says so"}},
}


def test_suspects_that_do_not_answer_make_no_majority() -> None:
    """Goal: if two of three peers are suspect and do not answer, the verdict is unavailable."""
    peers = Peers()
    peers.silent = {"two", "three"}
    assert peers.told()["verdict"] == "degraded", "they may be slow"
    peers.states["two"] = peers.states["three"] = "suspect"
    told = peers.told()
    assert told["verdict"] == "unavailable" and "no_quorum" in codes(told)


@pytest.mark.parametrize("what", [*SICK, "silent", "suspect and silent", "dead", "left", "owed", "nothing"])
def test_a_node_is_whole_exactly_when_it_counts_as_a_full_copy(what: str) -> None:
    """Goal: `whole` of a node is true exactly when the verdict counts the peer as a full copy."""
    peers = Peers()
    peers.infos["two"] |= SICK.get(what, {})
    if "silent" in what:
        peers.silent = {"two"}
    if what in ("dead", "left"):
        peers.states["two"] = what
    if what.startswith("suspect"):
        peers.states["two"] = "suspect"
    if what == "owed":
        peers.infos["three"]["healing"] = {"hints": {"two": 1}}
    whole = {name: node["whole"] for name, node in peers.nodes().items()}
    assert whole == {"one": True, "two": what == "nothing", "three": True}
    assert peers.told()["partitions"]["full"] == (4 if what == "nothing" else 0)


def test_a_warning_says_when_no_further_failure_is_tolerated() -> None:
    """Goal: a warning says when no further failure is tolerated. Once there is no majority, the verdict itself says so."""
    peers = Peers()
    assert peers.told()["warnings"] == []
    peers.states["two"] = "dead"
    told = peers.told()
    assert [one["code"] for one in told["warnings"]] == ["no_failures_tolerated"]
    assert (told["verdict"], told["tolerates"]) == ("degraded", 0)
    peers.states["three"] = "dead"
    told = peers.told()
    assert (told["verdict"], told["warnings"]) == ("unavailable", [])


def test_a_peer_that_cannot_read_the_format_level_is_reported_as_old() -> None:
    """Goal: a peer whose version cannot read the ring's format is named with that reason, besides being silent."""
    peers = Peers()
    peers.reads["two"], peers.silent = 1, {"two"}
    told = peers.told()
    assert codes(told) == ["old_version", "silent"]
    assert told["reasons"][0]["message"].startswith("two runs version 1, which is too old")


def test_an_upgrade_needs_a_final_ring_whose_members_all_read_the_new_level() -> None:
    """Goal: an upgrade of the format level is possible only in a final ring whose members, dead ones included, all said that
    they can read the new level. The others are named."""
    peers = Peers()
    epoch = peers.replica.epoch
    assert peers.view.snapshot().upgrade_to is None, "it has the highest level"
    epoch.format_level, peers.states["two"] = READS - 1, "dead"
    assert peers.view.snapshot().upgrade_to == READS and peers.view.members_below(READS) == []
    epoch.kind = "joint"
    assert peers.view.snapshot().upgrade_to is None
    epoch.kind, peers.reads["two"] = "final", READS - 1
    assert peers.view.snapshot().upgrade_to is None and peers.view.members_below(READS) == ["two (version 1)"]
    peers.members = list  # type: ignore[method-assign]
    unheard = "not heard of since this peer started"
    assert peers.view.members_below(READS) == [f"two ({unheard})", f"three ({unheard})"]


def test_a_warning_names_the_peer_whose_clock_differs_from_the_others() -> None:
    """Goal: the warning names the one clock that differs from the others by 5 s or more, also if it is the answering peer's
    own. The skew of a peer that does not report its time is unknown."""
    peers = Peers()
    for name, ahead_s in (("two", 7), ("three", 0)):
        peers.infos[name]["own_us"] = peers.wall_us() + ahead_s * 1_000_000
    (warning,) = peers.told()["warnings"]
    assert (warning["code"], warning["node"]) == ("clock_skew", "two") and "7 s ahead of the others" in str(
        warning
    )
    peers.infos["three"]["own_us"] = peers.wall_us() + 7_000_000
    (warning,) = peers.told()["warnings"]
    assert warning["node"] == "one" and "7 s behind the others" in warning["message"]
    skews = {name: node["clock_skew_s"] for name, node in peers.nodes().items()}
    assert skews["one"] == pytest.approx(-7, abs=0.5) and skews["two"] == pytest.approx(0, abs=0.5)
    peers.infos["two"]["own_us"] = peers.infos["three"]["own_us"] = peers.wall_us() + 4_000_000
    assert peers.told()["warnings"] == []
    del peers.infos["three"]["own_us"]
    assert peers.nodes()["three"]["clock_skew_s"] is None
    peers.infos["two"]["own_us"] = peers.wall_us() + 9_000_000
    peers.silent = {"two"}
    assert peers.nodes()["two"]["clock_skew_s"] is None, "what it said before it fell silent is no news"


def test_a_slow_answer_gives_no_clock_offset() -> None:
    """Goal: an answer that took long gives no clock offset, as this process may have stood still in the meantime."""
    assert offset_s(2_000_000, 1_000_000, 0.5) == 0.75
    assert offset_s(20_000_000, 1_000_000, 19.0) is None


def test_what_a_silent_or_dead_peer_uses_is_not_known() -> None:
    """Goal: the used bytes of a silent or dead peer are unknown, as its last report may be old."""
    peers = Peers()
    peers.infos["two"]["used_bytes"] = 0
    assert (peers.nodes()["two"]["used_bytes"], peers.view.used_bytes("two")) == (0, 0)
    peers.silent = {"two"}
    assert (peers.nodes()["two"]["used_bytes"], peers.view.used_bytes("two")) == (None, None)
    peers.silent, peers.states["two"] = set(), "dead"
    assert (peers.nodes()["two"]["used_bytes"], peers.view.used_bytes("two")) == (None, None)


@pytest.mark.parametrize("reported_before", [False, True])
def test_a_member_that_appears_during_a_poll_does_not_count_as_answering(reported_before: bool) -> None:
    """Goal: a member that was not asked has no present report: neither an empty one nor an old one stands for it."""
    peers = Peers()
    if reported_before:
        peers.told()
    peers.states["three"] = "dead"

    def send(*arguments: Any) -> None:
        peers.states["three"] = "alive"
        peers._send(*arguments)

    peers.replica.send = send
    assert list(asyncio.run(peers.view.poll_reports())) == ["one", "two"]
    assert list(asyncio.run(peers.view.poll_reports())) == list(NAMES)


def test_a_member_that_appears_just_after_a_poll_is_asked_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a recent poll is reused only if it has asked every living member, whether they answered or not."""
    peers = Peers()
    monkeypatch.setattr(peers, "now", lambda: 0.0)
    peers.states["three"], peers.silent = "dead", {"two"}
    peers.told()
    peers.silent = set()
    assert list(asyncio.run(peers.view.poll_reports())) == ["one"]
    peers.states["three"] = "alive"
    assert asyncio.run(peers.view.poll_reports()) == peers.infos


@pytest.mark.parametrize(
    ("host", "port", "flags", "origin"),
    [
        ("10.0.0.1", 80, (), "http://10.0.0.1"),
        ("10.0.0.1", 443, ("tls",), "https://10.0.0.1"),
        ("10.0.0.1", 443, (), "http://10.0.0.1:443"),
        ("10.0.0.1", 80, ("tls",), "https://10.0.0.1:80"),
        ("Peer-1.Example", 8080, (), "http://peer-1.example:8080"),
        ("FD00:0:0::0080", 80, (), "http://[fd00::80]"),
    ],
)
def test_the_addresses_for_pages_are_written_as_browsers_write_origins(
    monkeypatch: pytest.MonkeyPatch, host: str, port: int, flags: tuple[str, ...], origin: str
) -> None:
    """Goal: a peer recognises the Origin of a member's page, and the page finds its own origin among the members."""
    peers = Peers()
    view = peers.get("one")
    view.host, view.api_port, view.flags = host, port, frozenset(flags)
    monkeypatch.setattr(peers, "members", lambda: [view])
    endpoints = Endpoints(peers.replica.env, peers.view)
    assert endpoints.origins[0] == endpoints.all[0].url == origin


@pytest.mark.parametrize(("state", "counted"), [("alive", 1), ("suspect", 1), ("dead", 0), ("left", 0)])
def test_the_metric_of_flags_counts_only_living_members(state: str, counted: int) -> None:
    """Goal: the last flags of a member that is dead or has left are not counted."""
    peers: Any = Peers()
    peers.states["two"], peers.flags["two"] = state, frozenset({"full"})
    found = families(peers.replica, peers, peers.view)
    flagged = next(one for one in found if one.name == "atoll_gossip_flagged_members")
    assert {one.labels["flag"]: one.value for one in flagged.samples}["full"] == counted


def test_views_list_what_each_peer_believes_about_the_others() -> None:
    """Goal: `views` has each peer's beliefs about the others. They are None if the peer does not answer or its version does
    not report them."""
    peers = Peers()
    peers.states["two"] = "suspect"
    peers.silent = {"two"}
    peers.infos["one"] |= {"believes": {"two": "suspect"}, "heard_s": {"two": 1.5}}
    told = asyncio.run(peers.view.views())
    assert [member["name"] for member in told["members"]] == ["one", "two", "three"]
    assert {one["name"]: (one["answers"], one["believes"], one["heard_s"]) for one in told["views"]} == {
        "one": (True, {"two": "suspect"}, {"two": 1.5}),
        "two": (False, None, None),
        "three": (True, None, None),
    }


def test_reports_and_clock_offsets_of_former_members_are_dropped() -> None:
    """Goal: reports and clock offsets are kept for current members alone."""
    peers = Peers()
    peers.told()
    epoch = peers.replica.epoch
    epoch.members = epoch.everybody = epoch.members[:2]
    peers.view.polls.offsets["three"] = 1.0
    peers.told()
    assert not peers.view.polls.last_report("three") and peers.view.polls.last_report("two")
    assert "three" not in peers.view.polls.offsets


def test_recover_epoch_is_advised_only_if_a_peer_lost_its_database() -> None:
    """Goal: if two of three peers are out of reach, the verdict gives their addresses and says to start them. It mentions
    `recover epoch` only if one of them has reported that it lost its database."""
    peers = Peers()
    peers.states |= {"two": "dead", "three": "unknown"}
    peers.infos["one"]["called_at"] = {"two": ("::1", 7402), "three": ["new.example", 7402]}
    told = peers.told()
    assert told["verdict"] == "unavailable" and codes(told) == ["peer_down", "peer_down", "no_quorum"]
    two, three, majority = (reason["message"] for reason in told["reasons"])
    assert two == "two is dead; its last known address is [::1]:7402"
    assert three == "three has not been seen since one started; its last known address is new.example:7402"
    assert "start the peers that are down" in majority and "recover epoch" not in str(told)
    peers.infos["one"]["forgetful"] = ["three"]
    majority = peers.told()["reasons"][-1]["message"]
    assert "three has lost its database" in majority and majority.index("recover epoch") > majority.index(
        "start"
    )


def test_a_peer_is_ready_only_if_it_reaches_a_majority() -> None:
    """Goal: a peer is ready if it reaches a majority of the peers, itself included."""
    peers = Peers()
    peers.states["two"] = "dead"
    assert peers.view.ready() == (True, [])
    for state in ("dead", "left", "unknown"):
        peers.states["three"] = state
        assert peers.view.ready() == (False, ["no majority of the peers is in reach: 1 of 3"])


def test_a_member_that_leaves_while_it_is_asked_is_not_found() -> None:
    """Goal: if a member leaves the ring before its report arrives, the request for its details raises NotFound."""
    peers = Peers()
    epoch, send = peers.replica.epoch, peers.replica.send

    def leave_and_send(*arguments: Any) -> None:
        epoch.members = epoch.everybody = epoch.members[:2]
        send(*arguments)

    peers.replica.send = leave_and_send
    with pytest.raises(NotFound, match="there is no peer 'three'"):
        asyncio.run(peers.view.node("three"))


@pytest.mark.parametrize(
    ("reply", "message"),
    [
        ((FAILED, "InsufficientStorage", "the disk is full"), "the disk is full"),
        ((STALE, 3), "it refused the command"),
        (Unavailable("no answer in time"), "it did not answer; perhaps nothing has changed there"),
    ],
)
def test_a_command_to_workers_says_why_it_failed_on_a_peer(reply: Any, message: str) -> None:
    """Goal: a peer that cannot execute a command is reported with its error, and not as silent."""
    peers = Peers()
    told = command(peers, "scrub", lambda member, _: reply if member == "two" else (OK, []))
    assert told["failed"] == [{"node": "two", "message": message}]


def command(peers: Peers, worker: str, answer: Any) -> Any:
    """Resume a worker through a peer that itself has only `scrub`. `answer` replies for each member."""

    def send(member: str, message: Any, deadline_s: float, done: Any) -> None:
        done((OK, peers.infos[member]) if message[0] == INFO else answer(member, message))

    peers.replica.send = send
    workers: Any = SimpleNamespace(known=["scrub"])
    return asyncio.run(
        WorkersView(peers.replica, workers, peers.view, workers).command("resume", worker, None, 0.0)
    )


@pytest.mark.parametrize("worker", ["all", "adoption"])
def test_a_command_reaches_a_worker_that_only_another_peer_has(worker: str) -> None:
    peers, sent = Peers(), {}
    peers.infos["two"]["healing"] = {"workers": [{"name": "adoption", "state": "paused"}]}
    command(peers, worker, lambda member, message: sent.update({member: message}) or (OK, []))
    assert "adoption" in sent["two"].workers


def test_the_error_of_a_worker_names_members_instead_of_their_ids() -> None:
    members: Any = [SimpleNamespace(id="ea5c" * 4, name="peer-2")]
    unknown, chunk = "ab" * 8, "ea5c" * 16
    error = f"chunk {chunk}: {'ea5c' * 4}: not running; {unknown}: full"
    assert with_names(error, members) == f"chunk {chunk}: peer-2: not running; {unknown}: full"


def test_the_overview_carries_the_judgements_that_clients_show() -> None:
    peers = Peers()
    peers.infos["two"]["healing"] = {"workers": [{"name": "scrub", "state": "paused"}]}
    peers.flags["three"] = frozenset({"slow"})
    told = asyncio.run(peers.view.overview())
    assert [one["standing"]["word"] for one in told["nodes"]] == ["alive", "alive", "slow disk"]
    assert (told["summary"]["tolerance"], told["summary"]["advice"][-1]) == (
        "tolerates 1 failure now",
        "Repair is paused: atoll repair resume",
    )
    peers.states["two"] = "dead"
    summary = asyncio.run(peers.view.overview())["summary"]
    assert "Repair is paused: atoll repair resume" not in summary["advice"], "its report is outdated"


def test_only_operators_are_told_the_buckets_whose_deny_binds_more() -> None:
    peers = Peers()

    backups = SimpleNamespace(known={}, omission=AsyncMock(return_value=None))

    endpoints = SimpleNamespace(all=[SimpleNamespace(url="http://127.0.0.1:7401")])

    def told(operator: bool) -> Any:
        call: Any = SimpleNamespace(
            principal=SimpleNamespace(operator=operator),
            context=SimpleNamespace(cluster=peers.view, backups=backups, endpoints=endpoints),
        )
        return asyncio.run(overview(call))

    assert "notes" not in told(True)
    peers.view.widened_deny_buckets = lambda: ["photos", "taxes"]
    (note,) = told(True)["notes"]
    assert note["code"] == "deny_widened" and ": photos, taxes." in note["message"]
    assert told(True)["verdict"] == "healthy" and "photos" not in str(told(False))


def test_the_pending_level_waits_for_a_member_only_if_no_peer_knows_that_it_reads_it() -> None:
    cluster = Machines(1, 1, 1)
    cluster.epoch = cluster.epochs.current = replace(cluster.epoch, format_level=READS - 1)
    cluster.kill("m3")
    cluster.more["m1-1"] = {"probation": {"left_s": 0.0, "blockers": []}}
    cluster.more["m2-1"] = {"probation": {"left_s": 9.0, "blockers": [cluster.member("m3-1").id]}}
    assert cluster.told()["pending_level"] == {"level": READS, "waits_for": [], "left_s": 9.0}
    cluster.more["m1-1"] = cluster.more["m2-1"]
    assert cluster.told()["pending_level"]["waits_for"] == ["m3"]
