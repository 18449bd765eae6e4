"""What `atoll status` says to somebody who tries Atoll on a terminal."""

from unittest.mock import Mock

import pytest

from tests.support.status.machines import Machines
from tools.cli.cluster import status, text


@pytest.mark.parametrize("dead", [{"m1-2"}, {"m1-2", "m1-3"}])
@pytest.mark.parametrize("is_dev", [True, False])
def test_a_dead_peer_of_atoll_dev_is_started_by_atoll_dev(dead: set[str], is_dev: bool) -> None:
    world = Machines(3, served=False)
    world.dead, world.more["m1-1"] = dead, {"dev": is_dev}
    advice = " ".join(world.told()["summary"]["advice"])
    assert all((f"`atoll dev start {name}`" in advice) == is_dev for name in dead)
    assert not (is_dev and "--replace" in advice)


@pytest.mark.parametrize("peers", [1, 3])
def test_only_scripts_get_the_verdict_that_repeats_the_title(peers: int) -> None:
    cluster = Machines(peers, served=False).told()
    shown = " ".join(text.summary(cluster, for_people=True))
    assert "healthy" not in shown and "tolerate" not in shown
    assert "\nhealthy: " in "\n".join(text.summary(cluster))


def test_only_scripts_read_that_no_scrub_has_finished() -> None:
    cluster = Machines(3, served=False).told()
    cluster["losses"] = {"objects": 0, "checking": False, "scrubbed": None}
    assert "scrub" not in " ".join(text.summary(cluster, for_people=True))
    assert "Last scrub: not every peer has finished one yet." in text.summary(cluster)
    cluster["losses"]["scrubbed"] = "2027-01-04T12:00:00.000000Z"
    assert "Last scrub: ended 2027-01-04 12:00:00Z." in text.summary(cluster, for_people=True)


@pytest.mark.parametrize("served", [True, False])
def test_a_table_of_80_columns_has_whole_urls(
    served: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    world = Machines(3, served=served)
    world.behind, world.used_bytes = {"m1-2"}, 0
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setattr(status, "is_for_people", lambda: True)
    status._show_table(Mock(raw=world.told()))
    shown = capsys.readouterr().out
    assert "http://10.0.0.1:7401" in shown and "< 1 MiB" in shown
