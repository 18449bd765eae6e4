"""Reads the zip that `mc admin cluster iam export` writes. No error shows a secret."""

import zipfile
import zlib
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct

from atoll.errors import Invalid, invalid_argument

MAX_BYTES: Final = 64 << 20
"""The limit for the zip, and for each file in it."""
FOLDER: Final = "iam-assets/"


class _Redacted(Struct, rename="camel"):
    def __repr__(self) -> str:
        return type(self).__name__


class User(_Redacted):
    secret_key: str
    status: str


class ServiceAccount(_Redacted):
    parent: str
    secret_key: str
    status: str
    claims: dict[str, Any] | None = None
    session_policy: dict[str, Any] | None = None
    name: str = ""
    description: str = ""
    expiration: datetime | None = None
    """1970 or earlier: never."""


class Group(Struct):
    status: str
    members: list[str] | None = None


class _Mapping(Struct):
    policy: str


class Export(NamedTuple):
    policies: dict[str, dict[str, Any]]
    users: dict[str, User]
    groups: dict[str, Group]
    service_accounts: dict[str, ServiceAccount]
    of_users: dict[str, list[str]]
    """The names of the policies of each user; `of_groups` and `of_sts` (LDAP, OpenID) likewise."""
    of_groups: dict[str, list[str]]
    of_sts: dict[str, list[str]]
    unread: list[str]
    """Other files in the zip that have any content."""


def read_export(path: Path) -> Export:
    """Every file of the export is required: without one, a Deny could be missing."""
    path = path.expanduser()
    if path.stat().st_size > MAX_BYTES:
        raise _refused(path, f"it has more than {MAX_BYTES >> 20} MiB")
    try:
        with zipfile.ZipFile(path) as archive:
            return _Reader(path, archive).export()
    except zipfile.BadZipFile, zlib.error, EOFError, ValueError, NotImplementedError:
        raise _refused(path, "it is no zip, or a damaged one") from None


class _Reader:
    def __init__(self, path: Path, archive: zipfile.ZipFile) -> None:
        self._path = path
        self._archive = archive
        self._unread = [info for info in archive.infolist() if FOLDER in info.filename and not info.is_dir()]

    def export(self) -> Export:
        return Export(
            self._file("policies.json", dict[str, dict[str, Any]]),
            self._file("users.json", dict[str, User]),
            self._file("groups.json", dict[str, Group]),
            self._file("svcaccts.json", dict[str, ServiceAccount]),
            self._mappings("user_mappings.json"),
            self._mappings("group_mappings.json"),
            self._mappings("stsuser_mappings.json"),
            [
                info.filename
                for info in self._unread
                if info.file_size > len("null") and "/._" not in info.filename
            ],
        )

    def _mappings(self, name: str) -> dict[str, list[str]]:
        rows = self._file(name, dict[str, _Mapping])
        named = {holder: {*map(str.strip, row.policy.split(","))} - {""} for holder, row in rows.items()}
        return {holder: sorted(policies) for holder, policies in named.items() if policies}

    def _file[T](self, name: str, shape: type[T]) -> T:
        matches = [info for info in self._unread if f"/{info.filename}".endswith(f"/{FOLDER}{name}")]
        if len(matches) != 1:
            raise _refused(self._path, f"it has {'more than one' if matches else 'no'} {FOLDER}{name}")
        self._unread.remove(entry := matches[0])
        if entry.flag_bits & 1:
            raise _refused(self._path, "it is encrypted")
        if entry.compress_type not in (
            zipfile.ZIP_STORED,
            zipfile.ZIP_DEFLATED,
        ):  # others unpack without a bound
            raise _refused(self._path, f"{name} is not compressed with deflate")
        if entry.file_size > MAX_BYTES:
            raise _refused(self._path, f"{name} has more than {MAX_BYTES >> 20} MiB")
        with self._archive.open(entry) as file:
            data = file.read(MAX_BYTES + 1)
        try:
            return msgspec.json.decode(data.removeprefix(b"\xef\xbb\xbf"), type=shape)
        except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
            why = error if isinstance(error, msgspec.DecodeError) else "it is no valid JSON"
            raise _refused(self._path, f"{name} is damaged: {why}") from None


def _refused(path: Path, why: str) -> Invalid:
    return invalid_argument(
        f"{path} cannot be imported: {why}; give the zip that `mc admin cluster iam export ALIAS` writes"
    )
