"""The folders that a sender may list in a bucket whose top it may not list: where a file manager has to begin."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from peer.access.gate import Sight
from peer.access.identity import read
from peer.access.policy import ALLOW, PolicyError
from peer.accounts.principal import Principal

FOLDERS_MOST: Final = 100


def named_folders(principal: Principal) -> list[bytes]:
    """The folders that the sender's policies name in conditions on `s3:prefix`, sorted. These are only candidates."""
    heads = (re.split(r"[*?]", text)[0] for text in _prefixes(principal))
    folders = {head[: head.rfind("/") + 1].encode(errors="replace") for head in heads}
    return sorted(folders - {b""})[:FOLDERS_MOST]


def _prefixes(principal: Principal) -> Iterator[str]:
    for layer in principal.limits:
        for policy in layer.policies:
            try:
                statements = read(policy.text, principal.name)
            except PolicyError:
                continue
            for one in (one.statement for one in statements if one.statement.effect == ALLOW):
                for condition in one.conditions:
                    if condition.key == "s3:prefix" and not condition.negated:
                        yield from condition.wanted


async def open_folders(sight: Sight, bucket: str, candidates: list[bytes]) -> list[str]:
    """The topmost candidates that the sender may list; none if it may list the bucket's top."""
    if not candidates or await sight.has(bucket, b""):
        return []
    found: list[bytes] = []
    for folder in candidates:
        if not (found and folder.startswith(found[-1])) and await sight.has(bucket, folder):
            found.append(folder)
    return [folder.decode() for folder in found]
