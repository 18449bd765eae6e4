"""How the requests to a backup's store pause, on virtual time."""

import asyncio
from contextlib import closing

import pytest

from peer.base.throttling import PATIENCE_S, retry_after_s
from peer.services.backup.target.s3_faults import Fault, Refusal
from peer.services.backup.target.s3_requests import BucketClient, Request
from peer.services.backup.target.store import Address, Credentials
from tools.lab.sim.machine.loop import VirtualLoop


def run(refuses, retry_after, starts_s):
    """Begin a request for each name at its time. Return the times of its attempts, and the names that have failed."""
    attempts, failed = {name: [] for name in starts_s}, set()

    async def main():
        client = BucketClient(Address.parse("https://store.invalid/box"), Credentials("a", "b"), None, None)
        loop = asyncio.get_running_loop()
        began_s = loop.time()

        async def attempt(request):
            attempts[request.name].append(now_s := round(loop.time() - began_s, 3))
            if refuses(request.name, now_s):
                body = b"<Error><Code>SlowDown</Code></Error>"
                raise Refusal.parse(503, {"retry-after": retry_after}, body).to_fault(0)

        async def ask(name):
            await asyncio.sleep(starts_s[name])
            try:
                await client.begin(Request("GET", name))
            except Fault as fault:
                assert "--limit" not in str(fault)
                failed.add(name)

        client._attempt = attempt
        await asyncio.gather(*map(ask, starts_s))

    with closing(VirtualLoop()) as loop:
        loop.run_until_complete(main())
    return attempts, failed


def test_all_requests_wait_as_long_as_the_store_asks():
    attempts, failed = run(lambda _, now_s: now_s < 45, "45", {"a": 0, "b": 1, "c": 44})
    assert (attempts, failed) == ({"a": [0, 45], "b": [45], "c": [45]}, set())


@pytest.mark.parametrize("retry_after", ["", "0", "1", "7", "soon"])
def test_requests_outlast_a_minute_of_throttling(retry_after):
    attempts, failed = run(lambda _, now_s: now_s < 60, retry_after, {"a": 0, "b": 1})
    assert not failed and all(len(times) < 15 for times in attempts.values())


def test_one_unreadable_file_holds_up_the_others_only_once():
    attempts, failed = run(lambda name, _: name == "bad", "60", {"bad": 0, "good": 61})
    assert (attempts, failed) == ({"bad": [0, 60, 120], "good": [61]}, {"bad"})


def test_the_wait_is_bounded_whatever_the_store_asks():
    assert run(lambda *_: True, "9" * 400, {"a": 0}) == ({"a": [0, PATIENCE_S]}, {"a"})


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("45", 45), (" 1.5", 1.5), ("Wed, 21 Oct 2015 07:28:30 GMT", 30), ("Wed, 21 Oct 2015 07:00:00 GMT", 0),
        ("Wed, 21 Oct 2015 07:28:30 -0000", None), ("", None), ("-1", None), ("nan", None),
    ],
)  # fmt: skip
def test_retry_after_is_seconds_or_a_date_on_the_stores_clock(text, seconds):
    assert retry_after_s({"retry-after": text, "date": "Wed, 21 Oct 2015 07:28:00 GMT"}) == seconds
