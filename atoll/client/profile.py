"""Profiles: named clusters with their endpoints and keys, in ~/.config/atoll/config.toml.

    default = "dev"

    [profiles.dev]
    endpoints = ["http://127.0.0.1:7401", "http://127.0.0.1:7411"]
    access_key = "..."
    secret_key = "..."
    # token = "..."                     of a session begun by `atoll login`; it is used instead of the keys
    # ca_file = "/path/to/ca.pem"       for certificates that this machine does not trust; ATOLL_CA_FILE overrides it

The variable ATOLL_CONFIG_HOME sets the folder of config.toml, XDG_CONFIG_HOME the folder that contains `atoll/`. This module
only reads the file; tools/clikit/profiles.py writes it.
"""

import os
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from atoll.base.documents import BadDocument, parse_toml
from atoll.base.textfile import read_text
from atoll.errors import Invalid, NotFound

if TYPE_CHECKING:
    import ssl

FILE_NAME = "config.toml"
_KEYS = ("endpoints", "access_key", "secret_key", "token", "ca_file")


@dataclass(frozen=True, slots=True)
class Profile:
    """The addresses and credentials with which a user reaches one cluster. If the keys and the token are None, requests are
    sent without credentials."""

    name: str
    endpoints: tuple[str, ...]
    access_key: str | None = None
    secret_key: str | None = field(default=None, repr=False)
    ca_file: str | None = None
    token: str | None = field(default=None, repr=False)
    """The token of a session, which is used instead of the keys."""

    def tls_context(self) -> "ssl.SSLContext | None":  # noqa: UP037 - `inspect.signature` must work without ssl
        """Return a TLS context that trusts only the authorities in `ca_file`. Without a `ca_file`, returns None, so that
        the client's default applies.

        Raises Invalid if the file cannot be read, or has no certificates in it.
        """
        if self.ca_file is None:
            return None
        from atoll.client.trust import (
            trust,  # imported only here, because that takes 15 ms and many endpoints use plain HTTP
        )

        return trust(self.ca_file)


def config_path() -> Path:
    """The path of config.toml, which has the profiles: in ATOLL_CONFIG_HOME, else in `atoll/` of XDG_CONFIG_HOME or
    ~/.config."""
    if home := os.environ.get("ATOLL_CONFIG_HOME"):
        return Path(home) / FILE_NAME
    base = os.environ.get("XDG_CONFIG_HOME")
    return (Path(base) if base else Path.home() / ".config") / "atoll" / FILE_NAME


@dataclass(frozen=True, slots=True)
class Profiles:
    """The profiles in the file. A mistake in one profile does not affect the others."""

    usable: dict[str, Profile]
    broken: dict[str, Invalid]
    """Name -> the mistake in that profile."""
    default: str | None
    """The name of the default profile."""


def read_profiles(path: Path | None = None) -> Profiles:
    """Read all profiles from `path`, by default `config_path()`; there are none without a file. Profiles with a mistake
    are returned in `broken`. Raises Invalid if the file itself is malformed or cannot be read."""
    path = path or config_path()
    content = parse_config(path, text_of_config(path))
    usable: dict[str, Profile] = {}
    broken: dict[str, Invalid] = {}
    for name, table in content.get("profiles", {}).items():
        try:
            usable[name] = _profile(path, name, table)
        except Invalid as problem:
            broken[name] = problem
    return Profiles(usable, broken, content.get("default"))


def text_of_config(path: Path) -> str:
    """The text of the file; "" if there is no file. Raises Invalid if it cannot be read."""
    try:
        return read_text(path)
    except FileNotFoundError:
        return ""
    except Invalid as problem:
        raise Invalid(str(problem), code="InvalidProfile") from None
    except OSError as problem:
        raise Invalid(f"{path} cannot be read: {problem.strerror}", code="InvalidProfile") from None


def parse_config(path: Path, text: str) -> dict[str, Any]:
    """Parse the TOML in `text`; `path` is only for messages. Raises Invalid if it is malformed, or has a `default` that
    is not a str or a `profiles` that is not a table. The profiles themselves are not checked."""
    try:
        content = parse_toml(text, str(path))
    except BadDocument as problem:
        raise Invalid(f"{problem}; mend it by hand", code="InvalidProfile") from None
    if not isinstance(content.get("profiles", {}), dict) or not isinstance(
        content.get("default"), str | None
    ):
        raise Invalid(
            f"{path}: `default` is a name, and profiles are tables like [profiles.dev]; mend it by hand",
            code="InvalidProfile",
        )
    return content


def load_profiles(path: Path | None = None) -> tuple[dict[str, Profile], str | None]:
    """Return all profiles by name, and the name of the default one. Without a file, returns ({}, None). Unlike in
    `load_profile`, ATOLL_CA_FILE does not replace their `ca_file`. Raises Invalid if the file or any one profile has a
    mistake."""
    found = read_profiles(path)
    for problem in found.broken.values():
        raise problem
    return found.usable, found.default


def load_profile(name: str | None = None, path: Path | None = None) -> Profile:
    """Return the profile of this name. Without a name, returns the default profile, or the only one.

    ATOLL_CA_FILE overrides its `ca_file`. Raises NotFound if there is no such profile, and Invalid if there is a mistake in
    the profile or in the file itself.
    """
    path = path or config_path()
    profiles = read_profiles(path)
    names = sorted([*profiles.usable, *profiles.broken])
    if name is None:
        name = profiles.default or (names[0] if len(names) == 1 else None)
    if name is not None and name in profiles.broken:
        raise profiles.broken[name]
    if name is not None and name in profiles.usable:
        found = profiles.usable[name]
        return replace(found, ca_file=os.environ.get("ATOLL_CA_FILE") or found.ca_file)
    known = f"there are {', '.join(names)}" if names else "there is none yet"
    wanted = f"no profile {name!r} in {path}" if name is not None else f"no default profile in {path}"
    raise NotFound(f"{wanted}: {known}", code="NoSuchProfile")


def _profile(path: Path, name: str, table: Any) -> Profile:
    """The profile in a table of the file; if it has a token, without its keys. Raises Invalid for the first mistake in
    it."""

    def wrong(what: str) -> Invalid:
        """The error for the mistake `what`, naming the file and the profile."""
        return Invalid(f"{path}, [profiles.{name}]: {what}", code="InvalidProfile")

    if not isinstance(table, dict):
        raise wrong("is not a table")
    if unknown := sorted(set(table) - set(_KEYS)):
        raise wrong(f"unknown key {unknown[0]!r}; known are {', '.join(_KEYS)}")
    endpoints = table.get("endpoints")
    if not (isinstance(endpoints, list) and endpoints and all(isinstance(url, str) for url in endpoints)):
        raise wrong('endpoints is a list of addresses like ["http://127.0.0.1:7401"]')
    texts = {key: table.get(key) for key in _KEYS[1:]}
    if any(not isinstance(value, str | None) for value in texts.values()):
        raise wrong("keys and files are strings")
    if bool(texts["access_key"]) != bool(texts["secret_key"]):
        raise wrong("access_key and secret_key belong together")
    if texts["token"]:
        texts |= {"access_key": None, "secret_key": None}
    return Profile(name, tuple(endpoints), **texts)
