"""Goal: what status says is true, and doing what it says leads back to health. See `tests.support.drill.run`."""

from typing import get_args

import pytest

from peer.base.reports.steps import Action
from tests.support.drill.faults import FAULTS
from tests.support.drill.operator import Operator
from tests.support.drill.run import drawn, play
from tests.support.effort import seeds

IN_CI = ("quad-worn_out-removes", "mirror-new_address-obeys", "single-no_key-obeys")
OUTSIDE = (
    "single-dead-obeys",
    "single-worn_out-restarts",
    "single-hanging-obeys",
    "single-new_name-adds",
    "single-reinstalled-obeys",
    "single-expired-obeys",
    "single-misnamed-obeys",
    "single-target_full-obeys",
    "single-target_read_only-obeys",
    "single-target_unmounted-obeys",
    "mirror-dead-obeys",
    "mirror-full-obeys",
    "mirror-filled-obeys",
    "mirror-filled-adds",
    "mirror-unmounted-obeys",
    "mirror-smaller-obeys",
    "four-read_only-adds",
    "quad-full-adds",
    "quad-hanging-removes",
    "quad-hanging-restarts",
    "four-new_address-obeys",
    "two-off-obeys",
    "two-burnt-obeys",
    "trio-dead-adds",
    "trio-moved-obeys",
    "trio-unplugged-restarts",
    "trio-burnt-obeys",
    "trio-wrong_mtu-obeys",
    "trio-no_large_in-obeys",
    "trio-no_large_out-obeys",
    "trio-no_tcp-obeys",
    "trio-no_udp-obeys",
    "trio-no_connecting_out-obeys",
    "trio-no_large_from_one-obeys",
    "six-no_large_from_one-obeys",
    "six-dead-obeys",
)


@pytest.mark.parametrize(
    "case",
    [
        *IN_CI,
        *(pytest.param(case, marks=pytest.mark.outside) for case in OUTSIDE),
        *(pytest.param(drawn(seed), marks=pytest.mark.soak) for seed in seeds(1, 30)),
    ],
)
def test_status_is_true_and_its_advice_heals(tmp_path, case):
    play(tmp_path, case)


def test_the_drill_has_every_fault_and_knows_every_action():
    assert {case.split("-")[1] for case in IN_CI + OUTSIDE} == FAULTS.keys()
    assert set(get_args(Action)) <= vars(Operator).keys()
