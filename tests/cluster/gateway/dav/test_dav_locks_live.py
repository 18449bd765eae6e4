"""WebDAV locks on real peers."""

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.dav.client import Dav
from tests.support.dav.locks import lockinfo


@pytest.mark.slow
def test_a_lock_outlives_the_death_of_its_peer_and_of_all(tmp_path) -> None:
    with ClusterWorld(tmp_path) as world:
        first, second, third = (Dav(world.api_url(n), ":".join(world.credentials)) for n in range(3))
        assert world.call("PUT", "/v1/buckets/box").status == 201
        token = first.ask("LOCK", "box/a", lockinfo()).headers["lock-token"]
        world.kill(0)
        assert second.ask("PUT", "box/a", b"1").status == third.ask("LOCK", "box/", lockinfo()).status == 423
        assert third.ask("PUT", "box/a", b"2", if_=f"({token})").status == 204
        world.kill(1)
        world.kill(2)
        world.start_again()
        assert first.ask("DELETE", "box/a").status == 423
        assert second.ask("UNLOCK", "box/a", lock_token=token).status == 204
        assert first.ask("DELETE", "box/a").status == 204
