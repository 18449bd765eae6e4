"""/v1/restore: receives what `atoll backup restore` has read from a backup. For operators."""

import asyncio
import json
from contextlib import nullcontext, suppress
from functools import partial
from typing import Final

from atoll.base.documents import parse_json
from atoll.errors import AtollError, Invalid, NotFound
from peer.base.tasks import cancel_all
from peer.gateway.api.arguments import decode
from peer.gateway.api.context import Call
from peer.gateway.api.declare import Raw, route
from peer.gateway.api.operators.encryption import need_masters
from peer.gateway.http.bodies import Body
from peer.gateway.http.context import SLOW_BODY_S
from peer.identity.access.actions import Action
from peer.identity.accounts.quotas.usage import NOTHING, Amount
from peer.identity.accounts.tables import in_batches
from peer.objects.conditions import Conditions
from peer.objects.encryption.customer import STORED
from peer.objects.fields import USER
from peer.objects.heads import version_at
from peer.objects.names import check_bucket_name, check_key
from peer.objects.versions.from_backup import Content, Saved
from peer.services.backup.restore.batches import read_contents
from peer.services.backup.restore.catalog import CatalogRestore
from peer.services.backup.restore.steps import Entry, Outcome, Outcomes, Step
from peer.services.backup.version_states import parse_state

MAX_STEP_VALUES: Final = 1_000_000
"""A step may describe many objects of 10,000 parts each."""
MAX_LINE_BYTES: Final = 8 * 1024 * 1024
KEY_CONCURRENCY: Final = 16
OVER_QUOTA: Final = "the quota of the {} is exceeded now, so uploads are refused; raise it, or delete files"
MAX_READ_BYTES: Final = 1 << 30
"""A step reads at most this much to find damage, because its client waits meanwhile."""


@route(
    "POST /v1/restore", "change_cluster", Action.Operate, errors=[404, 409, 413],
    raw=Raw("A step, as one line of JSON. The contents of its entries may follow the line, in their order.", {"*/*": Step}),
)  # fmt: skip
async def restore(call: Call) -> Outcomes:
    """Carry out one step of a restore from a backup, as `atoll backup restore` does.

    Every step may be repeated. A restored version gets the id, time and properties that it had. Nothing that its bucket
    would keep is replaced. No notification is sent, and no quota applies.

    A version that exists already is repaired if it is listed as damaged, or cannot be read. The peer tries to read it only
    if the entries have at most 1 GiB together.

    The contents of several entries may have at most 768 KiB together. If one of those entries fails, it stays "missing",
    as do the following entries of its key. Send it alone to get the error.
    """
    with Body(call.request, call.context.transfers) as body:
        reader, began_s = _StepReader(body), call.context.replica.env.now()
        step = await reader.step()
        if call.context.replica.env.now() - began_s >= SLOW_BODY_S:
            # Slow requests are normally restarted to check their credentials again. This one may have content to come.
            authorization = call.request.headers.get("Authorization")
            call.act_for(await call.context.accounts.credentials.check(authorization))
            call.permit = await call.need(Action.Operate)
        _audit(call, step)
        written: dict[tuple[str, bytes], Amount] = {}
        with call.permit.everywhere():
            if step.step in ("version", "mend"):
                outcomes = await _restore_versions(call, step, reader, written)
            elif step.step == "delete":
                outcomes = await in_batches(partial(_delete, call, step.dry), step.entries)
            else:
                outcomes = await _restore_catalog(call, step)
        if over := await call.context.accounts.quotas.release_blocks(written):
            last = next(outcome for outcome in reversed(outcomes) if outcome.outcome == "restored")
            last.why = "; ".join(filter(None, (last.why, OVER_QUOTA.format(" and the ".join(sorted(over))))))
        while await reader.read():  # a client does not read the response until it has sent everything
            pass
        return Outcomes(outcomes)


def _audit(call: Call, step: Step) -> None:
    """Audit only the first step of a restore, and the steps that delete objects or open a bucket early."""
    if step.dry:
        return
    if step.step == "begin":
        call.audit("backup.restore", step.note.about[:200])
    elif step.step == "delete" and step.entries:
        call.audit("backup.restore", step.entries[0].area[:200])
        call.audit_detail = "deletes later objects"
    elif step.step == "open":
        call.audit("bucket.change", step.note.into[:200])
        call.audit_detail = "opened before its restore was complete"
    elif step.step == "bucket" and step.entries and not step.note.everything:
        call.audit("backup.restore", (step.note.into or step.entries[0].key)[:200])


async def _restore_catalog(call: Call, step: Step) -> list[Outcome]:
    context = call.context
    return await CatalogRestore(
        context.replica, call.objects, context.accounts, partial(need_masters, call)
    ).run(step)


async def _restore_versions(
    call: Call, step: Step, reader: _StepReader, written: dict[tuple[str, bytes], Amount]
) -> list[Outcome]:
    """Validate all entries, then restore each key's versions in order. Adds the new usage to `written`."""
    by_key: dict[tuple[str, str], list[tuple[int, Entry, Saved]]] = {}
    may_read = sum(entry.size or 0 for entry in step.entries) <= MAX_READ_BYTES
    for index, entry in enumerate(step.entries):
        check_bucket_name(entry.area)
        check_key(entry.key.encode())
        saved = parse_state(
            entry.version,
            entry.null,
            entry.size,
            entry.state,
            call.objects.chunk_bytes,
            elsewhere=entry.elsewhere,
        )
        by_key.setdefault((entry.area, entry.key), []).append((index, entry, saved))
    contents = await read_contents(step.entries, reader) if await reader.has_more() else []
    outcomes: dict[int, Outcome] = {}
    waiting = iter(by_key.values())

    async def work() -> None:
        for versions in waiting:
            with suppress(AtollError) if len(contents) > 1 else nullcontext():
                for index, entry, saved in versions:
                    content = contents[index] if contents else None
                    outcomes[index] = await _restore_version(call, entry, saved, content, step, may_read)
                    if outcomes[index].outcome == "restored":
                        account = entry.area, USER.of(saved.head.more) or b""
                        written[account] = written.get(account, NOTHING).plus(Amount(entry.size or 0, 1))

    tasks = [asyncio.ensure_future(work()) for _ in range(min(KEY_CONCURRENCY, len(by_key)))]
    try:
        await asyncio.gather(*tasks)
    finally:
        await cancel_all(*tasks)
    return [
        outcomes.get(index) or Outcome("missing", wants_content=bool(entry.size))
        for index, entry in enumerate(step.entries)
    ]


async def _restore_version(
    call: Call, entry: Entry, saved: Saved, content: Content | None, step: Step, may_read: bool
) -> Outcome:
    try:
        result = await call.objects.restoring.put(
            entry.area, entry.key.encode(), saved, content, current=entry.current, dry=step.dry, read=may_read,
            only_mend=step.step == "mend", destination=step.note.destination,
        )  # fmt: skip
    except NotFound as error:
        if not step.dry or error.code != "NoSuchBucket":
            raise
        return Outcome("missing", wants_content=bool(entry.size))  # an earlier step would have made it
    if result.is_refused:
        return Outcome("left", result.why)
    if result.is_due:
        outcome = Outcome("missing", result.why, result.wants_content, result.replaces)
        if result.is_older:
            outcome.is_older = True
        return outcome
    return Outcome("restored" if result.wrote else "there", result.why, replaces=result.replaces)


async def _delete(call: Call, dry: bool, entry: Entry) -> Outcome:
    """Delete the key's object only if it is exactly the entry's version."""
    name = entry.area, entry.key.encode()
    with suppress(NotFound):
        head = (await call.objects.find(*name, customer=STORED)).head
        if version_at(head.place) == entry.version:
            if dry:
                return Outcome("missing")
            await call.objects.delete(*name, Conditions(judged=head))
            return Outcome("restored")
    return Outcome("there")


class _StepReader:
    """Reads the step from the body's first line, and then the content that follows it."""

    def __init__(self, body: Body) -> None:
        self._body = body
        self._ahead = b""

    async def step(self) -> Step:
        line, ended = bytearray(), b""
        while not ended and (piece := await self._body.read()):
            first, ended, self._ahead = piece.partition(b"\n")
            line += first
            if len(line) > MAX_LINE_BYTES:
                raise Invalid(
                    f"a step has at most {MAX_LINE_BYTES:,} bytes; send fewer entries",
                    code="EntityTooLarge",
                    status=413,
                )
        parsed = parse_json(bytes(line), "the first line", max_values=MAX_STEP_VALUES)
        try:
            json.dumps(parsed, ensure_ascii=False).encode()  # halves of surrogate pairs cannot be stored
        except ValueError as error:
            raise Invalid(f"the first line is not JSON: {error}", code="MalformedJSON") from None
        step: Step = decode(parsed, Step, "the step")
        return step

    async def has_more(self) -> bool:
        self._ahead = self._ahead or await self._body.read(few=True)
        return bool(self._ahead)

    async def read(self, *, few: bool = False) -> bytes:
        ahead, self._ahead = self._ahead, b""
        return ahead or await self._body.read(few=few)

    def holds_buffer(self, yes: bool) -> None:
        self._body.holds_buffer(yes)
