"""Changes one profile in ~/.config/atoll/config.toml, and leaves the rest of the file as it is.

The file may contain comments and profiles that its user wrote. Each change is made under a lock, and replaces the file by
a rename. If it raises, the file stays as it is.
"""

import os
import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import tomlkit

from atoll.base.textfile import replace_privately
from atoll.client.profile import config_path, parse_config, text_of_config
from atoll.client.protocol.peers import normal_url
from atoll.errors import Invalid, NotFound
from tools.clikit.toml_edits import assign, checked_text

_BARE = re.compile(r"[A-Za-z0-9_-]+")


def write_profile(
    name: str,
    endpoints: Sequence[str],
    access_key: str | None,
    secret_key: str | None,
    make_default: bool = False,
    *,
    ca_file: str | None = None,
) -> str | None:
    """Create or replace a profile. Returns the name of the previous default profile, which `set_default` can restore;
    None if there was none. A replaced profile loses its session token.

    Atomic. The file gets mode 0600, its folder 0700 if that is new. Raises Invalid if the name or an endpoint is not
    valid, if only one key is given, or if the file cannot be edited safely; then nothing has changed.
    """
    check_name(name)
    table: dict[str, Any] = {"endpoints": [normal_url(url) for url in endpoints]}
    if access_key is not None or secret_key is not None:
        table |= {"access_key": access_key, "secret_key": secret_key}
    if ca_file is not None:
        table["ca_file"] = ca_file
    if not all(table.values()):
        raise Invalid("a profile needs an endpoint, and both keys or neither; none of them may be empty")
    with _editing() as document:
        before: str | None = document.unwrap().get("default")
        profiles = document.setdefault("profiles", {})
        if isinstance(profiles.get(name), dict):  # a new table would lose the comments up to the next one
            for entry in profiles[name].keys() - table.keys():
                del profiles[name][entry]
            for entry, value in table.items():
                assign(profiles[name], entry, value)
        else:
            profiles[name] = table
        if make_default:
            document["default"] = name
    return before


def set_token(name: str, token: str | None) -> None:
    """Store the token of a session in a profile; None removes it. The profile's keys stay, and are used again once
    there is no token. Raises as `set_entry`."""
    set_entry(name, "token", token)


def set_entry(name: str, entry: str, to: str | None) -> None:
    """Change one entry of a profile; None removes it. Raises NotFound if there is no such profile, Invalid if the file
    cannot be edited safely."""
    with _editing() as document:
        profile = document.get("profiles", {}).get(name)
        if profile is None:
            raise _no_profile(name)
        if to is None:
            profile.pop(entry, None)
        else:
            profile[entry] = to


def keep_file(name: str, content: bytes) -> Path:
    """Create or replace the file `name` beside the profile file, with mode 0600. Returns its path."""
    with _locked() as path:
        place = path.with_name(name)
        replace_privately(place, content)
    return place


def remove_profile(name: str) -> None:
    """Remove a profile. If it was the default, the file's `default` entry is removed, too. Raises NotFound if there is
    no such profile, Invalid if the file cannot be edited safely."""
    with _editing() as document:
        profiles = document.get("profiles", {})
        if name not in profiles:
            raise _no_profile(name)
        del profiles[name]
        if not document.get("profiles"):
            document.pop("profiles", None)
        if document.get("default") == name:
            del document["default"]


def set_default(name: str | None, *, only_if: str | None = None) -> bool:
    """Choose the default profile; None removes the default. With `only_if`, do so only if that profile is the default
    now.

    Returns whether the file was changed. Raises Invalid if it cannot be edited safely, NotFound if there is no profile of
    that name. With `only_if`, which restores an earlier default, a missing profile is no error: the default is removed.
    """
    with _editing() as document:
        if only_if is not None and document.get("default") != only_if:
            return False
        if name is not None and name not in document.get("profiles", {}):
            if only_if is None:
                raise _no_profile(name)
            name = None
        if document.get("default") == name:
            return False
        if name is None:
            del document["default"]
        else:
            document["default"] = name
        return True


def check_name(name: str) -> str:
    """Return `name`. Raises Invalid unless it consists of ASCII letters, digits, `-` and `_`, as it then needs no
    quotes in the file."""
    if not _BARE.fullmatch(name):
        raise Invalid(f"{name!r} is not a profile name; use letters, digits, - and _")
    return name


def _no_profile(name: str) -> NotFound:
    return NotFound(f"no profile {name!r} in {config_path()}", code="NoSuchProfile")


@contextmanager
def _editing() -> Iterator[tomlkit.TOMLDocument]:
    """Yield the content of the profile file, which is empty if there is no file, and store it if the block changes it."""
    with _locked() as path:
        text = text_of_config(path)
        parse_config(path, text)  # refuses what no command could read
        document = tomlkit.parse(text)
        yield document
        if tomlkit.dumps(document) != text:
            replace_privately(path, checked_text(document, str(path)).encode())


@contextmanager
def _locked() -> Iterator[Path]:
    """Lock the profile file against other writers until the block ends, and yield its path. Creates its folder if needed.
    Raises Invalid if the folder cannot be written."""
    path = config_path()
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock = os.open(path.with_name(path.name + ".lock"), os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as problem:
        raise Invalid(f"{path.parent} cannot be written: {problem.strerror}", code="InvalidProfile") from None
    try:
        if sys.platform == "win32":
            import msvcrt

            msvcrt.locking(lock, msvcrt.LK_LOCK, 1)
        else:
            import fcntl

            fcntl.flock(lock, fcntl.LOCK_EX)
        yield path
    finally:
        os.close(lock)
