"""The S3 form of each bucket setting (`peer.services.bucketsettings.table`), and generic handlers for them."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from aiohttp import web

from peer.gateway.s3.answers import NO_CONTENT
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import TRANSLATIONS, S3Error
from peer.gateway.s3.subresources import (
    acls,
    cors,
    lifecycle,
    locks,
    notifications,
    policies,
    tagging,
    versions,
    website,
)
from peer.services.bucketsettings import table
from peer.services.bucketsettings.setting import Setting


@dataclass(frozen=True, slots=True)
class Form[T]:
    """A setting on the S3 port. `parameter` selects its operations, `read` parses a PUT, and `answer` renders a GET."""

    setting: Setting[T]
    parameter: str
    read: Callable[[S3Call], Awaitable[T]]
    answer: Callable[[T], web.Response]
    status: int = 200
    """The status of a successful PUT."""
    takes: str = ""
    """The headers that a PUT accepts."""
    headers: Callable[[T], dict[str, str]] = lambda _: {}
    """Extra response headers for GET and PUT."""

    async def get(self, call: S3Call) -> web.StreamResponse:
        value = await self.setting.read(call.objects, call.bucket)
        if value is None:
            assert self.setting.missing is not None
            code = self.setting.missing.code
            raise S3Error(TRANSLATIONS.get(code, code), BucketName=call.bucket)
        answer = self.answer(value)
        answer.headers.update(self.headers(value))
        return answer

    async def put(self, call: S3Call) -> web.StreamResponse:
        value = await self.read(call)
        await self.setting.change(call.objects, call.context, call.bucket, value)
        return web.Response(status=self.status, headers=self.headers(value))

    async def delete(self, call: S3Call) -> web.StreamResponse:
        # Releases without websites answer DeleteBucketWebsite with 204, so that must work at any format level.
        if (
            self.setting is not table.WEBSITE
            or await self.setting.read(call.objects, call.bucket) is not None
        ):
            await self.setting.change(call.objects, call.context, call.bucket, None)
        return web.Response(status=NO_CONTENT)


FORMS: Final[Sequence[Form[Any]]] = (
    Form(table.VERSIONING, "versioning", versions.read, versions.answer),
    Form(table.LOCK, "object-lock", locks.read, locks.answer),
    Form(
        table.LIFECYCLE, "lifecycle", lifecycle.read, lifecycle.answer,
        takes=lifecycle.MIN_TRANSITION_SIZE, headers=lifecycle.headers,
    ),
    Form(table.NOTIFICATIONS, "notification", notifications.read, notifications.answer, takes=notifications.UNCHECKED),
    Form(table.POLICY, "policy", policies.read, policies.answer, NO_CONTENT, takes=policies.CONFIRM),
    Form(table.CORS, "cors", cors.read, cors.answer),
    Form(table.WEBSITE, "website", website.read, website.answer),
    Form(table.BLOCK, "publicAccessBlock", policies.read_block, policies.answer_block),
    Form(table.TAGGING, "tagging", tagging.read, tagging.answer, NO_CONTENT),
    Form(table.OWNERSHIP, "ownershipControls", acls.read_ownership, acls.answer_ownership),
)  # fmt: skip
