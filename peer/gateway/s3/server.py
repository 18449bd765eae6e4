"""The server of the S3 port: authenticates, routes and authorizes each request, and calls its handler."""

from contextlib import suppress
from functools import partial

from aiohttp import hdrs, web
from multidict import istr

from atoll.errors import AtollError, Conflict, NotFound, Unavailable
from peer.base.times import SECOND_US
from peer.gateway.http.bodies import Body
from peer.gateway.http.context import Call
from peer.gateway.http.server import Server
from peer.gateway.http.urls import decode_name, decode_segment
from peer.gateway.s3 import minio, site
from peer.gateway.s3.access import authorize
from peer.gateway.s3.auth import sts
from peer.gateway.s3.auth.senders import identify_sender
from peer.gateway.s3.auth.signature import UNKNOWN_SCHEME, authenticate
from peer.gateway.s3.context import S3Call, S3Context
from peer.gateway.s3.errors import REQUEST_ID, S3Error, error_response, locate
from peer.gateway.s3.headers import sift_headers, write_conditions
from peer.gateway.s3.objects import OVERRIDES
from peer.gateway.s3.routes import TAKEN, Operation, operation_of, query_of, refuse_listening
from peer.gateway.s3.subresources import cors
from peer.identity.access.restarts import restarting
from peer.objects.buckets import BucketChanged
from peer.objects.heads import Bucket

EXPECTED_OWNER = istr("x-amz-expected-bucket-owner")


class S3Server(Server[S3Context]):
    """Serves the S3 port of one peer."""

    port_name = "S3"
    port_option = "--s3-port"
    call_type = S3Call
    id_headers = (*Server.id_headers, istr(REQUEST_ID))

    def __init__(self, context: S3Context) -> None:
        super().__init__(context, f"{context.replica.me[:8]}-s3")

    async def answer(self, call: Call[S3Context]) -> web.StreamResponse:
        """Answer one request: check its signature, find its operation, check the sender's rights, and call the handler.
        OPTIONS is a CORS preflight or a health check and skips all that, as do requests to STS and to websites. After
        BucketChanged, the request restarts if it can."""
        assert isinstance(call, S3Call), "see call_type"
        request, context = call.request, self.context
        if hdrs.EXPECT in request.headers and not request.body_exists:
            _send_continue(call)
        host = request.headers.get(hdrs.HOST, "")
        # A website's host name reaches only that website (SITE-1).
        if (site_bucket := context.sites.bucket_at(host)) is not None:
            call.bucket = site_bucket
            return await site.answer(call)
        host_bucket = context.bucket_at(host)
        path, _, query = request.raw_path[1:].partition("?")
        name, _, key = (host_bucket, "", path) if host_bucket else path.partition("/")
        call.bucket = decode_name(name)
        if call.method == "OPTIONS":
            if hdrs.ORIGIN not in request.headers and not host_bucket:  # HAProxy's health checks
                if not path:
                    return await minio.health(call, "live")
                if name == minio.BUCKET and decode_segment(key) in minio.CHECKS:
                    return await minio.health(call, decode_name(key))
            return await cors.preflight(context, call.bucket, request.headers)
        if not name and not path and sts.is_sts_request(call, query):
            return await sts.answer(call, query)
        if hdrs.ORIGIN in request.headers:
            with suppress(NotFound):  # the request may be about to create the bucket
                call.extra_headers |= await cors.headers_for(
                    context, call.bucket, request.headers, call.method
                )
        if "events=" in query and not key:
            refuse_listening(call.method, query)
        call.arrived_s = call.arrived_s or context.replica.env.wall_us() / SECOND_US
        try:
            call.signed = await identify_sender(
                call, lambda secret_of: authenticate(call, secret_of, call.arrived_s, host_bucket)
            )
        except AtollError as error:
            with suppress(AtollError):
                call.subject = call.bucket, decode_segment(key), None
            if str(error) == UNKNOWN_SCHEME:
                raise _wrong_port(call) from None
            raise
        if query:
            call.query = query_of(call.method, query)
        call.key = decode_segment(key)
        if (
            call.bucket == minio.BUCKET
            and not host_bucket
            and (response := await minio.answer(call)) is not None
        ):
            return response
        operation = operation_of(call)
        call.operation, call.action = operation.metric_name, operation.action
        try:
            return await _authorize_and_run(call, operation)
        except BucketChanged:
            if request.body_exists and not (hasattr(call, "permit") and call.permit.restarts):
                raise  # part of an upload may have been read, or some keys deleted
            return await restarting(partial(_authorize_and_run, call, operation))

    def _failed(self, call: Call[S3Context], error: Exception) -> web.Response:
        if isinstance(error, AtollError) and isinstance(call, S3Call) and hasattr(call, "key"):
            locate(error, call.bucket, call.key, call.argument("versionId"), call.argument("uploadId"))
        return super()._failed(call, error)

    def render(self, error: AtollError, request_id: str, method: str = "") -> web.Response:
        return error_response(error, request_id, method)


def _wrong_port(call: S3Call) -> S3Error:
    place = "the proxy's address for it" if call.forwarded else f"port {call.context.api_port}"
    advice = f"This is the S3 port, which needs signed requests. For curl -u or Bearer, use the HTTP API, at {place}."
    return S3Error("InvalidArgument", f"{UNKNOWN_SCHEME}. {advice}", ArgumentName="Authorization")


def _send_continue(call: S3Call) -> None:
    """Send `100 Continue` for a request without a body. If the final answer comes in its place, even an error, some
    versions of botocore misread the next answer on the connection and wait for their timeout."""
    with Body(call.request, call.context.transfers) as body:
        body.send_continue()


async def _authorize_and_run(call: S3Call, operation: Operation) -> web.StreamResponse:
    """Authorize the request and call its handler. A 404 becomes 403 if the sender may not list the key (ACCESS-1)."""
    bucket, refusal = None, sift_headers(call.signed, operation.traits, TAKEN)
    if operation.action is None:
        bucket, _ = await call.context.gate.look(call.bucket)
    else:
        await authorize(call, operation.action)
    if call.query and call.signed.access_key is None and not call.query.keys().isdisjoint(OVERRIDES):
        raise S3Error(
            "InvalidRequest", "Request specific response headers cannot be used for anonymous GET requests."
        )
    if refusal is not None:
        raise refusal
    try:
        if EXPECTED_OWNER in call.headers:
            await _check_owner(call, bucket)
        response = await operation.handler(call)
    except NotFound as error:
        if error.code == "NoSuchBucket" and hasattr(call, "permit") and call.permit.restarts:
            call.objects.buckets.forget(call.bucket)  # another tenant may have it now, and allow the request
            raise BucketChanged(f"bucket {call.bucket!r} changed meanwhile; try again") from error
        await _hide_missing(call)
        raise
    except Conflict as error:
        # The client set no condition, only `Permit.guard` did. It would neither expect nor retry this error.
        if error.code == "ConditionalRequestConflict" and write_conditions(call.headers) is None:
            raise Unavailable(str(error), code="SlowDown") from error
        raise
    if response.status == 404:
        await _hide_missing(call)
    return response


async def _check_owner(call: S3Call, bucket: Bucket | None) -> None:
    if call.headers[EXPECTED_OWNER] != (call.id_of(bucket.tenant) if bucket else call.owner):
        if bucket is None and call.permit.bucket is not None:
            await call.objects.buckets.find(call.bucket)  # NoSuchBucket, if the permit's tenant has lost it
        raise _denied(f"the bucket has another owner than {EXPECTED_OWNER} says")


async def _hide_missing(call: S3Call) -> None:
    if hasattr(call, "permit") and await call.permit.hides_missing():
        raise _denied("the key is missing, which only those may learn who may list the bucket") from None


def _denied(cause: str) -> S3Error:
    """Return AccessDenied, with a cause that appears only in the access log."""
    error = S3Error("AccessDenied")
    error.add_note(cause)
    return error
