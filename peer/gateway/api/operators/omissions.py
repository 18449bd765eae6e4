"""The note about the buckets that no backup copies, for the answers about the cluster and its backups."""

import asyncio

from atoll.errors import AtollError
from peer.base.reports import records
from peer.base.words import counted, listed
from peer.gateway.api.context import Call
from peer.services.backup.omissions import Omission

MAX_NAMED = 20
LIST_TIMEOUT_S = 2.0


async def omission_notes(call: Call) -> list[records.Reason]:
    """Only for operators, because it names buckets of all tenants. A failed listing becomes a note, not an error."""
    backups = call.context.backups
    try:
        async with asyncio.timeout(LIST_TIMEOUT_S):
            omission = await backups.omission(list(backups.known.values()))
    except AtollError, TimeoutError:
        message = "The buckets cannot be listed now, so some may be without a backup."
    else:
        message = _omission_text(omission) if omission else ""
    return [{"code": "not_backed_up", "message": message}] if message else []


def _omission_text(omission: Omission) -> str:
    named, more = omission.buckets[:MAX_NAMED], omission.buckets[MAX_NAMED:]
    names = listed([*named, counted(len(more), "other")] if more else named)
    remedy = f"run `atoll backup add {omission.widen} --all`" if omission.widen else "add an encrypted backup"
    return f"No backup copies the {'buckets' if named[1:] else 'bucket'} {names}. To copy all, {remedy}."
