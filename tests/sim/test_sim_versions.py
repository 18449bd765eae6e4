"""The protocol that keeps several versions of a key holds in any order of steps, and needs each of its rules."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from click.testing import CliRunner

from tests.support.effort import few, seeds
from tests.support.replication.sim_repeats import digests_elsewhere
from tools.lab.sim.batch import run_seeds
from tools.lab.sim.command import sim
from tools.lab.sim.judges import versioned
from tools.lab.sim.judges.linear import UNKNOWN, Undecided
from tools.lab.sim.judges.versioned import Op, Read, ReadAll, Refused, Remove, Retag, Version, Write, check
from tools.lab.sim.objects.version_clients import VersionClients
from tools.lab.sim.objects.whole_peer import ISSUED
from tools.lab.sim.versions.controls import VERSION_CONTROLS
from tools.lab.sim.versions.world import VersionOptions, run_version_seed, version_totals

SEEDS = few(1_000, 3_000)


def test_concurrent_operations_on_versions_are_linearizable_under_faults() -> None:
    """Goal (P3): clients put, delete, remove, tag and read versions of one key at once. Gateways stall and die, accepts
    are late, clocks are wrong and tombstones are purged. All answers are linearizable, and no version that still exists
    is taken for garbage."""
    totals = version_totals()
    for result in run_seeds(range(SEEDS), run_version_seed, VersionOptions()):
        totals.add(result)
    assert not totals.bad, f"seed {totals.bad[0].seed}: {totals.bad[0].problems}"
    assert totals.missing() == []


@pytest.mark.parametrize("name", VERSION_CONTROLS)
def test_a_missing_rule_is_caught(name: str) -> None:
    """Goal (negative controls): without the rule a check fails within a bounded number of seeds. With it the same seed
    passes."""
    control = VERSION_CONTROLS[name]
    caught = control.hunt()
    assert caught is not None, f"nobody noticed within {control.seeds} seeds: {control.breaks}"
    assert control.run(caught[0], unsafe=False).problems == []


@pytest.mark.slow
def test_the_same_seed_gives_the_same_run_in_every_process() -> None:
    """Goal: the same seed gives the same run, with and without its story, in every process."""
    digest = run_version_seed(7).digest
    assert run_version_seed(7, story=True).digest == digest
    assert digests_elsewhere("tools.lab.sim.versions.world", "run_version_seed", 7) == {digest}


def test_the_command_reports_a_batch_and_a_missing_rule() -> None:
    """Goal: `atoll sim versions` prints the verdict, and whether a rule left out is caught."""
    result = CliRunner().invoke(sim, ["versions", "--seeds", "50", "--jobs", "1"])
    assert result.exit_code == 0, result.output
    assert "every promise held" in result.output
    result = CliRunner().invoke(sim, ["versions", "--unsafe", "keep"])
    assert result.exit_code == 0, result.output
    assert "keep: caught by seed" in result.output
    result = CliRunner().invoke(sim, ["versions", "--unsafe", "keep", "--seed", "0", "--story"])
    assert result.exit_code == 1, result.output
    assert "not linearizable" in result.output


ONE, TWO, THREE = Version("1", "a"), Version("2", "b"), Version("3", "c")
GONE, NONE = Version("4", marker=True), Version("0", "d", null=True)

GOOD = {
    "nothing happens": [],
    "versions stay": [(0, 1, Write(ONE)), (2, 3, Write(TWO)), (4, 5, Read("1", ONE)), (6, 7, Read(None, TWO))],
    "concurrent writes have the order of their ids": [(0, 5, Write(TWO)), (1, 6, Write(ONE)), (7, 8, ReadAll((ONE, TWO)))],
    "a removal brings the one before back": [
        (0, 1, Write(ONE)), (2, 3, Write(GONE)), (4, 5, Read(None, None)), (6, 7, Remove("4")), (8, 9, Read(None, ONE)),
    ],
    "null versions replace each other": [
        (0, 1, Write(NONE)), (2, 3, Write(ONE)), (4, 5, Write(NONE._replace(id="5"))),
        (6, 7, ReadAll((ONE, NONE._replace(id="5")))), (8, 9, Remove("null")), (9, 9, ReadAll((ONE,))),
    ],
    "an unanswered write below a later one": [(0, None, Write(ONE)), (1, 2, Write(TWO)), (3, 4, ReadAll((ONE, TWO)))],
    "an unanswered write that never was": [(0, None, Write(ONE)), (1, 2, Write(TWO)), (3, 4, ReadAll((TWO,)))],
    "tags": [
        (0, 1, Write(ONE)), (1, 4, Retag("1", "x", True)), (2, 3, Read("1", ONE)), (5, 6, Read("1", Version("1", "a", "x"))),
    ],
}  # fmt: skip
BAD = {
    "a lost version": [(0, 1, Write(ONE)), (2, 3, Write(TWO)), (4, 5, ReadAll((TWO,)))],
    "a version that comes back": [
        (0, 1, Write(ONE)), (2, None, Remove("1")), (3, 4, Read("1", None)), (5, 6, Read("1", ONE)),
    ],
    "ids against the order": [(0, 1, Write(TWO)), (2, 3, Write(ONE)), (4, 5, ReadAll((TWO, ONE)))],
    "an object where none was wanted": [(0, 1, Write(ONE)), (2, 3, Write(TWO, if_absent=True))],
    "a refusal by nothing": [(0, 1, Write(GONE)), (2, 3, Refused())],
    "the wrong order": [(0, 1, Write(ONE)), (2, 3, Write(TWO)), (4, 5, Read(None, ONE))],
    "two null versions": [(0, 1, Write(NONE)), (2, 3, Write(NONE._replace(id="5"))), (4, 5, Read("0", NONE))],
    "a change of nothing": [(0, 1, Retag("1", "x", True))],
    "lost tags": [(0, 1, Write(ONE)), (2, 3, Retag("1", "x", True)), (4, 5, Read("1", ONE))],
}  # fmt: skip


def _history(lines: list[tuple[float, float | None, versioned.Act]]) -> list[Op]:
    return [Op(act, start, versioned.NEVER if end is None else end) for start, end, act in lines]


@pytest.mark.parametrize("name", GOOD)
def test_a_history_that_some_order_explains_is_accepted(name: str) -> None:
    """Goal: a history that some order of its operations explains is accepted."""
    verdict = check(_history(GOOD[name]))
    assert verdict.ok, verdict.explain()


@pytest.mark.parametrize("name", BAD)
def test_a_history_that_no_order_explains_is_refused(name: str) -> None:
    """Goal: a history that no order explains is refused, and the operations that fit nowhere are named."""
    verdict = check(_history(BAD[name]))
    assert not verdict.ok
    assert verdict.stuck
    assert "none of these can come next" in verdict.explain()


def test_a_valid_order_is_found_after_an_equally_long_dead_end() -> None:
    """Goal: a history is accepted although the search first finds an equally long order that cannot be finished."""
    null = Version("1", null=True)
    write, remove, read = Op(Write(null), 0, 9), Op(Remove("null"), 0, 10), Op(Read(None, null), 11, 12)
    verdict = check([write, remove, read, Op(Write(Version("2"), if_absent=True), 0)])
    assert verdict.ok and verdict.order == (remove, write, read)


def test_an_undecided_history_is_a_problem_but_catches_no_missing_rule(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: a search that reaches its bound is reported as a problem of its seed. A negative control does not pass by it."""
    monkeypatch.setattr("tools.lab.sim.versions.world.check", Mock(side_effect=Undecided("no verdict")))
    assert run_version_seed(7).problems == ["undecided: no verdict"]
    assert replace(VERSION_CONTROLS["order"], seeds=2).hunt() is None


@pytest.mark.soak
def test_thousands_of_seeds_pass() -> None:
    for result in run_seeds(seeds(200, 50_000), run_version_seed, VersionOptions()):
        assert not result.problems, f"seed {result.seed}: {result.problems}"


def test_an_attempt_that_a_peer_issues_after_the_client_has_given_up_is_in_the_history() -> None:
    async def times_out(client, peer, key, work):
        await work(AsyncMock())
        return UNKNOWN, None, None

    async def scenario() -> None:
        world = MagicMock(ask=times_out, new_value=str, loop=asyncio.get_running_loop())
        clients = VersionClients(world, 1, switched=False)
        await clients.put("client", Mock(), "v0")
        ISSUED.get().append(bytes(range(20)))
        assert [(type(op.act), op.end) for op in clients.history("v0")] == [(Write, versioned.NEVER)]

    asyncio.run(scenario())


def test_an_unanswered_delete_that_only_a_lifecycle_rule_saw_can_explain_a_create() -> None:
    clients, marker = VersionClients(MagicMock(), 1, switched=False), Version("2", marker=True)
    clients._guessed.add(marker.id)
    history = [
        Op(Write(ONE), 0, 1, "a"),
        Op(Write(marker), 2, versioned.NEVER, "b"),
        Op(Write(THREE, True), 4, 5, "a"),
    ]
    assert not clients.check(history).ok
    assert clients.check([*history, Op(versioned.Expire(marker.id), 6, 7, "rule")]).ok
