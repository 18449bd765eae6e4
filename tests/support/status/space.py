"""Steps for the tests of the table of space, with real peers."""

import os
import random
from collections.abc import Callable

from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

MIB = 1 << 20
PATIENCE_S = 120.0


def noise(size: int) -> bytes:
    """Bytes that neither compress nor equal any others."""
    return os.urandom(size)


def text(size: int) -> bytes:
    """Bytes that compress to about half."""
    return random.randbytes(size // 2).hex().encode()


def begin_upload(
    world: ClusterWorld, path: str, parts: int, size: int, headers: dict[str, str] | None = None
) -> str:
    """Send parts to BUCKET/KEY. Return the URL of the upload, which is left unfinished."""
    url = "/v1/buckets/{}/uploads/{}".format(*path.split("/", 1))
    url += "?upload=" + world.call("POST", url, None, headers).json["upload"]
    for number in range(1, parts + 1):
        assert world.call("PUT", f"{url}&part={number}", noise(size), headers).status == 200
    return url


def rows_when(
    world: ClusterWorld, holds: Callable[[dict[str, int]], bool], caveat: str = ""
) -> dict[str, int]:
    """Wait for a table whose rows satisfy `holds`, and whose caveat begins with `caveat` or, by default, is empty."""
    rows: dict[str, int] = {}
    seen = [""]

    def is_there() -> bool:
        space = world.json_of("/v1/cluster")["space"]
        rows.update({row["code"]: row["bytes"] for row in space["rows"]})
        seen[0] = space["caveat"]
        fits = seen[0].startswith(caveat) if caveat else not seen[0]
        return bool(space["rows"]) and fits and holds(rows)

    try:
        wait_until(is_there, "the table is as expected", PATIENCE_S)
    except AssertionError as error:
        raise AssertionError(f"{error}: {rows} {seen[0]}") from None
    return rows


def expect(world: ClusterWorld, caveat: str = "", **expected: float) -> dict[str, int]:
    """Wait for these rows. Those that are measured on the disks include the headers and padding of records."""

    def holds(rows: dict[str, int]) -> bool:
        return all(
            abs(rows[code] - size) <= (0.03 * size if code in ("redundancy", "deleted") else 0)
            for code, size in expected.items()
        )

    return rows_when(world, holds, caveat)
