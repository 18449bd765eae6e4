"""What the fixtures hold that earlier versions have made and that cannot be made again (docs/internals/formats.md)."""

import weakref
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

from tests import FIXTURES
from tests.support.cluster.world import ClusterWorld
from tests.support.released import kept_data
from tests.support.released.tags_fixture import master_key
from tests.support.waiting import wait_until
from tools.dev.layout import reserve

KIB, MIB = 1 << 10, 1 << 20
PASSWORD = "correct horse battery staple 7"


def body(name: object, size: int) -> bytes:
    """Bytes that compress well, although no two chunks of 64 KiB are the same."""
    blocks = (f"{name} {number} ".encode().ljust(64 * KIB, b".") for number in range(size // (64 * KIB) + 1))
    return b"".join(blocks)[:size]


def use_ports(world: ClusterWorld, first: int) -> None:
    """Reserve the ports that a stored ring names. They lie below those of other tests."""

    def is_reserved() -> bool:
        if held := reserve(first):
            weakref.finalize(world, held.close)
        return held is not None

    wait_until(is_reserved, "no other run has the ports")
    world.layout = replace(world.layout, port=first)


LEVEL_2, LEVEL_2_PORT = FIXTURES / "level-2.tar.xz", 8600
LEVEL_3, LEVEL_3_PORT = FIXTURES / "level-3.tar.xz", 8700
OBJECTS = {
    f"key-{number}": body(number, size) for number, size in enumerate((0, 9, 900, 70_000, 200_000) * 3)
}
"""In the bucket "kept" of both clusters."""
DIARY = [body("first", 100_000), b"second"]
"""The versions of "kept/diary", below a delete marker."""
LATE = body("late", 100_000)
"""Of "kept/late", which was put last, while one peer was dead."""
PART = body("part", 150_000)
"""The only part of the open upload "kept/open"."""
TAGS = [{"Key": "year", "Value": "2026"}]
"""Of "kept/key-1"."""
SECRET = body("secret", 30_000)
"""Of "sealed/secret", which is encrypted. Only level 3 has it, and the policy of "kept" below."""
PUBLIC = """{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", \
"Resource": "arn:aws:s3:::kept/key-*"},
{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::kept/secret"}]}"""

UPGRADED = FIXTURES / "upgraded.tar.xz"
TARGET = "/proc/self/cwd/target"
"""The stored address of the backup. A test chooses the folder by its working directory."""
CHUNKS = {key: body(key, 70_000) for key in ("without sums", "with sums")}
"""In the buckets "plain" and "sealed"."""
TWICE = """{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::*",
"Condition": {"StringLike": {"aws:Referer": "a*"}, "StringLike": {"aws:UserAgent": "*"}}}]}"""
"""The policy of "plain"."""
OLD = {"replaced": b"old", "deleted": b"there"}
NEW = {"replaced": b"new", "added": b"added"}
LATEST = NEW | {f"more-{number}": b"%d" % number for number in range(40)}
"""The states of the bucket "docs"."""

PREALLOCATED = FIXTURES / "btrfs-preallocated.tar.xz"
UNCOUNTED = FIXTURES / "btrfs-uncounted.tar.xz"
SIZES = [3 * MIB] * 100 + [100_000] * 100 + [MIB] * 2
"""Of the objects "disk/0" and so on. All but every tenth were deleted."""


@contextmanager
def lone_peer(home: Path, **environment: str) -> Iterator[ClusterWorld]:
    """Run the directory "peer-1" of `home` on free ports."""
    with closing(ClusterWorld(home, 1, replicas=1, environment=master_key(home) | environment)) as world:
        kept_data.start(world)
        yield world
