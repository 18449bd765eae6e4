"""Says who can read what a restore brings back, and who of them could not before (CATALOG-3)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from peer.backup.target.names import ACCOUNTS, BUCKETS, folder_of
from peer.backup.target.records import Described
from peer.client.methods.restoring import Reader
from peer.client.sync import Client
from peer.errors import Conflict, Invalid, NotFound
from ring.levels import SERIALS_LEVEL
from tools.clikit.output import clean
from tools.clikit.session import note
from tools.restoring.plan import Part, Plan, listed
from tools.restoring.sending import entry_of

MAX_LINKS = 999
"""The links that are looked up in the backup. Further ones count as new."""
MAX_NAMED = 50


def tell_readers(plan: Plan, client: Client) -> bool:
    """Return whether there are new readers. Raises Conflict if the destination's tenant must be named."""
    is_wider = False
    for part in plan.parts:
        readers: Sequence[Reader] = ()
        if not plan.everything:
            readers = _readers(plan, part, client)
        else:  # only a repeated run finds buckets; it reports those that do not fit, and goes on
            with suppress(NotFound, Conflict):
                client.bucket(part.scope.bucket)
                readers = _readers(plan, part, client)
        place = f"{part.scope.destination}/{part.scope.below or part.scope.name}"
        if readers and not plan.everything:
            note(clean(f"{place} can be read by {_names(readers)}"))
        if new := [reader for reader in readers if reader.is_new]:
            note(clean(f"warning: this may show files of {part.scope} to new readers: {_names(new)}"))
            is_wider = True
    return is_wider


def _names(readers: Sequence[Reader]) -> str:
    return listed(list(dict.fromkeys(reader.who for reader in readers)), MAX_NAMED)


def _readers(plan: Plan, part: Part, client: Client) -> Sequence[Reader]:
    scope = part.scope
    state = part.bucket.state if isinstance(part.bucket, Described) else {}
    bucket = {"area": BUCKETS, "key": scope.bucket, "state": state}
    asked = {"into": scope.into, "prefix": scope.below or scope.name, "source": scope.name}
    asked["tenant"] = plan.tenant
    try:
        (outcome,) = client.restore_step("readers", [bucket], dry=True, note=asked)
        if links := list(_saved_links(plan, outcome.readers)):
            (outcome,) = client.restore_step("readers", [bucket, *links], dry=True, note=asked)
    except Invalid as error:
        if error.code in ("NoSuchBucket", "NoSuchPath"):  # the restore fails, too, and says what to do
            return ()
        # Only the level tells whether the peer may be older: a further request can reach another one.
        if error.code != "InvalidArgument" or client.ring().get("format_level", 0) >= SERIALS_LEVEL:
            raise
        return _at_older_peer(plan, part, client)
    return outcome.readers


def _saved_links(plan: Plan, readers: Sequence[Reader]) -> Iterator[dict[str, Any]]:
    for key in sorted({reader.link for reader in readers if reader.link})[:MAX_LINKS]:
        records = plan.source.folder(folder_of(ACCOUNTS, key.encode())).at(plan.at_us)
        yield from (entry_of(read) for read in plan.source.describe(records) if isinstance(read, Described))


def _at_older_peer(plan: Plan, part: Part, client: Client) -> Sequence[Reader]:
    """Peers before 0.18.0 name no readers, and check the tenant only without --into."""
    tenants = {}
    for name in (part.scope.bucket, part.scope.destination):
        with suppress(NotFound):
            tenants[name] = client.bucket(name).tenant
    tenant = tenants.get(part.scope.destination)
    if plan.tenant or tenant not in (None, "operators", tenants.get(part.scope.bucket)):
        raise Conflict(
            "this peer's version cannot check a restore into another tenant; upgrade all peers first"
        )
    if plan.everything or (tenant is None and not part.scope.into):
        return ()
    return [Reader("people whom this peer's version cannot name", is_new=True)]
