"""Goal: uploads in parts stay correct under all faults of the simulator."""

import pytest

from tests.support.effort import only, seeds
from tools.lab.sim.objects.world import ObjectOptions, run_object_seed

OPTIONS = ObjectOptions(in_parts=0.5, operations=60, faulty_s=20.0, coding=0.0)


@pytest.mark.parametrize(
    "seed", [*only([4], [6]), pytest.param(seeds(1, 40, first=100), marks=pytest.mark.soak, id="many")]
)
def test_an_upload_takes_effect_once_under_all_faults(seed: int | range) -> None:
    """Goal: an upload that is completed through several peers takes effect once. In the end no chunk is left that no head
    names."""
    for number in [seed] if isinstance(seed, int) else seed:
        result = run_object_seed(number, OPTIONS)
        assert not result.problems, f"seed {number}: {result.problems[:3]}"
