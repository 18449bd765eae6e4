"""Checkpoints tell a later run which versions were copied, so that it can leave deleted ones deleted (IMPORT-11).

A checkpoint is a tag on the target bucket, and holds for one source bucket and prefix. Format: docs/internals/formats.md.
"""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import NamedTuple

from tools.importing.histories import Version

TAG_PREFIX = "atoll-import-"
BEGUN = "begun"
"""Stands in for a checkpoint until a pass completes, so that an interrupted import differs from one whose tags are lost."""
MAX_MISSED = 20
"""The digests of this many keys fit into a tag."""
NEVER = datetime.min.replace(tzinfo=UTC)
INSTANT = timedelta(microseconds=1)


class Checkpoint(NamedTuple):
    """All versions that the source dates up to `until` were copied, except those of the `missed` keys."""

    until: datetime
    versions: bool
    """Whether the pass has looked at old versions and delete markers."""
    missed: tuple[str, ...]
    """Digests of keys."""

    @staticmethod
    def of(newest: datetime, missed: Mapping[str, datetime], *, versions: bool) -> Checkpoint:
        """`missed` has each key's oldest version that may lack a copy. With too many, the checkpoint ends earlier."""
        keys = sorted((key for key in missed if missed[key] <= newest), key=missed.__getitem__)
        until = missed[keys[MAX_MISSED]] - INSTANT if len(keys) > MAX_MISSED else newest
        return Checkpoint(until, versions, tuple(sorted(map(digest, keys[:MAX_MISSED]))))

    @staticmethod
    def read(text: str) -> Checkpoint | None:
        try:
            until, scope, *missed = text.split(" ")
            return Checkpoint(
                datetime.fromisoformat(until).astimezone(UTC), scope == "versions", tuple(missed)
            )
        except ValueError:
            return None

    @property
    def text(self) -> str:
        return " ".join((self.until.isoformat(), "versions" if self.versions else "latest", *self.missed))


def tag_name(bucket: str, prefix: str) -> str:
    """The source's address is no part of it, because one store can be reached under several."""
    return f"{TAG_PREFIX}{digest(f'{bucket}/{prefix}')}-{len(prefix)}"


def copied_until(tags: Mapping[str, str], bucket: str, current: Version) -> datetime:
    """The time up to which earlier passes have copied the versions of a key. `current` is its version at the source."""
    until = NEVER
    for name, text in tags.items():
        length, checkpoint = name.rpartition("-")[2], Checkpoint.read(text)
        if not (checkpoint and length.isdecimal() and name == tag_name(bucket, current.key[: int(length)])):
            continue
        if digest(current.key) not in checkpoint.missed and (checkpoint.versions or not current.marker):
            until = max(until, checkpoint.until)
    return until


def digest(text: str) -> str:
    return sha256(text.encode(errors="surrogatepass")).hexdigest()[:8]
