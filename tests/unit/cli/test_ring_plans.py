"""What a planned change of the ring says that it moves."""

import pytest

from tools.cli.cluster.ringchange import _sentence_for_scripts


@pytest.mark.parametrize(("copies", "moves"), [(0, False), (6627, True)])
def test_a_change_that_writes_no_fragment_still_tells_of_the_metadata(copies, moves):
    outlook = {"before": {"code": "2+1"}, "after": {"code": "2+1"}}
    plan = {"change": "remove", "copies": copies, "bytes": 0, "outlook": outlook}
    assert ("metadata" in _sentence_for_scripts(plan)) is moves
