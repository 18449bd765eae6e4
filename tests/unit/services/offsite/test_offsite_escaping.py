"""Goal: ESCAPE-1 and ESCAPE-2, at a target that hides folders as SeaweedFS does."""

import asyncio
import json
import re
from collections.abc import AsyncIterator

from hypothesis import given
from hypothesis import strategies as st

from peer.services.backup.target.claims import read_claims, write_claim
from peer.services.backup.target.escaping import ESCAPE_MARK, EscapingStore
from peer.services.backup.target.names import folder_of, prefix_of
from peer.services.backup.target.store import Entry, Store
from tools.lab.sim.backup.target import MemoryStore

PIECES = [b".uploads", b".versions", b"%2Euploads", b"%2Eversions", b"a", b".", b"/", b"/", b"y" * 90]
keys = st.lists(st.sampled_from(PIECES), min_size=1, max_size=8).map(b"".join)
HIDDEN = folder_of("site", b".uploads/z") + "file"


class Hiding(MemoryStore):
    async def list(self, prefix: str, retry: object = None) -> AsyncIterator[list[Entry]]:
        async for page in super().list(prefix):
            yield [one for one in page if not re.search(r"(^|/)\.uploads/|\.versions/", one.name)]


async def listed(store: Store, prefix: str) -> list[str]:
    return sorted([one.name async for page in store.list(prefix) for one in page])


@given(st.sampled_from(["site", "app.versions"]), st.sets(keys, min_size=1, max_size=5), st.booleans())
def test_every_key_is_listed_and_only_a_hiding_target_gets_escapes(
    area: str, every: set[bytes], hides: bool
) -> None:
    target = Hiding() if hides else MemoryStore()
    writer, names = EscapingStore(target, writes=True), {folder_of(area, key) + "file": key for key in every}

    async def main() -> None:
        for name, key in names.items():
            await writer.put(name, key)
        for name, key in names.items():
            reader = EscapingStore(target, writes=False)
            assert name in await listed(reader, prefix_of(area, key)) and await reader.read(name, 1000) == key
        assert await listed(reader, f"{area}/") == sorted(names) and f"{area}/" in await reader.folders("")
        assert hides or target.files.keys() == names.keys()
        for name in names:
            await writer.delete(name)
        assert target.files.keys() <= {ESCAPE_MARK}

    asyncio.run(main())


def test_the_claims_of_a_marked_target_cover_no_bucket_for_older_readers() -> None:
    target = Hiding()
    leader, worker, reader = (EscapingStore(target, writes=writes) for writes in (True, True, False))

    async def main() -> None:
        assert await listed(reader, "site/.uploads/") == [] and not target.log
        before = await write_claim(leader, 1)
        await worker.put(HIDDEN, b"")
        after = await write_claim(leader, 2, ["site"])
        older = [json.loads(target.files[name].data)["buckets"] for name in (before, after)]
        assert older[0] == [] and len(older[1]) == 1 and "upgrade" in older[1][0]
        assert (await read_claims(reader)).selected.buckets == ("site",)

        del target.files[ESCAPE_MARK]
        assert await listed(EscapingStore(target, writes=False), "site/") == [HIDDEN]
        await write_claim(leader, 3)
        assert ESCAPE_MARK in target.files

    asyncio.run(main())
