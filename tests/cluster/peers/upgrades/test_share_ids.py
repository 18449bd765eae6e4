"""Links without an id work through a rolling upgrade, and then belong to their files (GUEST-8)."""

from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import LEVEL, earlier_code, replace_code
from tests.support.waiting import wait_until


@pytest.mark.slow
def test_the_sweep_ties_the_links_of_an_older_ring_to_their_files(tmp_path: Path) -> None:
    world = ClusterWorld(tmp_path / "peers", 3, options=["--partition-power", "8", "--upkeep-every", "2s"])
    world.code = earlier_code(tmp_path / "earlier", LEVEL - 1)
    with closing(world):
        world.start_all()
        with world.client() as client:
            client.create_bucket("box")
            for key in ("a", "d/a"):
                client.put("box", key, b"old")
            paths = [
                urlsplit(client.share("box", "a").url).path,
                urlsplit(client.share("box", prefix="d/").url).path + "/a",
            ]

        def answers() -> set[bytes | int]:
            got = [
                world.call("GET", path, peer=peer, authorised=False) for path in paths for peer in range(3)
            ]
            return {answer.body if answer.status == 200 else answer.status for answer in got}

        for peer in range(3):
            replace_code(world, peer, None)
            with world.client(2) as client:
                for key in ("a", "d/a"):
                    client.put("box", key, b"%d" % peer)
                assert answers() == {b"%d" % peer}
                assert [entry.key for entry in client.list("box") if entry.size] == ["a", "d/a"]
        with world.client() as client:
            wait_until(lambda: len(list(client.list("box"))) == 3, "the sweep has stored the marker", 120.0)
            assert answers() == {b"2"}
            world.kill(1)
            for entry in list(client.list("box")):
                client.delete("box", entry.key)
            for key in ("a", "d/a"):
                client.put("box", key, b"private")
        world.start(1)
        world.wait_ready(1)
        assert answers() == {410}


@pytest.mark.slow
def test_the_upgrade_ends_the_link_to_which_the_release_gave_a_namesake(tmp_path: Path) -> None:
    release = earlier_code(tmp_path / "earlier", LEVEL)
    with ClusterWorld(tmp_path / "peers", options=["--partition-power", "8"], code=release) as world:

        def answers(path: str) -> list[bytes | int]:
            """Peer 0, which is upgraded first, is asked first."""
            got = [world.call("GET", path, peer=peer, authorised=False) for peer in range(3)]
            return [answer.body if answer.status == 200 else answer.status for answer in got]

        with world.client() as client:
            client.create_bucket("box")
            for key in ("kept", "d/other", "d/scan"):
                client.put("box", key, b"own")
            client.share(
                "box", prefix="d/"
            )  # its id goes to the last file, and after each deletion to another
            kept, ended = (urlsplit(client.share("box", key).url).path for key in ("kept", "d/scan"))
            client.delete("box", "d/scan")
            client.put("box", "d/scan", b"secret")
            client.delete("box", "d/other")
        assert answers(ended) == [b"secret"] * 3

        replace_code(world, 0, None)
        assert answers(ended)[0] == 410 and answers(kept) == [b"own"] * 3
        with world.client(1) as client:
            client.put("box", "kept", b"new")
            made_in_between = urlsplit(client.share("box", "kept").url).path
        for peer in (1, 2):
            assert answers(kept) == answers(made_in_between) == [b"new"] * 3
            replace_code(world, peer, None)
        assert answers(kept) == answers(made_in_between) == [b"new"] * 3 and answers(ended) == [410] * 3
