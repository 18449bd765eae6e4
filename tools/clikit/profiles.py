"""Changes one profile in ~/.config/atoll/config.toml, and leaves the rest of the file as it is.

The file may contain comments and profiles that its user wrote, so a change replaces only the lines of one table. The result
is parsed and compared with the expected content. Only then it replaces the file, by a rename. If the file's layout does not
allow that, the file stays as it is and an error says so.
"""

from __future__ import annotations

import json
import os
import re
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from atoll.base.documents import BadDocument, parse_toml
from atoll.client.profile import config_path, parse_config, text_of_config
from atoll.client.protocol.peers import normal_url
from atoll.errors import Invalid, NotFound

_BARE = re.compile(r"[A-Za-z0-9_-]+")
_HEADER = re.compile(r"\s*\[")
_DEFAULT = re.compile(r"\s*default\s*=")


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
    with _editing() as (path, text):
        content = parse_config(path, text)
        before = content.get("default")
        wanted = content | {"profiles": content.get("profiles", {}) | {name: table}}
        text = _without_table(text, name)
        text = _with_table(text, name, table)
        if make_default:
            text, wanted = _with_default(text, name), wanted | {"default": name}
        _replace(path, text, wanted)
    return before


def set_token(name: str, token: str | None) -> None:
    """Store the token of a session in a profile; None removes it. The profile's keys stay, and are used again once
    there is no token. Raises as `set_entry`."""
    set_entry(name, "token", token)


def set_entry(name: str, entry: str, to: str | None) -> None:
    """Change one entry of a profile; None removes it. Raises NotFound if there is no such profile, Invalid if the file
    cannot be edited safely."""
    with _editing() as (path, text):
        content = parse_config(path, text)
        if name not in content.get("profiles", {}):
            raise NotFound(f"no profile {name!r} in {path}", code="NoSuchProfile")
        table = {key: value for key, value in content["profiles"][name].items() if key != entry}
        table |= {} if to is None else {entry: to}
        wanted = content | {"profiles": content["profiles"] | {name: table}}
        _replace(path, _with_table(_without_table(text, name), name, table), wanted)


def keep_file(name: str, content: bytes) -> Path:
    """Create or replace the file `name` beside the profile file, with mode 0600. Returns its path."""
    with _editing() as (path, _):
        place = path.with_name(name)
        _put(place, content)
    return place


def remove_profile(name: str) -> None:
    """Remove a profile. If it was the default, the file's `default` entry is removed, too. Raises NotFound if there is
    no such profile, Invalid if the file cannot be edited safely."""
    with _editing() as (path, text):
        content = parse_config(path, text)
        profiles = content.get("profiles", {})
        if name not in profiles:
            raise NotFound(f"no profile {name!r} in {path}", code="NoSuchProfile")
        kept = {other: table for other, table in profiles.items() if other != name}
        wanted = {key: value for key, value in content.items() if key != "profiles"}
        wanted |= {"profiles": kept} if kept else {}
        text = _without_table(text, name)
        if content.get("default") == name:
            text, _ = _with_default(text, None), wanted.pop("default")
        _replace(path, text, wanted)


def set_default(name: str | None, *, only_if: str | None = None) -> bool:
    """Choose the default profile; None removes the default. With `only_if`, do so only if that profile is the default
    now.

    Returns whether the file was changed. Raises Invalid if it cannot be edited safely, NotFound if there is no profile of
    that name. With `only_if`, which restores an earlier default, a missing profile is no error: the default is removed.
    """
    with _editing() as (path, text):
        content = parse_config(path, text)
        if only_if is not None and content.get("default") != only_if:
            return False
        if name is not None and name not in content.get("profiles", {}):
            if only_if is None:
                raise NotFound(f"no profile {name!r} in {path}", code="NoSuchProfile")
            name = None
        if content.get("default") == name:
            return False
        wanted = {key: value for key, value in content.items() if key != "default"}
        _replace(path, _with_default(text, name), wanted | ({"default": name} if name else {}))
        return True


def check_name(name: str) -> str:
    """Return `name`. Raises Invalid unless it consists of ASCII letters, digits, `-` and `_`, as it then needs no
    quotes in the file."""
    if not _BARE.fullmatch(name):
        raise Invalid(f"{name!r} is not a profile name; use letters, digits, - and _")
    return name


@contextmanager
def _editing() -> Iterator[tuple[Path, str]]:
    """Lock the profile file against other writers until the block ends, and yield its path and text. The text is "" if
    there is no file. Creates its folder if needed. Raises Invalid if the folder cannot be written or the file cannot be
    read."""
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
        yield path, text_of_config(path)
    finally:
        os.close(lock)


def _without_table(text: str, name: str) -> str:
    """The text without the lines of [profiles.NAME]. Comments directly before the next header are kept."""
    lines = text.splitlines(keepends=True)
    quoted = (f"[profiles.{name}]", f'[profiles."{name}"]')
    start = next((i for i, line in enumerate(lines) if line.split("#")[0].strip() in quoted), None)
    if start is None:
        return text
    end = next((i for i in range(start + 1, len(lines)) if _HEADER.match(lines[i])), len(lines))
    while end > start + 1 and (not lines[end - 1].strip() or lines[end - 1].lstrip().startswith("#")):
        end -= 1  # blank lines and comments before the next header belong to the next table
    return "".join(lines[:start] + lines[end:])


def _with_table(text: str, name: str, table: dict[str, Any]) -> str:
    """The text with a profile added at the end."""
    lines = [f"[profiles.{name}]", *(f"{key} = {_toml(value)}" for key, value in table.items())]
    return (text.rstrip("\n") + "\n\n" if text.strip() else "") + "\n".join(lines) + "\n"


def _with_default(text: str, name: str | None) -> str:
    """The text with `default = "NAME"` before the first table; None: without a default."""
    lines = text.splitlines(keepends=True)
    head = next((i for i, line in enumerate(lines) if _HEADER.match(line)), len(lines))
    lines[:head] = [line for line in lines[:head] if not _DEFAULT.match(line)]
    if name is not None:
        blank = "\n" if lines and not lines[0].isspace() else ""
        lines.insert(0, f"default = {_toml(name)}\n{blank}")
    return "".join(lines)


def _replace(path: Path, text: str, wanted: dict[str, Any]) -> None:
    """Replace the file atomically with `text`, if that parses as TOML to `wanted`. Raises Invalid otherwise."""
    try:
        meant = parse_toml(text, str(path))
    except BadDocument:
        meant = {}
    if meant != wanted:
        raise Invalid(f"{path} is laid out in a way that cannot be edited safely; change it by hand")
    _put(path, text.encode())


def _put(path: Path, content: bytes) -> None:
    """Replace a file atomically, with mode 0600. The content is synced to disk; the rename is not."""
    handle, part = tempfile.mkstemp(prefix=".config-", dir=path.parent)  # 0600 from its creation
    try:
        with os.fdopen(handle, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        Path(part).replace(path)
    except BaseException:
        with suppress(OSError):
            Path(part).unlink()
        raise


def _toml(value: str | Sequence[str]) -> str:
    """A string or a list of strings as TOML. JSON's escapes are valid in TOML, except that DEL must be escaped, too."""
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    return "[" + ", ".join(_toml(item) for item in value) + "]"
