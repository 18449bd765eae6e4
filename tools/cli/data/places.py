"""Names on the command line that mean a folder on this machine or a place in a bucket."""

import os
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import click

from atoll.client.sync import Client
from atoll.errors import Invalid, NotFound
from tools.clikit import session
from tools.clikit.common_options import current
from tools.clikit.session import SCHEMES, split_target

_PATHS = ("/", "./", "../", "~/")
"""The beginnings of names that can only be paths on this machine."""


@dataclass(frozen=True, slots=True)
class Below:
    """All objects of a bucket whose keys begin with `prefix`, which is "" or ends in `/`."""

    bucket: str
    prefix: str

    def __str__(self) -> str:
        return f"{self.bucket}/{self.prefix}"

    def overlaps(self, other: Below) -> bool:
        """Whether an object could be in both places."""
        alike = self.prefix.startswith(other.prefix) or other.prefix.startswith(self.prefix)
        return self.bucket == other.bucket and alike


def is_path(name: str) -> bool:
    """Whether a name can only be a local path, and not a place in a bucket."""
    if sys.platform == "win32" and re.match(r"[A-Za-z]:|[^/]*\\", name):
        return True
    return name in (".", "..", "~") or name.startswith(_PATHS)


def local_names(names: Sequence[str], recursive: bool) -> list[bool]:
    """Which of the sources and the target of `cp` are on this machine.

    Explicit paths such as ./x and `-` are local. A bare name is local if it exists here or the other side has s3://,
    unless it can mean something in a bucket: the bucket always wins. Only bare names need a request to the cluster.
    """

    @cache
    def may_be_bucket(bucket: str) -> bool:
        current().resolved = current().resolved or session.resolve(current())
        with session.connect() as client:
            try:
                client.bucket(bucket)
            except Invalid as problem:
                return problem.code not in ("NoSuchBucket", "InvalidBucketName")
        return True

    def is_local(name: str, other: str, needs_key: bool) -> bool:
        if is_path(name) or name == "-":
            return True
        if not name or name.startswith(SCHEMES) or not (os.path.lexists(name) or other.startswith(SCHEMES)):
            return False
        bucket, key = split_target(name)
        if key and not os.path.isdir(bucket):
            return False  # more likely a mistyped bucket than a folder to create
        return (needs_key and not key) or not may_be_bucket(bucket)

    sources = [is_local(name, names[-1], not recursive) for name in names[:-1]]
    return [*sources, is_path(names[-1]) if any(sources) else is_local(names[-1], names[0], False)]


def below(name: str) -> Below:
    """Parse BUCKET[/KEY] as a folder in a bucket, adding a final `/` to the key if it lacks one."""
    bucket, prefix = split_target(name)
    return Below(bucket, f"{prefix}/" if prefix and not prefix.endswith("/") else prefix)


def resolve(client: Client, source: str, target: str) -> tuple[Path | Below, Path | Below]:
    """Interpret `source` and `target`, each as a local path or a place in a bucket. At most one may be local.

    An explicit path such as `./x` is not checked. Any other name must be an existing folder or lie in an existing bucket.
    """
    meanings = {name: _meanings(client, name) for name in (source, target)}
    candidates = [
        (first, second)
        for first in meanings[source]
        for second in meanings[target]
        if not (isinstance(first, Path) and isinstance(second, Path)) and first != second
    ]
    if len(candidates) == 1:
        return candidates[0]
    if candidates:
        name = next(name for name, options in meanings.items() if len(options) > 1)
        raise click.UsageError(
            f"{name!r} is both a folder here and a place in a bucket: write ./{name} for the folder,"
            f" {SCHEMES[0]}{name} for the bucket"
        )
    if all(meanings.values()):
        same = (
            "source and target are the same"
            if meanings[source] == meanings[target]
            else "both are folders here"
        )
        raise click.UsageError(f"{same}; one of the two must be BUCKET[/PREFIX]")
    name = next(name for name, options in meanings.items() if not options)
    if Path(name).is_file():
        raise click.UsageError(f"{name} is a file; for single files use `atoll put` and `atoll get`")
    folder = (
        "" if name.startswith(SCHEMES) else f", and no folder {name!r} here; for a new folder write ./{name}"
    )
    raise NotFound(f"there is no bucket {below(name).bucket!r}{folder}", code="NoSuchBucket")


def _meanings(client: Client, name: str) -> list[Path | Below]:
    """What a name can mean: an existing local folder, a place in an existing bucket, both or neither."""
    if not name:
        raise click.UsageError("an empty name; write BUCKET[/PREFIX], or `.` for this folder")
    if is_path(name):
        return [Path(name).expanduser()]
    meanings: list[Path | Below] = []
    if not name.startswith(SCHEMES) and Path(name).is_dir():
        meanings.append(Path(name))
    place = below(name)
    try:
        client.bucket(place.bucket)
    except Invalid as problem:
        if isinstance(problem, NotFound) or problem.code == "InvalidBucketName":
            return meanings
        raise
    return [*meanings, place]
