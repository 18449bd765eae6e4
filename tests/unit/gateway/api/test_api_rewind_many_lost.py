"""A rewind in which more files have lost their state than it can remember (REWIND-5)."""

import json
from contextlib import closing

import pytest

from peer.base.times import iso_time
from peer.services.rewind import progress
from tests.support.accounts.links import Box
from tests.support.api.rewinds import told


def now(box: Box) -> str:
    box.wait(1)
    time = iso_time(box.contexts[0].replica.env.wall_us())
    box.wait(1)
    return time


@pytest.mark.parametrize(("are_moved", "of_new"), [(False, "goes"), (True, "AdditionFailed")])
def test_intact_files_go_back_however_many_are_lost(monkeypatch, are_moved: bool, of_new: str) -> None:
    monkeypatch.setattr(progress, "MAX_UNRESTORED", 4)
    monkeypatch.setattr(progress, "MAX_LOST", 2)
    with closing(Box(versions=True)) as box:
        lost = {f"lost {at}": box.put(f"lost {at}", b"%d" % at) for at in range(5)}
        box.put("intact")
        then = now(box)
        expected = dict.fromkeys(lost, "PastUnknown") | {"intact": "changes", "new": of_new}
        for key, version in lost.items():
            if are_moved:
                box.copy(key, f"moved {key}")
                box.delete(key)
                expected[f"moved {key}"] = "AdditionFailed"
            else:
                box.put(key, b"today")
            box.delete(key, version=version)
        box.put("intact", b"today")
        box.put("new", b"today")
        for more in ({}, {"as_of": now(box)}):
            answer = box.api("POST", "/v1/buckets/box/rewind", {"to": then, "prefix": "", **more})
            assert told(json.loads(answer.body)["changes"]) == expected
