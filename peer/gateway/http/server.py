"""A server on one port: listening, request ids, counting, errors, and graceful shutdown.

The API and S3 subclass `Server`, and define how to handle a request (`answer`) and how to format an error (`render`).
"""

import asyncio
import logging
import select
import socket
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import suppress
from email.utils import formatdate
from functools import partial
from time import monotonic, perf_counter
from typing import Any, ClassVar

from aiohttp import hdrs, web
from multidict import istr

from atoll.base.addresses import address_text
from atoll.errors import AtollError, Invalid, Lost, StartupError
from peer.base.buffers import release_heap
from peer.base.client_budget import CROWD_CONNECTIONS
from peer.base.failures import caught, in_short
from peer.base.jobs.loops import supervised
from peer.base.logs import PEER
from peer.base.requestid import CURRENT, is_sane
from peer.base.tasks import poll_until
from peer.gateway.http.accesslog import ACCESS_LOG
from peer.gateway.http.accounting import GONE, OTHER
from peer.gateway.http.bodies import BODY_ERRORS
from peer.gateway.http.context import Call, Context, SlowBody
from peer.gateway.http.protocol import HttpServer, encoded, inflow_of
from peer.gateway.http.sharing import SharedPort
from peer.gateway.http.urls import without_secrets
from peer.identity.access.gate import separate_permits
from peer.identity.accounts.audit import OK
from peer.network.tls.certificates import Certificates
from peer.network.tls.listener import TlsListener
from peer.objects.callers import ADDRESS, BUCKET_CHANGES, BucketChange

log = logging.getLogger("peer.http.server")

REQUEST_ID = istr("x-request-id")
SWEEP_S = 0.25  # how often to look for stalled clients
CLOSE_WAIT_S = 0.3
"""How long a stopping server waits for clients to close their connections (`HttpServer.wait_for_close`). A client that sends
requests at shorter intervals than this learns in time that the connection ends."""
PROXY_CLOSE_WAIT_S = 1.5
"""CLOSE_WAIT_S behind a proxy. As configured in deploy/, nginx and Apache do not reuse a connection idle for 1 s."""
GRACE_S = 1.0
"""The grace period for a TLS handshake or request that has just begun when a stopping server closes its socket."""
BACKLOG = 1024
MAX_SKIPPED_BYTES = 256 * 1024
SKIP_S = 1.0  # how long to wait for the rest of a body that is discarded


class Server[ContextT: Context](ABC):
    """The HTTP server of one port."""

    port_name: ClassVar[str]
    """The port's name in messages. `port_option` is the option that sets the port."""
    port_option: ClassVar[str]
    call_type: ClassVar[type[Call[Any]]] = Call
    """The class of the calls that `answer` gets."""
    id_headers: ClassVar[tuple[istr, ...]] = (REQUEST_ID,)
    """The headers of an answer that carry the request's id."""

    def __init__(self, context: ContextT, request_prefix: str) -> None:
        """`request_prefix` begins the ids that this server gives to requests; no other server may use the same one."""
        self.context = context
        self._runner: web.ServerRunner | None = None
        self._server: HttpServer | None = None
        self._sweeper: asyncio.Task[None] | None = None
        self._request_prefix = request_prefix
        self._requests = 0
        self.is_leaving = False
        """Whether this peer is being removed from the ring, and so keeps no connection open."""

    @abstractmethod
    async def answer(self, call: Call[ContextT]) -> web.StreamResponse:
        """Answer one request. May raise any error; `handle` renders it."""

    @abstractmethod
    def render(self, error: AtollError, request_id: str, method: str = "") -> web.Response:
        """Return the response for an error. `method` is the request's, or "" for input that is not HTTP."""

    # --- listening

    async def start(
        self, host: str, port: int, certificates: Certificates | None = None, shared: SharedPort | None = None
    ) -> int:
        """Listen, or accept from `shared`, with TLS if `certificates` is given, and begin to watch for clients that
        stall. Return the port in use. Raises StartupError if it cannot be used."""
        self.context.certificates = certificates
        limits = self.context.limits
        self._server = HttpServer(
            self.handle,
            self._refuse,
            self.context.budget,
            access_log=None,
            keepalive_timeout=limits.idle_connection_s,
        )
        self.context.transfers.outflows = self._server.outflows
        self._runner = web.ServerRunner(self._server, shutdown_timeout=min(limits.drain_s, GRACE_S))
        await self._runner.setup()
        site: web.BaseSite
        tls = None
        if certificates is not None:
            tls = TlsListener(
                self._server, certificates, self._refuse_plain, ADDRESS.set, self._server.budget
            )
        if shared is not None:
            site = SharedSite(self._runner, self._server, shared, tls)
        elif tls is None:
            site = PlainSite(self._runner, host, port, backlog=BACKLOG)
        else:
            site = TlsSite(self._runner, host, port, tls)
        try:
            await site.start()
        except OSError as error:
            await self._runner.cleanup()
            raise StartupError(
                f"the {self.port_name} port {address_text(host, port)} cannot be used ({error.strerror}); is another peer"
                f" running? choose {self.port_option}"
            ) from error
        self._sweeper = asyncio.create_task(
            supervised(partial(self._sweep, self._server, shared), "stalled clients")
        )
        return int((self._runner.addresses[0] if shared is None else shared.socket.getsockname())[1])

    async def stop(self) -> None:
        """Stop listening, and serve open connections until they close or go idle, so that no request in transit is lost
        (STOP-3). Requests that still run after `drain_s` are cancelled."""
        if self._sweeper is not None:
            self._sweeper.cancel()
        if self._runner is None or (server := self._server) is None:
            return
        deadline_s = monotonic() + self.context.limits.drain_s
        server.closes_connections = True
        for site in list(self._runner.sites):
            await site.stop()
        await self._wait_until_quiet(server, deadline_s)
        await self._runner.cleanup()

    async def dismiss_clients(self, shared: SharedPort | None) -> None:
        """Wait up to `drain_s` for the requests to end, then close idle connections if a sibling can take them."""
        if (server := self._server) is not None:
            server.closes_connections = True
            await self._wait_until_quiet(server, monotonic() + self.context.limits.drain_s)
            if shared is not None and shared.has_fitter_sibling():
                server.close_idle()

    async def _wait_until_quiet(self, server: HttpServer, deadline_s: float) -> None:
        requests = self.context.requests
        pause_s = PROXY_CLOSE_WAIT_S if self.context.proxies.networks else CLOSE_WAIT_S

        def is_idle() -> bool:
            return not requests.in_flight and not any(outflow.is_sending for outflow in server.outflows)

        begun = None
        while begun != requests.begun and monotonic() < deadline_s:
            await poll_until(is_idle, deadline_s - monotonic())
            begun = requests.begun
            await server.wait_for_close(min(pause_s, deadline_s - monotonic()))

    async def _sweep(self, server: HttpServer, shared: SharedPort | None) -> None:
        """Abort stalled clients. Also decide whether responses close their connections: they do while this peer leaves
        the ring, or while it is not ready and a sibling is in a better state."""
        requests, begun = self.context.requests, 0
        while True:
            await server.in_use.wait()
            await asyncio.sleep(SWEEP_S)
            self.context.transfers.cut_idle()
            if server.budget.connections > CROWD_CONNECTIONS:
                release_heap()  # what a crowd frees lies scattered between the buffers of its connections
            if begun != requests.begun:
                begun = requests.begun
                server.closes_connections = self.is_leaving or (
                    shared is not None and shared.has_fitter_sibling()
                )

    # --- requests

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer one request: call `answer`, render its error if any, count it, and audit it (`Call.audit`).

        The request's id is the client's x-request-id if that is usable, else a new one. A Transfer-Encoding other than
        chunked gets 501. If the request's body has not arrived completely, the answer closes the connection,
        unless the rest is short and comes soon.

        Raises only CancelledError, and any ConnectionError of `answer`. Both are counted as GONE. A 400 after the
        connection broke, as in the middle of an upload, is returned, but also counted as GONE.
        """
        began_s = perf_counter()
        requests = self.context.requests
        requests.begun += 1
        client_id = request.headers.get(REQUEST_ID)
        request_id = client_id if client_id is not None and is_sane(client_id) else self._next_id()
        # Every task that this request starts inherits the id.
        CURRENT.set(request_id)
        changes: list[BucketChange] = []
        BUCKET_CHANGES.set(changes)
        call = self.call_type(request, self.context, request_id, request.method, {})
        if hdrs.X_FORWARDED_FOR in request.headers or hdrs.X_FORWARDED_PROTO in request.headers:
            call.request = self.context.proxies.seen_through(request)
            call.forwarded = call.request is not request
            ADDRESS.set(call.request.remote or "")
        clocks = self.context.replica.env.clocks
        if clocks.corrects:  # this machine's clock is wrong, and browsers and SDKs set their time by Date
            call.extra_headers[hdrs.DATE] = formatdate(self.context.replica.env.wall_us() / 1e6, usegmt=True)
        code, result = GONE, OK
        response: web.StreamResponse | None = None
        try:
            if hdrs.TRANSFER_ENCODING in request.headers:
                _check_transfer_encoding(", ".join(request.headers.getall(hdrs.TRANSFER_ENCODING)))
            if clocks.is_held_back and not clocks.corrects:  # the clock has jumped since the last comparison
                with suppress(AtollError):  # only writes require a confirmed clock
                    await clocks.confirm()
            try:
                response = await self.answer(call)
            except SlowBody:  # rights may have been revoked while the body arrived, so authorize again
                call.received.clear()
                with separate_permits():
                    response = await self.answer(call)
            code = response.status
        except ConnectionError:
            requests.clients_gone += 1
            raise
        except Exception as error:  # noqa: BLE001 - `_failed` logs and answers it
            call.error = error
            response = self._failed(call, error)
            code, result = response.status, error.code if isinstance(error, AtollError) else AtollError.code
            if isinstance(error, Lost):
                requests.lost[call.operation] += 1
            if code == 400 and isinstance(request.content.exception(), ConnectionError):
                requests.clients_gone += 1
                code = GONE
        finally:
            inflow_of(request).release()  # only now, as the handler has kept what it has parsed
            if hasattr(call, "permit"):
                del call.permit  # break the reference cycle: collecting it costs small requests 2 %
            took_s = perf_counter() - began_s
            requests.end(call.operation, code, took_s)
            if code >= ACCESS_LOG.min_status or call.deleted:  # a bulk deletion refuses keys with 200
                ACCESS_LOG.request(call, response, code, took_s)
            call.error = None  # its traceback refers to the call
            if PEER.debugs:
                log.debug(
                    "%s %s: %d in %.1f ms",
                    call.method,
                    without_secrets(request.raw_path),
                    code,
                    took_s * 1000,
                )
        if call.audited is not None or changes:
            await self._audit(call, changes, result)
        if not response.prepared:
            headers = response.headers
            for name in self.id_headers:
                headers[name] = request_id
            if call.extra_headers:
                headers.update(call.extra_headers)
            if call.method != "HEAD" and isinstance(response, web.Response) and (body := response.body):
                requests.body_bytes_out += len(body)  # type: ignore[arg-type]
            if not request.content.is_eof():
                await _skip_short_body(request)
        return response

    async def _audit(self, call: Call[ContextT], changes: list[BucketChange], result: str) -> None:
        """Write the rows of what was done to buckets (AUDIT-4), and the row that the handler asked for, unless one of those
        has its kind."""
        if call.audited is not None and all(call.audited[0] != change.kind for change in changes):
            await call.write_audit_row(*call.audited, call.audit_detail, result)
        for change in changes:
            if change.done or result != OK:
                outcome = OK if change.done else result
                await call.write_audit_row(change.kind, change.bucket, change.detail, outcome)

    def _failed(self, call: Call[ContextT], error: Exception) -> web.Response:
        """Render a handler's exception. An unexpected one is logged, and becomes a 500 with an unknown outcome."""
        if isinstance(error, AtollError):
            return self.render(error, call.id, call.method)
        caught(f"request {call.id} {call.method} {without_secrets(call.request.raw_path)} failed", error)
        failure = AtollError(f"the peer had an internal error ({in_short(error)}); its log has the details")
        failure.state_changed = None
        return self.render(failure, call.id, call.method)

    def _next_id(self) -> str:
        self._requests += 1
        return f"{self._request_prefix}-{self._requests:x}"

    # --- input that never reaches `handle`

    def _refuse(self, status: int, code: str, message: str) -> web.Response:
        """Render and count the error for input that is not HTTP, or whose head is too large."""
        request_id = self._next_id()
        response = self.render(Invalid(message, code=code, status=status), request_id)
        response.headers[REQUEST_ID] = request_id
        self.context.requests.begun += 1
        self.context.requests.end(OTHER, response.status, 0.0)
        ACCESS_LOG.unparsed(request_id, self.context.requests.api, response.status, code)
        return response

    def _refuse_plain(self) -> bytes:
        """Return the error for plain HTTP on a TLS port."""
        error = Invalid("this port speaks TLS: write https:// in the address", code="TlsRequired")
        return encoded(self._refuse(error.status, error.code, str(error)))


async def _skip_short_body(request: web.BaseRequest) -> None:
    """Discard the rest of a short body. If the response came first, nginx would silently close its client's connection,
    and the client's next request would fail."""
    if 0 < (request.content_length or 0) <= MAX_SKIPPED_BYTES and hdrs.EXPECT not in request.headers:
        with suppress(TimeoutError, *BODY_ERRORS):
            async with asyncio.timeout(SKIP_S):
                await request.release()


def _check_transfer_encoding(codings: str) -> None:
    if codings.strip().lower() not in ("", "chunked"):
        raise Invalid(
            f"Transfer-Encoding {codings[:80]!r} is not supported; send the body as it is, or chunked",
            code="NotImplemented",
            status=501,
        )


async def _wait_until_accepted(listeners: Iterable[socket.socket]) -> None:
    """Wait for empty accept queues, because closing a port resets the connections queued on it (STOP-2)."""
    waiting = select.poll()
    for listener in listeners:
        waiting.register(listener, select.POLLIN)
    await poll_until(lambda: not waiting.poll(0), GRACE_S)


class PlainSite(web.TCPSite):
    async def stop(self) -> None:
        await _wait_until_accepted(getattr(self._server, "sockets", ()))  # none after a failed start
        await super().stop()


class TlsSite(web.BaseSite):
    """An aiohttp site that gets its connections from a `TlsListener`, after their handshakes."""

    def __init__(self, runner: web.ServerRunner, host: str, port: int, listener: TlsListener) -> None:
        super().__init__(runner, backlog=BACKLOG)
        self._address = host, port
        self._listener = listener

    @property
    def name(self) -> str:
        return "https://{}:{}".format(*self._address)

    async def start(self) -> None:
        await super().start()
        await self._listener.open(*self._address, self._backlog)
        self._server = self._listener  # type: ignore[assignment]  # aiohttp closes it, and looks at its sockets

    async def stop(self) -> None:
        """Close the port, but complete the handshakes that have begun."""
        await _wait_until_accepted(self._listener.sockets)
        self._listener.close_port()
        await poll_until(lambda: not self._listener.half_open, GRACE_S)
        await super().stop()


class SharedSite(web.BaseSite):
    """An aiohttp site that gets its connections from a port that the peers of a machine share."""

    def __init__(
        self, runner: web.ServerRunner, server: HttpServer, port: SharedPort, tls: TlsListener | None
    ) -> None:
        super().__init__(runner)
        self._http = server
        self._port = port
        self._tls = tls
        self._connecting: dict[asyncio.Task[Any], web.RequestHandler] = {}

    @property
    def name(self) -> str:
        scheme = "http" if self._tls is None else "https"
        return f"{scheme}://{address_text(*self._port.socket.getsockname()[:2])}"

    async def start(self) -> None:
        await super().start()
        self._http.on_closed.append(self._port.recount)
        self._port.open(self._accepted, self._connections)

    async def stop(self) -> None:
        """Leave new connections to the siblings."""
        self._port.close()
        if self._tls is not None:
            await poll_until(lambda: not self._connecting, GRACE_S)
            self._tls.close()
        await super().stop()
        await asyncio.gather(*self._connecting, return_exceptions=True)

    def _connections(self) -> int:
        # The server counts a connection once it has a transport, a few loop iterations before its task ends.
        return self._http.open + sum(connection.transport is None for connection in self._connecting.values())

    def _accepted(self, sock: socket.socket, _: object) -> None:
        connection, loop = self._http(), asyncio.get_running_loop()
        task: asyncio.Task[Any]
        if self._tls is None:
            task = loop.create_task(loop.connect_accepted_socket(lambda: connection, sock))
        else:
            task = self._tls.handshake(lambda: connection, sock)
        self._connecting[task] = connection
        task.add_done_callback(partial(self._connected, sock))

    def _connected(self, sock: socket.socket, task: asyncio.Task[Any]) -> None:
        del self._connecting[task]
        if task.cancelled() or task.exception() is not None:
            sock.close()
        self._port.recount()
