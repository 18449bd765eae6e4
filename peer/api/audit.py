"""/v1/audit: who changed what in accounts and in the cluster. For operators."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from peer.accounts.records import Audited
from peer.api.arguments import Fields
from peer.api.context import Call
from peer.api.users import next_of, page_of
from peer.base.times import DAY_US, iso_time


async def search(call: Call) -> web.StreamResponse:
    """List a page of the audit log from `since` to `until`, oldest first; by default of the last day. `user` and `kind`
    filter the rows (`Audit.search`). A page may be short or empty although more follow."""
    call.only("since", "until", "user", "kind", "after", "limit")
    now_us = call.context.replica.env.wall_us()
    start, limit = page_of(call)
    asked = Fields(dict(call.query), "the query")
    since_us = asked.time_us("since") or now_us - DAY_US
    until_us = asked.time_us("until") or now_us + DAY_US
    page = await call.context.accounts.audit.search(
        since_us, until_us, call.argument("user"), call.argument("kind"), start=start, limit=limit
    )
    return web.json_response({"events": [_entry(row) for row in page.records], "next": next_of(page.next)})


def _entry(row: Audited) -> dict[str, Any]:
    """A row of the audit log as answers describe it."""
    return {
        "time": iso_time(row.time_us),
        "kind": row.kind,
        "who": row.who,
        "about": row.about,
        "network": row.network,
        "result": row.result,
    }
