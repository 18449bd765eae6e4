"""Settings of buckets that Atoll does not have.

Reading one is answered as S3 does when it is not set, because Terraform and other tools read all of them after they have
created a bucket. Removing one succeeds. Setting one is answered with 501.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from aiohttp import web

from peer.s3.answers import NO_CONTENT, xml_answer
from peer.s3.context import S3Call
from peer.s3.errors import S3Error
from peer.s3.xml import Xml, element

Handler = Callable[[S3Call], Awaitable[web.StreamResponse]]


def _missing(code: str) -> Handler:
    """Return a handler that answers with this error code."""

    async def handler(call: S3Call) -> web.StreamResponse:
        """Raise S3Error with `code`, or NotFound if the bucket does not exist."""
        await _need_bucket(call)
        raise S3Error(code, BucketName=call.bucket)

    return handler


def _empty(name: str, *content: Xml) -> Handler:
    """Return a handler that answers with a document in which nothing is set."""

    async def handler(call: S3Call) -> web.StreamResponse:
        """Answer with the document whose root is `name`. Raises NotFound if the bucket does not exist."""
        await _need_bucket(call)
        return xml_answer(name, *content)

    return handler


def _kind(result: str) -> Handler:
    """Return a GET handler for a setting of which a bucket may have several, each with an id. It answers
    NoSuchConfiguration if the request names an id, and otherwise an empty list whose root is named `result`."""

    async def handler(call: S3Call) -> web.StreamResponse:
        """Answer with an empty list. Raises S3Error if the request names an id, NotFound if the bucket does not
        exist."""
        await _need_bucket(call)
        if "id" in call.query:
            raise S3Error("NoSuchConfiguration", BucketName=call.bucket)
        return xml_answer(result, element("IsTruncated", False))

    return handler


async def _need_bucket(call: S3Call) -> None:
    """Raise NotFound unless the bucket exists."""
    await call.objects.buckets.find(call.bucket, fresh=True)


async def remove(call: S3Call) -> web.StreamResponse:
    """Answer the DELETE of a setting in REMOVABLE with 204, and change nothing. Raises NotFound if the bucket does not
    exist."""
    await _need_bucket(call)
    return web.Response(status=NO_CONTENT)


_PAYER = element("Payer", "BucketOwner")

OF_BUCKET: dict[str, tuple[str, Handler]] = {
    "accelerate": ("AccelerateConfiguration", _empty("AccelerateConfiguration")),
    "analytics": ("AnalyticsConfiguration", _kind("ListBucketAnalyticsConfigurationResult")),
    "intelligent-tiering": (
        "IntelligentTieringConfiguration",
        _kind("ListBucketIntelligentTieringConfigurationsOutput"),
    ),
    "inventory": ("InventoryConfiguration", _kind("ListInventoryConfigurationsResult")),
    "logging": ("BucketLogging", _empty("BucketLoggingStatus")),
    "metrics": ("MetricsConfiguration", _kind("ListMetricsConfigurationsResult")),
    "replication": ("ReplicationConfiguration", _missing("ReplicationConfigurationNotFoundError")),
    "requestPayment": ("BucketRequestPayment", _empty("RequestPaymentConfiguration", _PAYER)),
    "website": ("BucketWebsite", _missing("NoSuchWebsiteConfiguration")),
}
"""Query parameter of a GET of a bucket -> the name of its action in policies, without `Get`, and its handler."""

REMOVABLE = (
    *("analytics", "intelligent-tiering", "inventory", "metrics"),
    *("replication", "website"),
)
"""Settings of a bucket that a client may remove."""
