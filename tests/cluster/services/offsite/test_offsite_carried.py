"""Goal: real stores take every name, and rclone carries a target from S3 to a folder and back without harm."""

import asyncio
import subprocess
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from peer.services.backup.target.marks import Marks
from peer.services.backup.target.opening import open_store
from peer.services.backup.target.store import Address, Credentials
from tests.support.backup.copier_world import ODD_KEYS, CopierWorld
from tests.support.importing import other_stores
from tests.support.s3.comparison import Account
from tests.support.s3.programs import found


@pytest.mark.outside
@pytest.mark.parametrize("server", [other_stores.minio, other_stores.garage])
def test_rclone_carries_a_target_to_a_folder_and_back(
    server: Callable[[Path], AbstractContextManager[Account]], tmp_path: Path
) -> None:
    rclone = found("rclone") or pytest.skip("rclone is missing; make test-deps installs it")
    longest = "copy/" + "p" * 63

    async def story(account: Account) -> None:
        keys = Credentials(account.access, account.secret, account.region)
        environment = {
            "HOME": str(tmp_path), "RCLONE_CONFIG_S_TYPE": "s3", "RCLONE_CONFIG_S_PROVIDER": "Other",
            "RCLONE_CONFIG_S_ENDPOINT": account.url, "RCLONE_CONFIG_S_REGION": account.region,
            "RCLONE_CONFIG_S_ACCESS_KEY_ID": account.access, "RCLONE_CONFIG_S_SECRET_ACCESS_KEY": account.secret,
        }  # fmt: skip
        world = CopierWorld(store=open_store(Address.parse(f"{account.url}/{longest}"), keys))
        await world.found()
        for key in [*ODD_KEYS, b"deleted"]:
            world.put(key, key)
            await world.sync(key)
        world.remove(b"deleted")
        await world.sync(b"deleted")
        await world.store.close()
        for way in ((f"s:{longest}", str(tmp_path / "disk")), (str(tmp_path / "disk"), "s:copy/back")):
            command = [rclone, "copy", "--s3-no-check-bucket", *way]
            await asyncio.to_thread(subprocess.run, command, env=environment, check=True, timeout=120)
        for place in (f"{account.url}/{longest}", str(tmp_path / "disk"), f"{account.url}/copy/back"):
            carried = CopierWorld(store=open_store(Address.parse(place), keys))
            carried.keys = world.keys
            (await Marks.read(carried.store)).require_writer("id-one", "one", 0)
            assert await carried.restored() == {key: [key] for key in ODD_KEYS}
            assert [key for key in world.keys if (await carried.sync(key)).files] == []
            carried.put(b"deleted", b"again")
            assert (await carried.sync(b"deleted")).files == 2
            carried.remove(b"deleted")
            await carried.store.close()

    with server(tmp_path) as account:
        account.do("PUT", "copy")
        asyncio.run(story(account))
