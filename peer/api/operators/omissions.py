"""The note about the buckets that no backup copies, for the answers about the cluster and its backups."""

from __future__ import annotations

import asyncio

from peer.api.context import Call
from peer.backup.omissions import Omission
from peer.base.words import counted, listed
from peer.errors import AtollError
from peer.reports import records

MAX_NAMED = 20
LIST_S = 2.0


async def omission_notes(call: Call) -> list[records.Reason]:
    """For operators: it names buckets of all tenants. Status must answer also if the buckets cannot be listed."""
    backups = call.context.backups
    try:
        async with asyncio.timeout(LIST_S):
            omission = await backups.omission(list(backups.known.values()))
    except (AtollError, TimeoutError):
        message = "The buckets cannot be listed now, so some may be without a backup."
    else:
        message = _omission_text(omission) if omission else ""
    return [{"code": "not_backed_up", "message": message}] if message else []


def _omission_text(omission: Omission) -> str:
    named, more = omission.buckets[:MAX_NAMED], omission.buckets[MAX_NAMED:]
    which = listed([*named, counted(len(more), "other")] if more else named)
    todo = f"run `atoll backup add {omission.widen} --all`" if omission.widen else "add an encrypted backup"
    return f"No backup copies the {'buckets' if named[1:] else 'bucket'} {which}. To copy all, {todo}."
