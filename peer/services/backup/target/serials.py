"""Names and lists serials: numbered empty files that show how far a cluster has written its backup.

`peer.services.backup.lineage` has the rules for writing and checking them.

Serials are spread over folders by number. Old ones are deleted, and a store with versioning keeps a delete marker for
each, so listing a single folder would become slower and slower.
"""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from peer.services.backup.target.control import ROOT
from peer.services.backup.target.names import TIME_PATTERN, time_from_name, time_to_name
from peer.services.backup.target.store import Store

SERIALS: Final = f"{ROOT}serials/"
SERIALS_PER_FOLDER: Final = 100
_FILE_NAME: Final = re.compile(rf"/(\d{{12}})_({TIME_PATTERN})_([0-9a-f]{{16}})\Z", re.ASCII)


class Serial(NamedTuple):
    number: int
    time_us: int
    """The time of the cluster's last claim, or of an operator's confirmation."""
    nonce: int

    def name(self, cluster: str) -> str:
        return f"{_folder(cluster, self.number)}{self.number:012d}_{time_to_name(self.time_us)}_{self.nonce:016x}"


async def read_serials(store: Store, cluster: str, near: Iterable[int] = ()) -> list[Serial]:
    """Return a cluster's serials, sorted. With `near`, list only the folders that hold those numbers."""
    serials = []
    for folder in sorted({_folder(cluster, number) for number in near}) or [f"{SERIALS}{cluster}/"]:
        async for page in store.list(folder):
            for entry in page:
                if (match := _FILE_NAME.search(entry.name)) and (
                    time_us := time_from_name(match[2])
                ) is not None:
                    serials.append(Serial(int(match[1]), time_us, int(match[3], 16)))
    return sorted(serials)


def _folder(cluster: str, number: int) -> str:
    return f"{SERIALS}{cluster}/{number // SERIALS_PER_FOLDER:010d}/"
