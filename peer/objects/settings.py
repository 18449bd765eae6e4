"""Settings of buckets that need not take effect at once: lifecycle rules, and what S3 stores with a bucket.

Each setting is a register of its own, named by the bucket's id and the name of the setting. A bucket that is created again
under the same name has another id, so it has none of the old settings. `upkeep` deletes the registers of deleted buckets.

    row key      table SYSTEM, space SETTINGS, shard of the bucket's id | bucket id 8 | name of the setting
    payload      [1], and the content beside it
"""

from typing import Final

import msgpack

from atoll.errors import Corrupt, Invalid
from peer.objects.buckets import Buckets
from peer.objects.heads import Bucket
from peer.replication.keys import SYSTEM, Space
from peer.replication.registers.coordinator import Assign, Current
from peer.replication.replica import Replica

SETTINGS_ID: Final = (9).to_bytes(8, "big")
SHARDS: Final = 64
MAX_BYTES: Final = 256 << 10
_PAYLOAD: Final = bytes(msgpack.packb([1]))


class Settings:
    def __init__(self, replica: Replica, buckets: Buckets) -> None:
        self._replica = replica
        self._buckets = buckets

    async def get(self, bucket: str, name: str) -> bytes | None:
        return await self.of(await self._buckets.find(bucket), name)

    async def of(self, bucket: Bucket, name: str) -> bytes | None:
        current = await self._replica.registers.read(self._row(bucket, name), want_side=True)
        if current.payload is None:
            return None
        if current.payload != _PAYLOAD:
            raise Corrupt(
                f"the setting {name!r} of a bucket has a format this version does not know; upgrade this peer"
            )
        return current.side or b""

    async def set(self, bucket: str, name: str, content: bytes | None) -> None:
        """Change a setting; None removes it."""
        if content is not None and len(content) > MAX_BYTES:
            raise Invalid(
                f"the setting {name!r} has {len(content):,} bytes; at most {MAX_BYTES:,} are kept with a bucket",
                code="EntityTooLarge",
            )
        known = await self._buckets.find(bucket)
        wanted = Assign(None) if content is None else Assign(_PAYLOAD, content)

        def judge(_: Current) -> Assign:
            return wanted

        await self._replica.registers.change(self._row(known, name), judge)

    def _row(self, bucket: Bucket, name: str) -> bytes:
        space = settings_space(self._replica.epoch.partition_power)
        return space.prefix(space.shard_of(bucket.id)) + bucket.id + name.encode()


def settings_space(partition_power: int) -> Space:
    return Space(SYSTEM, SETTINGS_ID, SHARDS, partition_power)
