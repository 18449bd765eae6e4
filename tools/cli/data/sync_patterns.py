"""The patterns of `sync --exclude` and `find --name`. As in rsync, `*` stays within a name; only `**` crosses folders.

Other programs, such as `aws s3 sync`, let `*` cross folders. A user who expects that would upload or delete files that
they meant to leave out, so a run is refused where the two readings differ. A leading `/` is rsync's syntax, so such a
pattern is taken as written.
"""

import os
import re
import shlex
from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from glob import escape, iglob
from itertools import product
from pathlib import Path

import click

from tools.cli.data.places import Below
from tools.clikit.session import SCHEMES

_TOPS = ("/", "./", "/./")
"""A pattern that begins with one of these matches only from the top."""


def is_excluded(patterns: Sequence[str], path: str) -> bool:
    """Whether a pattern matches the path or a folder above it. The path of a folder ends in `/`."""
    return any(_matches(path, pattern, _fits) for pattern in patterns)


def has_name(patterns: Sequence[str], key: str) -> bool:
    """Whether a pattern matches the last name of the key or, if the pattern has a slash, the whole key."""
    path = key.removesuffix("/")
    for pattern in patterns:
        subject = path if "/" in pattern else path.rpartition("/")[2]
        if any(_fits(subject, variant.removeprefix("./").lstrip("/")) for variant in _variants(pattern)):
            return True
    return False


def refuse_ambiguous(patterns: Sequence[str], path: str) -> None:
    """Raise UsageError if this path, which is not excluded, would be if `*` crossed folders."""
    for pattern in patterns:
        if not pattern.startswith("/") and _matches(path, pattern, fnmatchcase):
            wide = re.sub(r"\*+", "**", pattern)
            if not is_excluded([wide], path):  # a `?` or `[...]` has matched the slash
                wide = f"/{escape(path)}"
            narrow = pattern.removeprefix("./") if "/" in pattern.rstrip("/") else f"**/{pattern}"
            raise click.UsageError(
                f"--exclude {pattern} does not match {path!r}, because `*` stays within a name. To leave that out, too, "
                f"write --exclude {shlex.quote(wide)}; to sync it, write --exclude {shlex.quote('/' + narrow)}"
            )


def refuse_whole_paths(patterns: Sequence[str], folder: Path | Below) -> None:
    """Raise UsageError for a pattern that names something in `folder` as other commands would, and not from its top."""
    if isinstance(folder, Path):
        tops = [f"{folder.absolute().as_posix()}/", f"{folder.resolve().as_posix()}/"]
    else:
        tops = [f"{scheme}{folder}" for scheme in SCHEMES]
        if folder.prefix:  # a bucket's name alone is too often that of a folder in it, as in `logs/*.gz`
            tops.append(str(folder))
    for pattern in patterns:
        path = os.path.expanduser(pattern)
        local = isinstance(folder, Path) and "/" in path.rstrip("/")
        if local and any(iglob(path)) and not any(iglob(path, root_dir=str(folder))):
            path = os.path.abspath(path)
        path = path.replace(os.sep, "/")
        if top := next(filter(path.startswith, tops), None):
            meant = shlex.quote("/" + path.removeprefix(top))
            raise click.UsageError(
                f"--exclude {pattern} would be looked for inside {folder}; write --exclude {meant}"
            )


@lru_cache(maxsize=1024)
def _variants(pattern: str) -> tuple[str, ...]:
    """The pattern with each `**/` kept or left out, because `**/` also stands for no folder at all."""
    first, *rest = re.split(r"(?<![^/])(?:\*\*/)+", pattern)
    return tuple(first + "".join(parts) for parts in product(*((part, f"**/{part}") for part in rest)))


def _matches(path: str, pattern: str, fits: Callable[[str, str], bool]) -> bool:
    """A pattern that ends in `/` matches only folders."""
    parts = path.split("/")[:-1] if pattern.endswith("/") else path.rstrip("/").split("/")
    paths = ["/".join(parts[:count]) for count in range(1, len(parts) + 1)]
    from_top = [top + subpath for top in _TOPS if pattern.startswith(top) for subpath in paths]
    names = from_top or {*parts, *paths}
    return any(fits(name, variant.rstrip("/")) for variant in _variants(pattern) for name in names)


def _fits(path: str, pattern: str) -> bool:
    """Like `fnmatchcase`, but each name of the pattern stands for one name of the path, or with `**` for several."""
    word, slash, rest = pattern.partition("/")
    if not slash:
        return fnmatchcase(path, word) and ("**" in word or "/" not in path)
    return fnmatchcase(path, pattern) and any(
        _fits(path[:at], word) and _fits(path[at + 1 :], rest) for at, sign in enumerate(path) if sign == "/"
    )
