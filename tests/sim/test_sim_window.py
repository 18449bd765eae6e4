"""Whole peers meet faults between the writes of a put and their confirmation. Each run ends with disks that hold exactly
what heads name."""

from functools import partial

import pytest

from tests.support.effort import few, only
from tools.lab.sim.judges import linear
from tools.lab.sim.objects import windowschedules
from tools.lab.sim.objects.windowschedules import SURVIVED, Fault, put_across
from tools.lab.sim.objects.world import ObjectOptions, Schedule, run_object_seed

pytestmark = pytest.mark.parametrize("coding", only([1.0], [0.0]))


def run(schedule: Schedule, coding: float) -> None:
    for seed in range(few(1, 8)):
        options = ObjectOptions(schedule=schedule, peers=5, versions=0.0, coding=coding)
        assert not run_object_seed(seed, options).problems, f"seed {seed}"


@pytest.mark.parametrize("fault", only(SURVIVED[:2], SURVIVED[2:]))
def test_the_put_succeeds_and_survives_a_power_cut(fault: Fault, coding: float) -> None:
    run(partial(put_across, fault=fault), coding)


def test_a_put_whose_chunks_are_lost_fails_and_leaves_nothing(coding: float) -> None:
    run(partial(put_across, fault=windowschedules.others_restart, outcome=linear.FAILED), coding)


@pytest.mark.slow
def test_a_coordinator_that_dies_leaves_nothing(coding: float) -> None:
    run(partial(put_across, fault=windowschedules.coordinator_restarts, outcome=linear.UNKNOWN), coding)
