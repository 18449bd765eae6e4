"""Shares with people while a peer is dead."""

from pathlib import Path

import pytest

from atoll.client import Client
from atoll.errors import Denied, NotFound
from tests.support.cluster.ring_changes import wait_settled
from tests.support.cluster.world import PATIENCE_S, ClusterWorld

pytestmark = pytest.mark.slow


def test_a_peer_that_was_dead_obeys_what_became_of_shares_at_once(tmp_path: Path) -> None:
    """Goal (PEOPLE-1): meanwhile one share was revoked, one made, and an editor renamed what a third one opens."""
    with ClusterWorld(tmp_path, 3) as world, world.client() as root:
        wait_settled(world, [0, 1, 2], 3)
        for name in ("ann", "bob", "cat"):
            root.create_user(name)
            root.give_access_key(name, f"the-secret-of-{name}", user=name)

        def client(name: str, peer: int) -> Client:
            secret = f"the-secret-of-{name}"
            return Client(
                world.api_url(peer), access_key=name, secret_key=secret, patience_s=PATIENCE_S, pin=True
            )

        def reads(name: str, peer: int, key: str) -> bool:
            with client(name, peer) as reader:
                try:
                    return reader.get("home", key).read() == b"x"
                except Denied, NotFound:
                    return False

        with client("ann", 0) as ann, client("bob", 1) as bob:
            ann.create_bucket("home", shards=1)
            ann.set_versioning("home", enabled=True)
            for key in ("old", "new", "trip/day/a"):
                ann.put("home", key, b"x")
            old = ann.share_with("home", "old", user="cat")
            ann.share_with("home", prefix="trip/day/", user="cat")
            ann.share_with("home", prefix="trip/", user="bob", edit=True)
            assert reads("cat", 2, "old") and not reads("cat", 2, "new")

            world.kill(2)
            ann.revoke_share(old.id)
            ann.share_with("home", "new", user="cat")
            assert not reads("cat", 1, "old") and reads("cat", 1, "new")
            assert not bob.announce_moves("home", {"trip/day/": "trip/monday/"}, "begin")
            bob.move("home", "trip/day/a", "home", "trip/monday/a", rename=True)
            bob.put("home", "trip/day/other", b"x")

        world.restart(2)
        world.kill(0)
        keys = ("old", "new", "trip/day/other", "trip/monday/a")
        assert [key for key in keys if reads("cat", 2, key)] == ["new", "trip/monday/a"]
