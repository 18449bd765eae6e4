"""The four answers about the cluster's health never claim more than is known, and name the peers to act on."""

from typing import Any
from unittest.mock import patch

import pytest

from peer.base.remedies import BY_ITSELF
from peer.base.words import names
from peer.health.status.faults.codes import REMEDIES, usual_remedy
from peer.health.status.reasons import warnings_of
from tests.support.status.machines import Machines
from tests.support.status.sent import as_sent
from tools.cli.cluster import checkup

PAUSED = "Repair is paused: atoll repair resume"


WHOLE = "Every object has its 3 copies."


def node(number: int, state: str = "alive", *flags: str) -> dict[str, Any]:
    return {"name": f"peer-{number}", "state": state, "flags": list(flags), "ring": "active"}


def cluster(
    *nodes: dict[str, Any], codes: tuple[tuple[str, str], ...] = (), **changes: Any
) -> dict[str, Any]:
    """The answer of GET /v1/cluster for a healthy cluster, with changes. `codes`: (code, peer's name) of each reason."""
    reasons = [{"code": code, "message": f"{name} ails", "node": name} for code, name in codes]
    redundancy = {"whole": not reasons, "lacking": 0, "objects": 90, "left_s": None, "message": WHOLE}
    return {
        "verdict": "degraded" if reasons else "healthy", "reasons": reasons, "warnings": [], "replicas": 3,
        "tolerates": 0 if reasons else 1, "partitions": {"total": 4096, "unavailable": 0}, "redundancy": redundancy,
        "nodes": list(nodes) or [node(1), node(2), node(3)],
    } | changes  # fmt: skip


def summarize(told: dict[str, Any]) -> Any:
    return as_sent(told)["summary"]


def short(told: dict[str, Any]) -> tuple[str, ...]:
    return (told["title"], *(one["answer"] for one in told["answers"]))


def test_a_healthy_cluster_is_all_well_with_nothing_to_do() -> None:
    told = summarize(cluster())
    assert short(told) == ("All is well", "Yes", "No", "Yes, one", "Not needed")
    assert (told["told"], told["todo"], told["remedies"]) == (WHOLE, None, [])


def test_with_one_peer_down_the_answers_name_the_peer_to_start() -> None:
    """Goal: with one peer down the answers say what this means for users and which peer to start."""
    told = summarize(cluster(node(1), node(2, "dead"), node(3), codes=(("peer_down", "peer-2"),)))
    assert short(told) == ("Working, with one peer down", "Yes", "No", "Not now", "Not yet")
    assert told["told"] == "peer-2 is down. Clients are served by the other 2."
    assert told["answers"][3]["because"] == "when peer-2 is back or replaced"
    assert told["todo"] == {
        "code": "peer_down", "nodes": ["peer-2"], "why": "peer-2 ails",
        "remedy": 'Start peer-2 again. If that cannot be done, see "A dead peer" in docs/troubleshoot.md.',
    }  # fmt: skip


@pytest.mark.parametrize(
    ("peers", "full", "dead", "work"),
    [
        (3, {"m1-1"}, set(), "Yes"),
        (3, {"m1-1"}, {"m1-2"}, "Read only"),
        (3, {"m1-1", "m1-2"}, set(), "Read only"),
        (2, {"m1-1"}, set(), "Read only"),
        (1, {"m1-1"}, set(), "Read only"),
    ],
)
def test_the_answer_is_only_read_if_a_majority_of_owners_takes_no_writes(
    peers: int, full: set[str], dead: set[str], work: str
) -> None:
    """Goal: a majority of one or two owners is all of them, so one full disk stops writes."""
    world = Machines(peers, served=False)
    world.full, world.dead = full, dead
    told = world.told()["summary"]
    assert told["answers"][0]["answer"] == work
    assert (told["title"] == "Storage is read-only") == (work != "Yes")


def test_a_full_disk_counts_as_a_failed_peer_for_writes() -> None:
    """Goal: if one of three disks is full, the answer is that after another failure users could only read."""
    full, others = node(1, "alive", "full"), (node(2), node(3), node(4), node(5))
    warned = [{"code": "disk_full", "message": "peer-1 is full", "node": "peer-1"}]
    told = summarize(cluster(full, *others[:2], warnings=warned))
    assert told["title"] == "Working, but peer-1 is full"
    three = told["answers"]
    assert (three[0]["answer"], three[2]["answer"]) == ("Yes", "No, writes would fail")
    assert three[2]["because"] == "peer-1 takes no writes"
    five = summarize(cluster(full, *others, replicas=5, warnings=warned))["answers"]
    assert five[2]["answer"] == "Yes, one"


def test_the_answers_leave_out_the_address_of_a_dead_peer() -> None:
    """Goal: the short answer leaves out the address at which a missing peer is called."""
    for dead in ({"m2-1"}, {"m2-1", "m3-1"}):
        world = Machines(1, 1, 1)
        world.dead = dead
        world.more["m1-1"] = {"called_at": {world.member("m2-1").id: ("10.0.0.2", 7402)}}
        told = world.told()
        assert "m2 is dead; its last known address is 10.0.0.2:7402" in str(told["reasons"])
        (remedy,) = told["summary"]["remedies"]
        assert set(remedy["nodes"]) == dead and "10.0.0.2" not in str(told["summary"])


def test_without_a_majority_storage_is_offline_and_that_remedy_comes_first() -> None:
    gone = (node(1), node(2, "dead"), node(3, "dead"))
    partitions = {"total": 4096, "unavailable": 4096}
    codes = (("peer_down", "peer-2"), ("peer_down", "peer-3"), ("no_quorum", ""))
    told = summarize(cluster(*gone, codes=codes, partitions=partitions, verdict="unavailable"))
    assert (told["title"], told["answers"][0]["answer"]) == ("Storage is offline", "No")
    assert [one["code"] for one in told["remedies"]] == ["no_quorum", "peer_down"]
    assert told["remedies"][1]["remedy"].startswith("Start peer-2 and peer-3 again.")


@pytest.mark.parametrize("lacking", [0, 80])
def test_losses_are_not_known_without_a_majority(lacking: int) -> None:
    """Goal: while partitions do not answer, the answer does not say that nothing is lost."""
    nodes = (node(1), node(2), node(3, "dead"), node(4, "dead"), node(5, "dead"))
    state = cluster(*nodes, codes=(("no_quorum", ""),), partitions={"total": 4096, "unavailable": 2867})
    state["redundancy"]["lacking"] = lacking
    lost = summarize(state)["answers"][1]
    assert (lost["answer"], lost["look"]) == ("Not known", "mind")
    assert lost["because"] == "some data may be only on disks that do not answer"


@pytest.mark.parametrize(("full", "answer"), [(0, "Yes, 2"), (1, "Yes, one"), (2, "No, writes would fail")])
def test_each_full_disk_costs_one_tolerated_failure(full: int, answer: str) -> None:
    """Goal: with five replicas, the answer counts the failures that writes survive."""
    nodes = [node(number, "alive", "full") if number <= full else node(number) for number in range(1, 6)]
    assert summarize(cluster(*nodes, replicas=5, tolerates=2))["answers"][2]["answer"] == answer


def test_catching_up_and_too_few_peers_have_their_own_answers() -> None:
    lacking = {"whole": False, "lacking": 14_210, "objects": 48_900, "left_s": 900.0, "message": "x"}
    told = summarize(cluster(codes=(("catching_up", "peer-2"),), redundancy=lacking))
    assert short(told) == ("Working, while copies are being made", "Yes", "No", "Not now", "In 15 min")
    assert told["answers"][1]["because"] == "about 29 % of the files have a copy missing, but can be read"
    assert [one["code"] for one in told["remedies"]] == ["no_failures_tolerated"], "it heals by itself"
    few = summarize(cluster(node(1), codes=(("too_few_peers", "peer-1"),)))
    assert short(few) == ("Working, with too few peers", "Yes", "No", "No", "Not yet")


@pytest.mark.parametrize("left_s", [None, 900.0])
def test_the_limit_is_named_while_it_slows_the_repair(left_s: float | None) -> None:
    state = cluster(codes=(("catching_up", "peer-2"),))
    state["redundancy"] |= {"left_s": left_s, "bytes_per_s": 500_000}
    because = summarize(state)["answers"][3]["because"]
    assert because == "copies are being made; repair is throttled to 0.5 MB/s (4 Mbit/s)"


def test_each_remedy_is_a_complete_sentence_for_any_number_of_peers() -> None:
    """Goal: each remedy is a complete sentence for no, one or several peers. A condition that heals by itself has none."""
    assert names(["a", "b", "c", "d", "e", "f"]) == "a, b, c and 3 others"
    assert usual_remedy("catching_up", ["a"]) == ""
    for code in REMEDIES:
        for peers in ((), ("peer-1",), ("peer-1", "peer-2")):
            assert "{" not in usual_remedy(code, peers) and usual_remedy(code, peers).endswith(".")


def test_a_peer_that_was_never_heard_of_may_be_starting() -> None:
    """Goal: a peer that has just been added is not reported as down, and the remedy does not say to restart it."""
    nodes = (node(1), node(2), node(3), node(4, "unknown"))
    told = summarize(cluster(*nodes, codes=(("peer_down", "peer-4"),)))
    assert told["title"] == "Working, with one peer starting or down"
    assert told["told"] == "peer-4 is starting or down. Clients are served by the other 3."
    assert told["todo"]["remedy"].startswith("Wait if peer-4 is starting; otherwise start it.")


@pytest.mark.parametrize(
    ("state", "replicas", "words"),
    [
        ("alive", 3, "until all have caught up"),
        ("alive", 2, "3 replicas"),
        ("dead", 3, "Start those that are down"),
    ],
)
def test_only_peers_that_are_down_are_to_be_started(state: str, replicas: int, words: str) -> None:
    """Goal: if no failure is tolerated, the remedy fits the cause."""
    warnings = [{"code": "no_failures_tolerated", "message": "no failure is tolerated"}]
    told = summarize(cluster(node(1), node(2), node(3, state), warnings=warnings, replicas=replicas))
    assert words in told["todo"]["remedy"]


@pytest.mark.parametrize(
    ("codes", "paused", "advice"),
    [
        ((), False, []),
        ((), True, [PAUSED]),
        (("catching_up",), False, [BY_ITSELF]),
        (("catching_up",), True, [PAUSED]),
        (("catching_up", "disk_full"), False, [usual_remedy("disk_full", ["peer-2"])]),
        (("disk_full",), True, [usual_remedy("disk_full", ["peer-2"]), PAUSED]),
    ],
)
def test_it_heals_by_itself_only_if_no_reason_has_a_remedy_and_nothing_is_paused(
    codes: tuple[str, ...], paused: bool, advice: list[str]
) -> None:
    facts = cluster(codes=tuple((code, "peer-2") for code in codes), tolerates=1)
    assert as_sent(facts, paused=paused)["summary"]["advice"] == advice


@pytest.mark.parametrize(("paused", "advice"), [(False, BY_ITSELF), (True, PAUSED)])
def test_doctor_advises_to_wait_only_while_repair_runs(paused: bool, advice: str) -> None:
    facts = cluster(codes=(("hints_dropped", "peer-2"),), tolerates=1)
    with patch.multiple(checkup.text, ring=lambda _: "", verdict=lambda _: ""):
        _, finding = checkup.health(as_sent(facts, paused=paused))
        drill = as_sent(facts, is_drill=True, paused_workers=["hints", "scrub"])
        assert f"{PAUSED} hints; atoll repair resume scrub" in [one.remedy for one in checkup.health(drill)]
    assert finding.remedy == advice


@pytest.mark.parametrize(
    "other_parts", [{"advice": []}, {"advice": [PAUSED], "resume": None}], ids=["field", "0.36"]
)
def test_doctor_learns_of_a_pause_from_the_field_or_an_older_peer_s_advice(other_parts: dict) -> None:
    sent = as_sent(cluster(codes=(("hints_dropped", "peer-2"),), tolerates=1), paused=True)
    sent["summary"] = {key: part for key, part in (sent["summary"] | other_parts).items() if part is not None}
    with patch.multiple(checkup.text, ring=lambda _: "", verdict=lambda _: ""):
        _, finding = checkup.health(sent)
    assert finding.remedy == PAUSED


@pytest.mark.parametrize("silent_s", [0, 16])
def test_no_healing_is_promised_while_a_disk_hangs(silent_s: int) -> None:
    """Goal: a disk that is only slow does catch up. Either way the advice has its path."""
    slow: Any = {"condition": {"slow": {"operation": "fsync", "took_s": 16, "silent_s": silent_s}}}
    lacking = {"whole": False, "lacking": 1, "objects": 9, "left_s": 10.0, "message": "x"}
    nodes = node(1), node(2), node(3) | {"zone": "m", "disk": {"path": "/mnt/disk3", "state": "member"}}
    warnings = warnings_of([("peer-3", slow, ())])
    facts = cluster(
        *nodes, codes=(("catching_up", "peer-3"),), redundancy=lacking, warnings=warnings, tolerates=1
    )
    told = as_sent(facts)["summary"]
    check = "Check the disk of /mnt/disk3 on m, and what else uses it."
    assert (told["title"], told["answers"][3]["answer"], told["advice"]) == (
        ("Working, but /mnt/disk3 on m is hanging", "Not yet", [check])
        if silent_s
        else ("Working, while copies are being made", "In 10 s", [BY_ITSELF, check])
    )
