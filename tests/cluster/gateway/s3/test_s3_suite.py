"""The lists of ceph/s3-tests, and how results are compared with them."""

from contextlib import closing
from http.client import HTTPConnection

from tests import ROOT
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.suite.relay import HOST, relay
from tests.support.s3.suite.run import FAILED, PASSED, Lists, problems


def test_no_test_is_in_two_lists() -> None:
    """Goal: no test of the suite is in more than one of the lists: expected to pass, expected to fail, excluded."""
    lists = Lists.read()
    assert lists.expected and lists.later and lists.excluded
    assert not lists.expected & lists.later and not (lists.expected | lists.later) & lists.excluded.keys()


def test_the_page_about_s3_has_the_counts() -> None:
    """Goal: docs/s3.md gives the numbers of tests in the lists."""
    lists = Lists.read()
    page = (ROOT / "docs" / "s3.md").read_text()
    assert f" {len(lists.expected)} tests pass, and {len(lists.later)} are " in page


def test_results_that_differ_from_the_lists_are_reported() -> None:
    """Goal: a test that begins to fail, one that begins to pass and one that is in no list are each reported."""
    lists = Lists({"good", "broken"}, {"done", "missing"}, {})
    found = {"good": PASSED, "broken": FAILED, "done": PASSED, "missing": FAILED, "new": PASSED}
    assert [line.split()[0] for line in problems(found, lists)] == ["broken", "done", "new"]


def test_the_relay_sends_each_request_of_a_connection_to_the_next_peer(cluster: ClusterWorld) -> None:
    """Goal: the relay sends each request to the next peer. A request's id begins with the id of the peer that answers."""
    answered_by = []
    with (
        relay([cluster.place(number).port for number in range(3)]) as port,
        closing(HTTPConnection(HOST, port, timeout=60)) as connection,
    ):
        for _ in range(6):
            connection.request("GET", "/")
            answer = connection.getresponse()
            assert b"AccessDenied" in answer.read() and not answer.will_close
            answered_by.append(answer.headers["x-amz-request-id"].partition("-")[0])
    assert len(set(answered_by)) == 3 and answered_by[:3] == answered_by[3:]
