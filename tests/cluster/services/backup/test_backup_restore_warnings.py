"""A restore says when it may give an older state, and when a rule may delete what it brings."""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import pytest

from atoll.client import Client
from tests.support.backup.drills import Target, site
from tests.support.cli.runner import Atoll

pytestmark = pytest.mark.slow
Backed = tuple[Atoll, Client, Target]
WAIT = ("backup", "status", "--wait", "-o", "json")


@pytest.fixture
def backed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Backed]:
    atoll, target = Atoll(tmp_path, monkeypatch), Target.folder(tmp_path)
    with site(tmp_path / "site") as world, world.client() as client:
        atoll.use_real(world, 0)
        client.create_bucket("docs", shards=1)
        client.put("docs", "a", b"first")
        assert atoll(*target.add).code == atoll(*WAIT).code == 0
        yield atoll, client, target


def test_a_time_in_a_short_interruption_is_not_called_complete(backed: Backed) -> None:
    atoll, client, target = backed
    client.remove_backup("offsite")
    client.put("docs", "a", b"never copied")
    during = datetime.now(UTC).isoformat()
    client.put("docs", "a", b"last")
    assert atoll(*target.add).code == 0
    after = atoll(*WAIT).json[0]["copied_up_to"]
    line = (*target.restore, "docs", "--into", "copy", "--yes", "--at")
    ran = atoll(*line, during)
    assert ran.code == 7 and "was interrupted" in ran.err, ran.err
    for at, content in ((ran.err.split()[-1], b"first"), (after, b"last")):
        assert atoll(*line, at).code == 0 and client.get("copy", "a").read() == content


def test_a_target_that_went_back_gives_no_older_state_silently(backed: Backed, tmp_path: Path) -> None:
    atoll, client, target = backed
    snapshot = tmp_path / "snapshot"
    with suppress(shutil.Error):  # a further claim may replace the serial meanwhile
        shutil.copytree(target.address, snapshot)
    client.put("docs", "a", b"lost")
    then = atoll(*WAIT).json[0]["copied_up_to"]
    client.put("docs", "a", b"last")
    assert atoll(*WAIT).code == 0
    Path(target.address).rename(tmp_path / "aside")
    snapshot.rename(target.address)
    line = (*target.restore, "docs", "--into", "copy", "--yes")
    ran = atoll(*line)
    assert ran.code == 7 or client.get("copy", "a").read() == b"last", ran.err
    assert atoll(*WAIT).code == atoll(*line).code == 0
    assert atoll(*line, "--at", then).code == 7


def test_a_bucket_that_comes_back_with_an_expiry_date_is_warned_of(backed: Backed) -> None:
    atoll, client, target = backed
    client.set_lifecycle(
        "docs", {"rules": [{"id": "old", "enabled": True, "expire": {"date": "2100-01-01"}}]}
    )
    line = (*target.restore, "docs", "--at", atoll(*WAIT).json[0]["copied_up_to"])
    client.delete("docs", "a")
    client.delete_bucket("docs")
    assert "restored ones too" not in atoll(*line, "--into", "copy").err
    assert "deletes objects from 2100-01-01 on, restored ones too" in atoll(*line).err
