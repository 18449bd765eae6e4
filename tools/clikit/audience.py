"""Says who outside the tenant sees the files that a command stores."""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Any

from atoll.client.model import ShareInfo
from atoll.client.sync import Client
from atoll.errors import AtollError, Denied, Invalid, NotFound
from tools.clikit.output import clean
from tools.clikit.session import note


class Audience:
    """Names each share, link and policy once, at the first key that it opens. Not thread-safe.

    `revives`: the command restores deleted files, so links that ended with them count."""

    def __init__(self, client: Client, say: Callable[[str], None] = note, *, revives: bool = False) -> None:
        self.say = say
        self._client = client
        self._revives = revives
        self._buckets: dict[str, _Openings] = {}
        self._said: set[str] = set()

    def stores(self, bucket: str, key: str, *, is_folder: bool = False) -> None:
        """Call it before a file gets this key, or files go into this folder."""
        openings = self._of(bucket)
        for share in openings.shares_of(key, is_folder):
            if share.receive is None and (self._revives or share.version in (None, "null")):
                will = "may again" if share.files_gone else "will"
                self._once(f"note: {_who(share)} {will} see what you store at {_place(share)}")
        for who, does in openings.rules_of(key, is_folder):
            self._once(f"note: {who} can {does} what you store there, by the rules of bucket {bucket}")
        if openings.owner:
            self._once(
                f"note: {openings.owner}, and those they share it with, will see what you store in {bucket}"
            )

    def _of(self, bucket: str) -> _Openings:
        if bucket not in self._buckets:
            openings = self._buckets[bucket] = _Openings()
            try:
                openings.read(self._client, bucket, self._revives)
            except AtollError as error:
                if (
                    not isinstance(error, Invalid) or error.code == "TooManyLinks"
                ):  # else: not the sender's to know
                    self._once(
                        f"warning: cannot find out now with whom {bucket} is shared; see `atoll share list`"
                    )
        return self._buckets[bucket]

    def _once(self, text: str) -> None:
        if text not in self._said:
            self._said.add(text)
            self.say(clean(text))


class _Openings:
    """What opens one bucket to others, as far as the credentials may know."""

    def __init__(self) -> None:
        self.shares: list[ShareInfo] = []
        self.owner = ""
        """Who shares the bucket with the sender, if it is another tenant's."""
        self._by_length: dict[int, dict[str, list[ShareInfo]]] = {}
        self._rules: dict[str, Mapping[str, Any]] = {}

    def read(self, client: Client, bucket: str, with_ended: bool) -> None:
        with suppress(Denied):
            info = client.bucket(bucket, brief=True)
            self._rules = dict(info.granted or {}) | ({"the public": info.public} if info.public else {})
        try:
            shares = client.shares(people=True, bucket=bucket, brief=True)
        except NotFound:
            received = client.shares(received=True, bucket=bucket, brief=True)
            self.owner = ", ".join(sorted({share.user for share in received}))
            return
        self.shares = [share for share in shares if (with_ended if share.files_gone else _works(share))]
        for share in self.shares:
            self._by_length.setdefault(len(_name(share)), {}).setdefault(_name(share), []).append(share)

    def shares_of(self, key: str, is_folder: bool) -> Iterator[ShareInfo]:
        if is_folder:
            yield from (share for share in self.shares if _name(share).startswith(key))
        for length, shares in self._by_length.items():
            yield from (share for share in shares.get(key[:length], ()) if share.key in (None, key))

    def rules_of(self, key: str, is_folder: bool) -> Iterator[tuple[str, str]]:
        """Who may do something with this key by the bucket's policy or ACL, and what."""
        for who, rule in self._rules.items():
            starts = [re.split("[*?]", pattern)[0] for pattern in rule["read"]] if is_folder else []
            reaches = any(start.startswith(key) or key.startswith(start) for start in starts)
            reads = (reaches or _matches(key, rule["read"])) and not _matches(key, rule["closed"])
            verbs = {"read": reads, "list": rule["lists"], "perhaps change": rule["writes"]}
            if does := " and ".join(verb for verb, may in verbs.items() if may):
                yield who, does


def _matches(key: str, patterns: list[str]) -> bool:
    return any(fnmatchcase(key, pattern.replace("[", "[[]")) for pattern in patterns)


def _works(share: ShareInfo) -> bool:
    is_used_up = share.downloads is not None and (share.used or 0) >= share.downloads
    return not (is_used_up or share.expired)


def _name(share: ShareInfo) -> str:
    return share.key or share.prefix or ""


def _place(share: ShareInfo) -> str:
    return f"{share.bucket}/{_name(share)}"


def _who(share: ShareInfo) -> str:
    if share.to is None:
        return f"whoever has the link of {share.user}" if share.user else "whoever has your link"
    return f"user {share.to['user']}" if "user" in share.to else f"group {share.to['group']}"
