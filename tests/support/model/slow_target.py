"""A backup's folder that is slow for some keys. The test and the peers share a file of rules."""

import asyncio
import json
from pathlib import Path
from typing import Literal

from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.store import TargetError

Trouble = Literal["stalls", "stalls_early", "slow", "fails"]
"""`stalls_early` holds the listing with which a copy begins, so the peer has not yet read the key."""
SLOW_S = 0.5


def rules_of(target: Path) -> dict[str, Trouble]:
    """By the beginning of names at the target."""
    file = target.with_suffix(".rules")
    return json.loads(file.read_text()) if file.exists() else {}


def set_rules(target: Path, rules: dict[str, Trouble]) -> None:
    (draft := target.with_suffix(".draft")).write_text(json.dumps(rules))
    draft.replace(target.with_suffix(".rules"))


def install(target: Path) -> None:
    put_stream, list_files = FolderStore.put_stream, FolderStore.list

    def troubles(name: str) -> set[Trouble]:
        return {trouble for start, trouble in rules_of(target).items() if name.startswith(start)}

    async def stall(name: str, trouble: Trouble) -> None:
        while trouble in troubles(name):  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    async def slow_put(store, name, *arguments):
        await stall(name, "stalls")
        if "slow" in troubles(name):
            await asyncio.sleep(SLOW_S)
        if "fails" in troubles(name):
            raise TargetError(f"cannot write {name}")
        await put_stream(store, name, *arguments)

    async def slow_list(store, prefix, retry=None):
        await stall(prefix, "stalls_early")
        async for page in list_files(store, prefix, retry):
            yield page

    FolderStore.put_stream, FolderStore.list = slow_put, slow_list
