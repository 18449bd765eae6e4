"""Goal: `atoll bucket notify` obeys each of its options, or says why it has no effect."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from atoll.client.sync import Client
from tests.support.api.fake_api import fake_cluster
from tests.support.cli.runner import Atoll

PUT, DELETE = "s3:ObjectCreated:*", "s3:ObjectRemoved:*"


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Atoll]:
    with fake_cluster(bucket="box") as cluster:
        atoll = Atoll(tmp_path, monkeypatch)
        atoll.use(cluster)
        yield atoll


@pytest.fixture
def stored(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The rules of the bucket."""
    found = {
        "rules": [
            {"id": "1", "target": "hooks", "prefix": "a/", "events": [PUT, DELETE]},
            {"id": "2", "target": "hooks", "prefix": "b/", "events": [PUT]},
            {"id": "3", "target": "other", "prefix": "c/", "events": ["s3:ObjectRemoved:Delete"]},
        ]
    }
    monkeypatch.setattr(Client, "notifications", lambda client, bucket: found)
    monkeypatch.setattr(Client, "set_notifications", lambda client, bucket, new: found.update(new) or found)
    return found


def test_removing_events_keeps_the_other_events_of_each_rule(atoll: Atoll, stored: dict[str, Any]) -> None:
    """Goal: `--remove --events` takes only these events out of the rules. A rule without events is removed."""
    ran = atoll("bucket", "notify", "box", "--remove", "--events", "delete")
    assert {rule["id"]: rule["events"] for rule in stored["rules"]} == {"1": [PUT], "2": [PUT]}
    assert ran.code == 0 and "1 of 3 rules of box removed; 1 rule kept with fewer events" in ran.err


@pytest.mark.parametrize("options", ["--to hoks", "--events expire", "--to other --events put", "--prefix="])
def test_a_removal_that_matches_no_rule_says_how_to_list_them(
    atoll: Atoll, stored: dict[str, Any], options: str
) -> None:
    before = list(stored["rules"])
    ran = atoll("bucket", "notify", "box", "--remove", *options.split())
    assert ran.code == 0 and "`atoll bucket notify box` lists" in ran.err and stored["rules"] == before


@pytest.mark.parametrize("events", ["foo", "put,foo", ","])
@pytest.mark.parametrize("action", ["--remove", "--to=hooks"])
def test_unknown_events_are_refused_with_the_names_of_the_help(
    atoll: Atoll, stored: dict[str, Any], action: str, events: str
) -> None:
    ran = atoll("bucket", "notify", "box", action, "--events", events)
    assert ran.code == 2 and "put, delete, expire" in ran.err and len(stored["rules"]) == 3


def test_options_of_a_rule_without_a_target_are_reported(atoll: Atoll, stored: dict[str, Any]) -> None:
    assert "--to" in atoll("bucket", "notify", "box", "--events", "put").err
    assert not atoll("bucket", "notify", "box").err
