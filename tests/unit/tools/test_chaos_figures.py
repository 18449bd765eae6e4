"""`atoll chaos --figures`: the figures are computed correctly from operations and workers."""

from unittest import mock

from tools.lab.chaos import outage
from tools.lab.chaos.figures import Line, of_outage, of_rebuild
from tools.lab.chaos.load import FAST, Load, Operation
from tools.lab.chaos.rebuild import Rebuild


def test_an_outage_is_summarised_by_errors_and_slowest_requests() -> None:
    """Goal: all errors count. The slowest request is given for the first five seconds after the fault and for the time after
    that."""
    told = [
        (95.5, 0.1, ""), (96.0, 0.1, ""), (97.0, 0.5, "Unavailable: no"),  # before
        (99.9, 1.2, ""), (101.0, 2.2, ""), (104.0, 1.5, ""),  # in the first five seconds; the last one ends after them
        (106.0, 0.7, ""), (109.0, 0.2, ""),
    ]  # fmt: skip
    operations = [Operation("get", begun_s, took_s, failure) for begun_s, took_s, failure in told]
    found = outage.judge("kill", operations, 100.0)
    assert (found.operations, found.errors) == (8, 1) and found.problems == ["Unavailable: no"]
    assert (found.slowest_first_s, found.slowest_later_s) == (2.2, 1.5)


def test_an_error_that_ends_a_load_thread_is_reported_as_a_problem() -> None:
    """Goal: an error that ends the thread of a load is among its findings, so that the run does not pass."""
    connect = mock.Mock(side_effect=OSError("too many open files"))
    with Load(connect, FAST, 1, 1) as load:
        pass
    assert load.wrong == ["the load ended early: OSError: too many open files"]


def test_each_figure_is_compared_with_its_aim_and_an_unmeasured_one_misses_it() -> None:
    """Goal: each figure is compared with its aim in the right direction, and one without a measurement has not reached
    it."""
    found = outage.judge("drop", [Operation("put", 1.0, 3.0, "")], 0.5)
    found.healed_s = None
    reached = {line.what.split(":")[1].split(",")[0].strip(): line.reached for line in of_outage(found)}
    assert reached == {
        "errors of clients": True, "slowest request of the first 5 s": True, "slowest request after that": True,
        "whole again": False,
    }  # fmt: skip
    idle = Rebuild(False, heads=5000, chunk_bytes=10**9, heads_s=4.0, whole_s=20.0)
    assert [line.measured for line in of_rebuild(idle)] == [50.0, 1250.0]
    assert [line.reached for line in of_rebuild(idle)] == [False, True]
    loaded = Rebuild(True, whole_s=None, before_s=100.0, during_s=61.0, stalled_s=1.0)
    assert [line.reached for line in of_rebuild(loaded)] == [True, False, False]
    assert Line("", 0.0, 0.0, "").reached and not Line("", 1.0, 2.0, "", higher=True).reached


def test_bodies_of_the_mixed_load_differ() -> None:
    """Goal: every version of every key has other bytes, and all sizes occur."""
    bodies = [bytes(FAST.body(f"0/{number:03d}", version)) for number in range(40) for version in range(5)]
    assert len(set(bodies)) == len(bodies)
    assert {len(one) for one in bodies} == set(FAST.sizes)
