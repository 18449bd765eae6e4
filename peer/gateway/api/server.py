"""The API's server: checks credentials, passes requests to their handlers (`routes`), and renders errors as JSON."""

from collections.abc import Mapping

from aiohttp import hdrs, web

from atoll.errors import AtollError, Denied, Invalid, Unavailable
from peer.gateway.api.accounts.console import SIGNED, check_origin, is_page, serve_page, serve_signed
from peer.gateway.api.browsers import refuse_foreign_basic
from peer.gateway.api.context import VIEW, ApiContext, Call
from peer.gateway.api.declare import LINKS, encode
from peer.gateway.api.errors import Error, Problem, error_fields, member_names
from peer.gateway.api.headers import REFUSAL, refusal_header
from peer.gateway.api.operators.dev import TICKET, check_ticket
from peer.gateway.api.routes import (
    BUCKETS,
    OPEN_PATHS,
    elsewhere,
    in_bucket,
    is_view,
    of_link,
    route_of,
    subject_in,
)
from peer.gateway.api.strayed import WrongPort, as_xml, is_s3_request, wrong_port_error
from peer.gateway.http.errors import error_headers
from peer.gateway.http.server import Server
from peer.gateway.http.urls import parse_query
from peer.identity.accounts.principal import ROOT, Principal
from peer.objects.buckets import BucketClosed

CUSTOMER_KEY = "x-amz-server-side-encryption-customer-key"
HEALTH_PATHS = ("/health", "/ready", "/health/cluster")


class ApiServer(Server[ApiContext]):
    port_name = "API"
    port_option = "--port"

    def __init__(self, context: ApiContext) -> None:
        super().__init__(context, context.replica.me[:8])  # the prefix of request ids

    async def answer(self, call: Call) -> web.StreamResponse:
        """Authenticate one request, and pass it to its handler.

        OPEN_PATHS, the console's files, preflights of members' pages, share links and public metrics need no
        credentials. A signed URL replaces credentials in a GET or HEAD, and a ticket replaces them at /v1/dev. Requests
        of S3 clients raise WrongPort, at the console's files and wherever credentials are checked.
        """
        self.context.sites.refuse_site(call.request)
        headers = call.request.headers
        raw, _, query = call.request.raw_path.partition("?")
        if _is_dav(raw) and not is_s3_request(call):
            from peer.gateway.dav import server as dav  # imported late, to save memory if nobody uses it

            _refuse_customer_key(call)
            _check_expectation(call)
            return await dav.answer(call, raw)
        if call.method == "OPTIONS" and raw in ("/", "*") and hdrs.ORIGIN not in headers:
            from peer.gateway.dav import server as dav

            return dav.options(call)
        if is_page(raw):
            if is_s3_request(call):
                raise wrong_port_error(call)
            return await serve_page(call, raw)
        _refuse_customer_key(call)
        if hdrs.ORIGIN in headers and (answer := check_origin(call)) is not None:
            return answer
        if raw in OPEN_PATHS:
            methods = OPEN_PATHS[raw]
            if call.method == "OPTIONS" and raw in HEALTH_PATHS:  # HAProxy's health checks
                methods = {"OPTIONS": methods["GET"]}
            route = route_of(call, methods)
            call.query = parse_query(query)
            return await route.serve(call)
        if raw.startswith(LINKS):
            call.query = parse_query(query)
            return await of_link(call, raw)
        if raw == "/metrics" and self.context.metrics_public:
            call.act_for(ROOT)
        elif SIGNED in query and f"&{SIGNED}=" in f"&{query}" and call.method in ("GET", "HEAD"):
            call.query = parse_query(query)
            return await serve_signed(call, raw)
        elif TICKET in headers and raw.startswith("/v1/dev"):
            call.act_for(await check_ticket(call, headers[TICKET]))
        else:
            refuse_foreign_basic(call)
            if self.context.accounts.credentials.is_root(headers.get(hdrs.AUTHORIZATION)):
                call.act_for(ROOT)
                call.claimed_key = self.context.replica.epoch.root_access_key
            else:
                call.act_for(await self._authenticate(call, raw))
        _check_expectation(call)
        if query:
            call.query = parse_query(query)
        if raw.startswith(BUCKETS):
            return await in_bucket(call, raw)
        return await elsewhere(call, raw)

    async def stop(self) -> None:
        await super().stop()
        await self.context.previews.close()

    async def _authenticate(self, call: Call, path: str) -> Principal:
        """If accounts are unavailable, a pass in the header VIEW still opens the read-only views of the cluster (PASS-3)."""
        credentials, headers = self.context.accounts.credentials, call.request.headers
        authorization = headers.get("Authorization")
        if is_s3_request(call):
            raise wrong_port_error(call)
        try:
            return await credentials.check(authorization)
        except Denied as error:
            call.claimed_key = credentials.known_key_in(authorization)
            if call.claimed_key:
                error.add_note("the secret key is wrong")
            raise
        except Unavailable:
            view = headers.get(VIEW)
            if view is None or not is_view(call, path):
                raise
            return credentials.of_views(view)

    def _failed(self, call: Call, error: Exception) -> web.Response:
        raw = call.request.raw_path.partition("?")[0]
        if call.subject is None and raw.startswith(BUCKETS):
            call.subject = subject_in(raw)
        if _is_dav(raw) and isinstance(error, AtollError) and not is_s3_request(call):
            from peer.gateway.dav import server as dav

            return dav.render(call, error)
        return super()._failed(call, error)

    def render(self, error: AtollError, request_id: str, method: str = "") -> web.Response:
        """The answer for an error: JSON, but XML for WrongPort; without a body for HEAD."""
        if isinstance(error, WrongPort):
            content = b"" if method == "HEAD" else as_xml(error, request_id)
            return web.Response(status=error.status, body=content, content_type="application/xml")
        headers = {"Content-Type": "application/json", **error_headers(error)}
        if error.status == 401:
            # Basic is accepted, but not offered: browsers would keep the key and send it for other sites (BASIC-1).
            headers.setdefault("WWW-Authenticate", 'Bearer realm="atoll"')
        if method == "HEAD" and (error.status == 403 or isinstance(error, BucketClosed)):
            headers[REFUSAL.name] = refusal_header(str(error))
        body = b"" if method == "HEAD" else error_body(error, request_id, member_names(self.context.replica))
        return web.Response(status=error.status, body=body, headers=headers)


def _is_dav(path: str) -> bool:
    return path[:5] in ("/dav", "/dav/")


def _refuse_customer_key(call: Call) -> None:
    if CUSTOMER_KEY in call.request.headers and not is_s3_request(call):
        raise Invalid(
            "the API cannot encrypt or decrypt with your key (SSE-C); send this request to the S3 port"
        )


def _check_expectation(call: Call) -> None:
    if call.request.headers.get(hdrs.EXPECT, "100-continue").lower() != "100-continue":
        raise Invalid("Expect: only 100-continue is known here", code="ExpectationFailed", status=417)


def error_body(error: AtollError, request_id: str, names: Mapping[str, str]) -> bytes:
    """`names` maps member ids to the names that replace them in the message."""
    return encode(Error(Problem(**error_fields(error, names), request_id=request_id)))
