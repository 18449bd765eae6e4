"""The step of a restore that deletes later objects takes only the version that the backup has."""

from contextlib import suppress
from types import SimpleNamespace

import pytest

from atoll.errors import Conflict
from peer.gateway.api.operators.restore import _delete
from peer.objects.heads import NEVER, version_at
from peer.services.backup.restore.steps import Entry
from tests.support.objects.versioned import KEY, Versioned, simulate
from tests.support.replication.world import SimPeers


@pytest.mark.parametrize(
    ("case", "left"), [("saved", None), ("dry", b"saved"), ("replaced", b"new"), ("being replaced", b"new")]
)
def test_only_the_saved_version_is_deleted(case: str, left: bytes | None) -> None:
    async def scenario(world: SimPeers, it: Versioned) -> None:
        async def find(*name, **more):
            if case == "replaced":
                await it.put(it.b, b"new")
            found = await it.a.find(*name, **more)
            if case == "being replaced":
                await it.put(it.b, b"new")
            return found

        await it.put(it.a, b"saved")
        entry = Entry("bucket", KEY.decode(), {}, version_at((await it.a.find("bucket", KEY)).head.place))
        call = SimpleNamespace(objects=SimpleNamespace(find=find, delete=it.a.delete))
        with suppress(Conflict):
            await _delete(call, case == "dry", entry)
        assert await it.get(it.a) == left

    simulate(scenario, NEVER)
