"""A client gets its last answer even if invalid input or queued requests follow (RFC 9112, 9.6)."""

import asyncio
import re
import socket
import time
from collections.abc import Callable
from pathlib import Path
from threading import Event

import pytest
import uvloop
from aiohttp import web
from aiohttp.http import HttpProcessingError

from atoll.client.trust import trust
from peer.gateway.http.protocol import HttpServer
from peer.network.tls.certificates import Certificates, Files
from tests.support.network.certificates import new_authority, put_pair
from tests.support.s3.inside import Wire
from tests.support.waiting import until

DEADLINE_S = 60.0
NEVER_S = 3600.0
REST = b"x" * (16 << 20)  # more than the sockets hold
LONG_HEAD = b"GET / HTTP/1.1\r\n" + b"h: %b\r\n" % (b"x" * 8000) * 100  # several reads beyond the limit
UPGRADE = b"Connection: Upgrade\r\nUpgrade: %b\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n"


def head(path: bytes, headers: bytes = b"") -> bytes:
    return b"PUT %b HTTP/1.1\r\nHost: x\r\n%b\r\n" % (path, headers)


def statuses(link: socket.socket, count: int) -> list[int]:
    """Read `count` answers without bodies, or fewer if the server ends its output."""
    reply = b""
    while reply.count(b"\r\n\r\n") < count and (piece := link.recv(4096)):
        reply += piece
    return [int(status) for status in re.findall(rb"HTTP/1\.. (\d+)", reply)]


class Served:
    """One client's connection to a server whose answers depend on the path."""

    def __init__(self, folder: Path, is_encrypted: bool, lingering_s: float = NEVER_S) -> None:
        self._server_tls = self._client_tls = None
        if is_encrypted:
            authority = new_authority()
            (folder / "ca.pem").write_bytes(authority.pem)
            self._server_tls = Certificates(Files(*put_pair(folder, authority.issue("127.0.0.1")))).context
            self._client_tls = trust(str(folder / "ca.pem"))
        self._lingering_s = lingering_s
        self.has_begun, self.has_sent, self.is_closing = Event(), Event(), Event()

    async def _answer(self, request: web.BaseRequest) -> web.Response:
        self.has_begun.set()
        response, transport = web.Response(), request.transport
        if request.path in ("/slow", "/last"):
            await until(self.has_sent.is_set, DEADLINE_S)
        elif request.path == "/skip":
            await request.release()
        elif request.path == "/early":
            await response.prepare(request)
            await response.write_eof()
            await until(lambda: request.protocol._messages, DEADLINE_S)
        elif request.path == "/streamed":
            await response.prepare(request)
        elif request.path == "/paused":
            await until(lambda: not transport.is_reading(), DEADLINE_S)
        elif request.path == "/large":
            response.body = REST
            self._watcher = asyncio.create_task(self._watch(transport))
        elif request.path == "/read":
            with pytest.raises(HttpProcessingError):
                await request.read()
            response.set_status(422)
        if request.path not in ("/slow", "/skip", "/early", "/streamed"):
            response.force_close()
        return response

    async def _watch(self, transport: asyncio.Transport) -> None:
        await until(transport.is_closing, DEADLINE_S)
        self.is_closing.set()

    def _connect(self, port: int, play: Callable[[socket.socket], None]) -> None:
        link = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
        if self._client_tls is not None:
            link = self._client_tls.wrap_socket(link, server_hostname="127.0.0.1")
        with link:
            play(link)

    def run(self, play: Callable[[socket.socket], None]) -> None:
        """Run `play` in a thread, and wait until the server has closed its connection."""

        async def serve() -> None:
            server = HttpServer(
                self._answer, lambda status, *_: web.Response(status=status), lingering_time=self._lingering_s
            )
            port = await asyncio.get_running_loop().create_server(
                server, "127.0.0.1", 0, ssl=self._server_tls
            )
            try:
                await asyncio.to_thread(self._connect, port.sockets[0].getsockname()[1], play)
                await until(lambda: not server.open, DEADLINE_S)
            finally:
                port.close()

        uvloop.run(serve())


CASES = {  # a request, what follows once its handler has begun, and the answers
    "no HTTP": (b"", b"\0\0", [400]),
    "long line": (b"", b"GET /", [431]),
    "long head": (b"", LONG_HEAD, [431]),
    "long head behind a request": (head(b"/slow"), LONG_HEAD, [200, 431]),
    "long head behind the last request": (head(b"/last"), LONG_HEAD, [200]),
    "bad chunk": (head(b"/read", CHUNKED), b"zz\r\n", [422]),
    "bad chunk in an unread body": (head(b"/", CHUNKED), b"zz\r\n", [200]),
}


@pytest.mark.parametrize("is_encrypted", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("what", CASES)
def test_a_client_that_sends_all_before_it_reads_gets_its_answers(
    tmp_path: Path, what: str, is_encrypted: bool
) -> None:
    request, fault, wanted = CASES[what]
    served = Served(tmp_path, is_encrypted)

    def play(link: socket.socket) -> None:
        link.sendall(request)
        assert not request or served.has_begun.wait(DEADLINE_S)
        link.sendall(fault + REST)
        served.has_sent.set()
        assert statuses(link, len(wanted) + (not is_encrypted)) == wanted  # without TLS, up to the end

    served.run(play)


def test_input_that_goes_on_after_the_last_answer_is_discarded(tmp_path: Path) -> None:
    def play(link: socket.socket) -> None:
        link.sendall(b"\0\0")
        assert statuses(link, 2) == [400]
        link.sendall(REST)

    Served(tmp_path, False).run(play)


def test_a_request_behind_the_last_answer_is_discarded(tmp_path: Path) -> None:
    """Its body has made the server stop reading."""

    def play(link: socket.socket) -> None:
        link.sendall(head(b"/paused") + head(b"/", b"Content-Length: %d\r\n" % len(REST)) + REST)
        assert statuses(link, 2) == [200]

    Served(tmp_path, False).run(play)


@pytest.mark.parametrize("body", [b"", b"some text"], ids=["no body", "body"])
@pytest.mark.parametrize("protocol", [b"websocket", b"TLS/1.0", b"TLS/1.2, websocket"])
def test_an_upgrade_request_is_the_last_of_its_connection(
    tmp_path: Path, protocol: bytes, body: bytes
) -> None:
    """aiohttp drops the head behind an unknown protocol, and would take that request's body for a request."""
    upgrade = head(b"/skip", UPGRADE % protocol + b"Content-Length: %d\r\n" % len(body)) + body
    inner = head(b"/skip") + REST

    def play(link: socket.socket) -> None:
        link.sendall(upgrade + head(b"/skip", b"Content-Length: %d\r\n" % len(inner)))
        assert statuses(link, 1) == [200]
        link.sendall(inner)
        assert statuses(link, 1) == []

    Served(tmp_path, False).run(play)


def test_input_behind_an_upgrade_request_does_not_reset_the_connection(tmp_path: Path) -> None:
    def play(link: socket.socket) -> None:
        link.sendall(head(b"/skip", UPGRADE % b"websocket"))
        assert statuses(link, 2) == [200]
        link.sendall(REST)

    Served(tmp_path, False).run(play)


@pytest.mark.parametrize("protocol", [b"h2c", b"TLS/1.2"])
def test_an_ignored_offer_loses_no_request_and_changes_no_body_wherever_a_read_ends(protocol: bytes) -> None:
    line = b"\r\nUpgrade: %b\r\n" % protocol
    body = line * 2
    length = b"Content-Length: %d\r\n" % len(body)
    sent = head(b"/", length + UPGRADE % protocol) + body + (head(b"/", length) + body) * 2

    async def echo(request: web.BaseRequest) -> web.Response:
        return web.Response(body=(await request.read()).hex().encode())

    async def reply_to(*reads: bytes) -> bytes:
        connection = HttpServer(echo, lambda status, *_: web.Response(status=status), lingering_time=0)()
        connection.connection_made(wire := Wire(connection))
        wire.can_write_eof = lambda: False
        for data in reads:
            connection.data_received(data)
            for _ in range(20):
                await asyncio.sleep(0)
        wire.close()
        return bytes(wire.sent)

    offer = sent.index(line)
    for cut in range(len(sent)):
        reply = asyncio.run(reply_to(sent[:cut], sent[cut:]))
        is_last = b"Connection: close" in reply
        assert reply.count(b"HTTP/1.") == reply.count(body.hex().encode()) == (1 if is_last else 3), cut
        assert not is_last or 0 < cut < offer + len(line)


@pytest.mark.parametrize("body", [b"0\r\nSum: 0\r\n\r\n", b"1\r\nx\r\n"], ids=["trailer", "incomplete"])
@pytest.mark.parametrize("is_encrypted", [False, True], ids=["plain", "tls"])
def test_a_streamed_answer_says_that_it_is_the_last(tmp_path: Path, body: bytes, is_encrypted: bool) -> None:
    def play(link: socket.socket) -> None:
        link.sendall(head(b"/streamed", CHUNKED) + body)
        assert b"Connection: close" in link.recv(4096)

    Served(tmp_path, is_encrypted).run(play)


@pytest.mark.parametrize("is_pipelined", [False, True], ids=["in turn", "pipelined"])
@pytest.mark.parametrize("trailer", [b"Range: bytes=0-0", b"Sum: 0"])
def test_a_request_with_a_trailer_is_the_last_of_its_connection(
    tmp_path: Path, trailer: bytes, is_pipelined: bool
) -> None:
    """aiohttp would make the trailer a header of the next request."""
    served = Served(tmp_path, False)
    following = head(b"/skip", CHUNKED) + b"0\r\n\r\n"

    def play(link: socket.socket) -> None:
        link.sendall(head(b"/skip", CHUNKED) + b"4\r\n\n0\r\n\r\n")  # data that look like the last chunk
        assert served.has_begun.wait(DEADLINE_S)
        link.sendall(b"0\r\n%b\r\n\r\n" % trailer + following * is_pipelined)
        assert statuses(link, 1) == [200]
        link.sendall(following + REST)
        assert statuses(link, 1) == []

    served.run(play)


@pytest.mark.parametrize("ahead", range(29, 33))
def test_input_that_the_parser_holds_back_hides_no_trailer(tmp_path: Path, ahead: int) -> None:
    """aiohttp stops parsing at 32 queued requests, or at 31 after a body that came late."""
    served = Served(tmp_path, False)
    with_trailer = head(b"/skip", CHUNKED) + b"0\r\nRange: bytes=0-0\r\n\r\n"
    like_a_last_chunk = head(b"/skip", b"Content-Length: 7\r\n") + b"\n0\r\n\r\n"

    def play(link: socket.socket) -> None:
        link.sendall(head(b"/skip", b"Content-Length: 1\r\n"))
        assert served.has_begun.wait(DEADLINE_S)
        link.sendall(b"x")
        assert statuses(link, 1) == [200]
        link.sendall(head(b"/skip") * ahead + with_trailer + like_a_last_chunk)
        assert statuses(link, ahead + 1) == [200] * (ahead + 1)
        link.sendall(b"x")
        assert statuses(link, 1) == []

    served.run(play)


def test_a_request_that_overtakes_the_last_handler_is_not_taken_for_a_trailer(tmp_path: Path) -> None:
    def play(link: socket.socket) -> None:
        for path in (b"/early", b"/skip"):
            link.sendall(head(path, CHUNKED) + b"0\r\n\r\n")
            assert statuses(link, 1) == [200]

    Served(tmp_path, False).run(play)


def test_a_chunked_request_without_a_trailer_keeps_its_connection(tmp_path: Path) -> None:
    """boto3 sends every upload over TLS in this way. The end of the body may come in two reads."""
    served = Served(tmp_path, True)
    large = b"%x\r\n%b\r\n0\r\n\r\n" % (len(REST), REST)
    small = b"1\r\nx\r\n0\r\n\r\n"
    cuts = [(b"", b"0\r\n\r\n"), (b"", large), *((small[:at], small[at:]) for at in range(len(small)))]

    def play(link: socket.socket) -> None:
        for first, second in cuts:
            served.has_begun.clear()
            link.sendall(head(b"/skip", CHUNKED) + first)
            assert served.has_begun.wait(DEADLINE_S)
            link.sendall(second)
            assert statuses(link, 1) == [200]

    served.run(play)


def test_an_answer_that_is_read_after_the_lingering_is_whole(tmp_path: Path) -> None:
    """TLS takes the whole answer at once, so the lingering begins before the client has it."""
    served = Served(tmp_path, True, lingering_s=0.05)

    def play(link: socket.socket) -> None:
        link.sendall(head(b"/large") + head(b"/"))
        assert served.is_closing.wait(DEADLINE_S)
        assert b"".join(iter(lambda: link.recv(1 << 20), b"")).endswith(b"\r\n\r\n" + REST)

    served.run(play)


def test_a_refused_client_that_never_stops_sending_is_cut_off(tmp_path: Path) -> None:
    def play(link: socket.socket) -> None:
        end_s = time.monotonic() + DEADLINE_S
        with pytest.raises(ConnectionError):
            while time.monotonic() < end_s:
                link.sendall(REST)

    Served(tmp_path, False, lingering_s=0.05).run(play)
