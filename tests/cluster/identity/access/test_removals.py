"""Taking something away never leaves or widens access: the generated stories of `tests/support/accounts/removals.py`."""

import itertools
import time
from collections import Counter
from pathlib import Path

import pytest

from tests.support.accounts.removals import Story
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import SEED, only, seconds

STEPS = 20


@pytest.fixture
def atoll(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster, 0)
    return atoll


@pytest.mark.parametrize("seed", only(range(3), range(3, 17)))
def test_nobody_gains_by_a_removal(cluster: ClusterWorld, atoll: Atoll, seed: int) -> None:
    story = Story(cluster, atoll, seed)
    story.run(STEPS)
    assert story.made.total() > STEPS // 2, "most removals were refused"


@pytest.mark.slow
def test_a_gain_is_found(cluster: ClusterWorld, atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the negative control. Here a user who loses the last policy or group is not confined."""
    command = Story._command
    monkeypatch.setattr(
        Story,
        "_command",
        lambda story, line: command(story, line.replace("user set", "user set --unconfined")),
    )
    with pytest.raises(AssertionError, match="gained"):
        for seed in range(10):
            Story(cluster, atoll, seed).run(STEPS)


@pytest.mark.soak
def test_fresh_seeds(cluster: ClusterWorld, atoll: Atoll, record_property) -> None:
    made, end_s = Counter[tuple[str, str]](), time.monotonic() + seconds(10, 1200)
    for seed in itertools.count(SEED):
        story = Story(cluster, atoll, seed)
        story.run(2 * STEPS)
        made += story.made
        if time.monotonic() >= end_s:
            break
    record_property("removals", {f"{kind} by {way}": count for (kind, way), count in sorted(made.items())})
