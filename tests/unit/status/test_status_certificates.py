"""What status says about machines whose certificates expire."""

from __future__ import annotations

import pytest

from tests.support.status.machines import Machines


@pytest.mark.parametrize(
    ("days", "verdict", "work", "may_fail", "renewed"),
    [
        ((90, 3, 90), "healthy", "Yes", "Yes, one", "m2"),
        ((90, -1, 90), "healthy", "Partly", "Yes, one", "m2"),
        ((90, -1, -1), "healthy", "Partly", "Not now", "m2 m3"),
        ((-1, -1, -1), "degraded", "No", "Not now", "m1 m2 m3"),
    ],
)
def test_people_work_only_through_valid_certificates(
    days: tuple[int, ...], verdict: str, work: str, may_fail: str, renewed: str
) -> None:
    world = Machines(2, 2, 2)
    for member in world.epoch.members:
        left_s = days[int(member.zone[1:]) - 1] * 86_400
        world.more[member.name] = {"tls": {"not_after": "2027-01-01", "expires_in_s": left_s, "problem": ""}}
    status = world.told()
    summary = status["summary"]
    assert status["verdict"] == verdict
    assert [one["answer"] for one in summary["answers"]] == [work, "No", may_fail, "Now"]
    steps = sorted((step["do"], step["machine"]) for one in summary["remedies"] for step in one["steps"])
    assert steps == [("renew", machine) for machine in renewed.split()]
    assert world.view.safe_without("m1") == (renewed != "m2 m3")
    assert "certificate" in summary["title"] + summary["told"]
