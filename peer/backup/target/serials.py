"""The empty files by which a target shows how far a cluster has written it (`peer.backup.lineage`).

They lie in folders of BLOCK numbers. A store with versions keeps a delete marker for each, and would list one folder ever
more slowly.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from peer.backup.target.marks import ROOT
from peer.backup.target.names import TIME_PATTERN, time_from_name, time_to_name
from peer.backup.target.store import Store

SERIALS: Final = f"{ROOT}serials/"
SERIALS_PER_FOLDER: Final = 100
_FILE: Final = re.compile(rf"/(\d{{12}})_({TIME_PATTERN})_([0-9a-f]{{16}})\Z", re.ASCII)


class Serial(NamedTuple):
    number: int
    time_us: int
    """That of the cluster's last claim, or of a confirmation."""
    nonce: int

    def name(self, cluster: str) -> str:
        return f"{_folder(cluster, self.number)}{self.number:012d}_{time_to_name(self.time_us)}_{self.nonce:016x}"


async def read_serials(store: Store, cluster: str, near: Iterable[int] = ()) -> list[Serial]:
    """A cluster's serials in their order: those in the folders of the numbers `near`, or else all."""
    serials = []
    for folder in sorted({_folder(cluster, number) for number in near}) or [f"{SERIALS}{cluster}/"]:
        async for page in store.list(folder):
            for entry in page:
                if (name := _FILE.search(entry.name)) and (time_us := time_from_name(name[2])) is not None:
                    serials.append(Serial(int(name[1]), time_us, int(name[3], 16)))
    return sorted(serials)


def _folder(cluster: str, number: int) -> str:
    return f"{SERIALS}{cluster}/{number // SERIALS_PER_FOLDER:010d}/"
