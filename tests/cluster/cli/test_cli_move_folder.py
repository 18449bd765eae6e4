"""`atoll mv -r --rename`, which the cluster carries out."""

from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest

from atoll.client import Client, MovePreview
from atoll.client.methods.moves import MoveStep
from tests.support.cli.runner import Atoll
from tests.support.cluster.held_moves import BATCH, held, world_with_held_moves
from tests.support.cluster.world import ClusterWorld
from tools.cli.data import move_folder
from tools.clikit.exits import INTERRUPTED, NOT_FOUND, PARTLY, REFUSED, USAGE
from tools.clikit.progress import Steps

MV = ("mv", "-r", "--rename")


def keys(client: Client, bucket: str) -> list[str]:
    return [info.key for info in client.list(bucket)]


def test_options_and_exit_codes(cluster: ClusterWorld, bucket: str, atoll: Atoll) -> None:
    atoll.use_real(cluster, 0)
    old, new = f"{bucket}/old", f"{bucket}/new"
    with cluster.client() as client:
        for key in ("old/a", "old/b", "new/b"):
            client.put(bucket, key, key.encode())
        for code in (PARTLY, REFUSED):
            ran = atoll(*MV, "--if-none-match", "*", old, new)
            assert ran.code == code and f"{old}/b: the new name belongs to another file" in ran.err
        assert atoll(*MV, "--jobs", "2", old, new).code == 0
        assert client.get(bucket, "new/b").read() == b"old/b"
        assert [move.moved for move in client.moves() if move.bucket == bucket] == [1, 0, 1]
        assert atoll(*MV, old, new).code == NOT_FOUND
        assert atoll(*MV, new, f"{new}/inner").code == USAGE
        assert sorted(atoll(*MV, "-o", "name", new, old).lines) == keys(client, bucket) == ["old/a", "old/b"]


@pytest.mark.parametrize(("folder", "code"), [("old/", NOT_FOUND), ("", 0)])
def test_a_move_of_nothing_fails_unless_it_is_of_an_empty_bucket(folder: str, code: int) -> None:
    move = Mock(
        steps=[MoveStep(folder, "new/", True)], moved=0, left=0, was_public=0, problems=[], reason=None
    )
    assert move_folder._report(move, []) == code


@pytest.mark.parametrize("size", [1000, 5 << 30])
def test_it_asks_if_the_backup_will_send_much_again(
    cluster: ClusterWorld, bucket: str, atoll: Atoll, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    atoll.use_real(cluster, 0)
    cluster.call("PUT", f"/v1/buckets/{bucket}/objects/old/a", b"x")
    monkeypatch.setattr(Client, "preview_move", lambda *_, **__: MovePreview(1, size, True, size, None))
    ran = atoll(*MV, f"{bucket}/old", f"{bucket}/new")
    if size > 1000:
        assert ran.code == 6 and "The backup will send 5" in ran.err
        ran = atoll(*MV, f"{bucket}/old", f"{bucket}/new", "--yes")
    assert ran.code == 0


@pytest.mark.slow
def test_an_interrupted_command_is_joined_again_outlives_its_peer_and_can_stop_the_move(
    tmp_path: Path, atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    actions, advance = [], Steps.advance

    def act_half_way(steps: Steps, count: int) -> None:
        advance(steps, count)
        if steps.done == BATCH and actions:
            actions.pop()()

    def interrupt() -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(Steps, "advance", act_half_way)
    with world_with_held_moves(tmp_path) as world, world.client() as client, ExitStack() as hold:
        atoll.use_real(world, 0)
        client.create_bucket("box")
        for number in range(10):
            client.put("box", f"old/{number}", b"x")
        hold.enter_context(held(tmp_path))
        actions.append(interrupt)
        ran = atoll(*MV, "box/old", "box/new", "--endpoint", world.api_url(0))
        assert ran.code == INTERRUPTED and "the cluster continues the move" in ran.err
        assert atoll(*MV, "box/old", "box/other").code == REFUSED

        actions.append(lambda: (world.kill(0), hold.close()))
        actions.append(lambda: None)  # a client learns the other peers with its second request
        ran = atoll(*MV, "box/old", "box/new")
        assert ran.code == 0 and "already running" in ran.err and "moved 10 objects" in ran.err
        assert keys(client, "box") == [f"new/{number}" for number in range(10)] and len(client.moves()) == 1

        atoll.use_real(world, 1)
        hold.enter_context(held(tmp_path))
        actions.append(interrupt)
        monkeypatch.setattr(move_folder, "can_ask", lambda: True)
        ran = atoll(*MV, "box/new", "box/old", stdin=b"y\n")
        assert ran.code == PARTLY and "moved 4 objects" in ran.err and "has stopped" in ran.err
