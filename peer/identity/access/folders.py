"""The folders that a sender may list in a bucket whose root it may not list. A file manager starts at these."""

import re
from collections.abc import Iterator
from typing import Final

from peer.identity.access.gate import Visibility
from peer.identity.access.identity import read
from peer.identity.access.policy import ALLOW, PolicyError
from peer.identity.accounts.principal import Principal

MAX_FOLDERS: Final = 100


def named_folders(principal: Principal) -> list[bytes]:
    """The folders that the sender's policies name in conditions on `s3:prefix`, sorted. These are only candidates."""
    stems = (re.split(r"[*?]", text)[0] for text in _prefixes(principal))
    folders = {stem[: stem.rfind("/") + 1].encode(errors="replace") for stem in stems}
    return sorted(folders - {b""})[:MAX_FOLDERS]


def _prefixes(principal: Principal) -> Iterator[str]:
    for layer in principal.limits:
        for policy in layer.policies:
            try:
                statements = read(policy.text, principal.name)
            except PolicyError:
                continue
            for stmt in (stmt.statement for stmt in statements if stmt.statement.effect == ALLOW):
                for condition in stmt.conditions:
                    if condition.key == "s3:prefix" and not condition.negated:
                        yield from condition.wanted


async def open_folders(sight: Visibility, bucket: str, candidates: list[bytes]) -> list[str]:
    """The topmost candidates that the sender may list; none if it may list the bucket's root."""
    if not candidates or await sight.has(bucket, b""):
        return []
    listable: list[bytes] = []
    for folder in candidates:
        if not (listable and folder.startswith(listable[-1])) and await sight.has(bucket, folder):
            listable.append(folder)
    return [folder.decode() for folder in listable]
