"""Which health checks make a stopping server wait for load balancers."""

import pytest

from peer.base.stop_notice import NOTICE_S, StopNotice


@pytest.mark.parametrize(
    ("checks_s", "by_balancer", "stop_s", "drain_s", "left_s"),
    [
        pytest.param([], False, 5, 10, 0, id="nobody, just after the boot"),
        pytest.param([4, 4.1], False, 5, 10, 0, id="waiting for the start"),
        pytest.param([10, 20, 30], False, 31, 10, 0, id="the image's health check"),
        pytest.param([10, 15], False, 19, 10, NOTICE_S, id="every five seconds"),
        pytest.param([10, 10.2, 10.4, 10.6], False, 11, 10, NOTICE_S, id="several balancers"),
        pytest.param([10], True, 11, 10, NOTICE_S, id="the first check of a recipe"),
        pytest.param([10], True, 30, 10, 0, id="long ago"),
        pytest.param([10], True, 11, 0, 0, id="no drain"),
    ],
)
def test_only_load_balancers_delay_a_stop(
    checks_s: list[float], by_balancer: bool, stop_s: float, drain_s: float, left_s: float
) -> None:
    notice = StopNotice()
    for now_s in checks_s:
        notice.note_passed_check(now_s, by_balancer=by_balancer)
    assert not notice.is_given
    notice.give(stop_s, drain_s)
    assert notice.is_given and notice.left_s(stop_s) == left_s
