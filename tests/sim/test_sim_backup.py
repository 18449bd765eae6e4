"""A backup holds what it claims, and deletes nothing too early, while peers and target fail."""

from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest
from click.testing import CliRunner

from peer.runtime.object_layer import LayerOptions
from tests.support.backup.windows import tiny_windows
from tests.support.effort import seeds
from tests.support.replication.sim_repeats import digests_elsewhere
from tools.lab.sim.backup.controls import BACKUP_CONTROLS, SCHEDULED, removal_overtaken
from tools.lab.sim.backup.world import ENOUGH_BACKUP_SEEDS, BackupOptions, backup_totals, run_backup_seed
from tools.lab.sim.batch import run_seeds
from tools.lab.sim.command import sim

FIRST_SEED = {"noted_ignored": 1, "read_before_listing": 1}
"""Their schedules need a key that the leader does not copy, and seed 0 has none."""


@pytest.mark.parametrize(
    ("encrypting", "folder_bytes"),
    [(0, 0), *(pytest.param(1, size, marks=pytest.mark.slow) for size in (0, 208))],
)
def test_a_short_run_under_faults(encrypting: float, folder_bytes: int) -> None:
    """Goal (BACKUP-1, BACKUP-2): claims are true, files are pruned but not too early, and the backup ends complete."""
    options = BackupOptions(peers=3, faulty_s=25.0, operations=0, keep_s=12)
    for seed in range(1, 30):  # few short runs prune, and any change of the schedule changes which
        result = run_backup_seed(seed, replace(options, encrypting=encrypting, folder_bytes=(folder_bytes,)))
        assert result.problems == [] and result.safeguards["claims"], seed
        if result.safeguards["pruned"]:
            return
    pytest.fail("no run has pruned")


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3, 30))
def test_runs_with_tiny_pages_and_windows(seed: int, tmp_path: Path) -> None:
    """Goal (WINDOW-1): as above, if every key counts as one with very many versions."""
    spooling = patch("tools.lab.sim.objects.whole_peer.LayerOptions", partial(LayerOptions, spool=tmp_path))
    with tiny_windows(), spooling, patch("peer.services.backup.target.listings.delete_leftovers"):
        assert run_backup_seed(seed).problems == []


@pytest.mark.soak
def test_many_runs_under_faults() -> None:
    """Goal: as above, and every fault and safeguard occurs."""
    totals = backup_totals()
    for result in run_seeds(seeds(2, ENOUGH_BACKUP_SEEDS), run_backup_seed, BackupOptions()):
        totals.add(result)
    assert not totals.bad, f"seed {totals.bad[0].seed}: {totals.bad[0].problems}"
    assert totals.missing() == [] or totals.seeds < ENOUGH_BACKUP_SEEDS


@pytest.mark.parametrize("name", BACKUP_CONTROLS)
def test_a_missing_safeguard_is_caught(name: str) -> None:
    """Goal (negative controls): without the safeguard a check fails within a few seeds. With it the same seed passes."""
    control = BACKUP_CONTROLS[name]
    caught = control.hunt(FIRST_SEED.get(name, 0))
    assert caught is not None, f"nobody noticed within {control.seeds} seeds: {control.breaks}"
    assert control.run(caught[0], unsafe=False).problems == []


def test_a_slow_peer_does_not_record_a_removal_after_the_next_version() -> None:
    """Goal (BACKUP-1): the new object is never hidden."""
    assert run_backup_seed(1, replace(SCHEDULED, schedule=removal_overtaken)).problems == []


@pytest.mark.slow
def test_the_same_seed_gives_the_same_run_in_every_process() -> None:
    digest = run_backup_seed(6, story=True).digest
    assert digests_elsewhere("tools.lab.sim.backup.world", "run_backup_seed", 6) == {digest}


def test_the_command_reports_a_missing_safeguard() -> None:
    result = CliRunner().invoke(sim, ["backup", "--unsafe", "claim_unfinished"])
    assert result.exit_code == 0 and "claim_unfinished: caught by seed" in result.output, result.output
