"""Settings of buckets that Atoll does not have, and annotations of objects.

A GET returns what S3 returns for an unset setting, because Terraform and other tools read all of them after they have
created a bucket. Removing one succeeds, as does setting it to its default. Any other value is answered with 501.
"""

from dataclasses import dataclass

from aiohttp import web

from peer.gateway.s3.answers import NO_CONTENT, xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.subresources.versions import version_header, version_of
from peer.gateway.s3.xml import element

MAX_ANNOTATIONS = 1000


@dataclass(frozen=True, slots=True)
class Unset:
    """How S3 answers the GET of a setting that is not set: with the error `error`, or else with the document `root`."""

    action: str
    """The name of its action in policies, without `Get`."""
    root: str = ""
    content: tuple[str, str] | None = None
    """The name and text of the document's only element."""
    error: str = ""
    several: bool = False
    """Whether a bucket may have several of these, each with an id. The document is then an empty list."""

    async def get(self, call: S3Call) -> web.StreamResponse:
        if self.error or (self.several and "id" in call.query):
            raise S3Error(self.error or "NoSuchConfiguration", BucketName=call.bucket)
        content = element("IsTruncated", False) if self.several else self.content and element(*self.content)
        return xml_answer(self.root, *([content] if content else []))

    async def put(self, call: S3Call) -> web.StreamResponse:
        root = await call.read_xml(self.root)
        name, text = self.content or ("LoggingEnabled", None)
        root.only(name)
        if root.one(name) is not None and (text is None or root.get(name) != text):
            allowed = f"with {name} {text}" if text else f"without {name}"
            raise S3Error("NotImplemented", f"Atoll implements {self.root} only {allowed}.")
        return web.Response()


async def remove(call: S3Call) -> web.StreamResponse:
    """Answer the DELETE of a REMOVABLE setting with 204, if the bucket exists. Changes nothing."""
    return web.Response(status=NO_CONTENT)


async def list_annotations(call: S3Call) -> web.StreamResponse:
    """ListObjectAnnotations: an empty list, which clients ask for when they copy an object in parts."""
    limit = call.number("max-annotation-results", MAX_ANNOTATIONS, 1, MAX_ANNOTATIONS)
    found = await call.objects.find(call.bucket, call.key, inline=False, version=version_of(call))
    answer = xml_answer(
        "ListObjectAnnotationsOutput",
        element("Annotations"),
        element("Bucket", call.bucket),
        element("Key", call.key.decode()),
        element("AnnotationPrefix", call.query.get("annotation-prefix")),
        element("MaxAnnotationResults", limit),
        element("AnnotationCount", 0),
    )
    answer.headers.update(await version_header(call, found.head.version, header="x-amz-object-version-id"))
    return answer


async def get_annotation(call: S3Call) -> web.StreamResponse:
    """GetObjectAnnotation. Raises NotFound for the object, else S3Error (NoSuchAnnotation)."""
    await call.objects.find(call.bucket, call.key, inline=False, version=version_of(call))
    raise S3Error("NoSuchAnnotation")


OF_BUCKET = {
    "accelerate": Unset("AccelerateConfiguration", "AccelerateConfiguration", ("Status", "Suspended")),
    "analytics": Unset("AnalyticsConfiguration", "ListBucketAnalyticsConfigurationResult", several=True),
    "intelligent-tiering": Unset(
        "IntelligentTieringConfiguration", "ListBucketIntelligentTieringConfigurationsOutput", several=True
    ),
    "inventory": Unset("InventoryConfiguration", "ListInventoryConfigurationsResult", several=True),
    "logging": Unset("BucketLogging", "BucketLoggingStatus"),
    "metrics": Unset("MetricsConfiguration", "ListMetricsConfigurationsResult", several=True),
    "replication": Unset("ReplicationConfiguration", error="ReplicationConfigurationNotFoundError"),
    "requestPayment": Unset("BucketRequestPayment", "RequestPaymentConfiguration", ("Payer", "BucketOwner")),
}
"""Query parameter of a GET of a bucket -> its setting."""
REMOVABLE = {name: setting for name, setting in OF_BUCKET.items() if setting.several or setting.error}
"""Settings of a bucket that a client may remove."""
SETTABLE = {name: setting for name, setting in OF_BUCKET.items() if name not in REMOVABLE}
"""Settings that a client switches off with a PUT."""
