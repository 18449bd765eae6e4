"""Whole peers with an erasure code: random faults, and fixed scenarios. `test_sim_objects.py` has the controls."""

from __future__ import annotations

import pytest

from tools.sim.batch import run_seeds
from tools.sim.object_batch import CODE_SAFEGUARDS, object_totals
from tools.sim.object_world import ObjectOptions, run_object_seed


def test_coded_data_survives_faults_and_ends_in_the_form_that_the_ring_asks_for() -> None:
    result = run_object_seed(
        0, ObjectOptions(peers=4, coding=1.0, versions=0.0, operations=60, faulty_s=20.0)
    )
    assert result.problems == []


@pytest.mark.full
def test_many_seeds_with_a_code_pass_and_use_every_path() -> None:
    totals = object_totals()
    for result in run_seeds(range(40), run_object_seed, ObjectOptions(coding=1.0)):
        totals.add(result)
    assert [(bad.seed, bad.problems[:2]) for bad in totals.bad] == []
    assert [name for name in CODE_SAFEGUARDS if not totals.safeguards[name]] == []
