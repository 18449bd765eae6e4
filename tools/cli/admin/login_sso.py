"""The part of `atoll login --sso` that waits for the browser.

The browser is redirected to a port of this machine with a code. The code works once, and only together with a secret
that stays in this process until it redeems the code.
"""

import hashlib
import os
import queue
import secrets
import sys
import threading
import time
import webbrowser
from collections.abc import Mapping
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final
from urllib.parse import parse_qsl, urlencode, urlsplit

from atoll.client.sync import Client
from atoll.errors import Denied, Invalid, NotFound, Unavailable
from tools.clikit.session import can_ask, note

WAIT_S: Final = 600
_REASONS: Final = {
    "expired": "it took too long; try again",
    "denied": "it was declined at the provider",
    "unmapped": "no rule of the provider lets you in; ask an operator",
    "groups": "you are in too many groups for the provider to name them; ask an operator",
    "disabled": "your account is disabled; ask an operator",
    "throttled": "too many sign-ins from your network have failed; wait up to an hour, or sign in with a password",
    "down": "the peer cannot reach the provider; try again later, or sign in with a password",
}
Answers = queue.Queue[Mapping[str, str]]


def sign_in(client: Client, url: str, names: list[str], provider: str | None) -> str:
    """Sign in through one of the providers `names`, starting at the peer `url`. Returns the session's token."""
    name = _choose_provider(names, provider)
    verifier = secrets.token_urlsafe(32)
    answers: Answers = queue.Queue(100)
    with _listener(answers) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            to = f"~command/{server.server_port}/{hashlib.sha256(verifier.encode()).hexdigest()}"
            _open_browser(f"{url}/v1/auth/sso?{urlencode({'provider': name, 'to': to})}", answers)
            return _redeem(client, answers, verifier)
        finally:
            server.shutdown()


def _choose_provider(names: list[str], asked: str | None) -> str:
    if not names:
        raise NotFound("this cluster has no provider to sign in with; leave out --sso", code="NoSuchProvider")
    if asked is None and len(names) > 1:
        raise Invalid(
            f"name the provider, as in `atoll login --sso {names[0]}`; there are: {', '.join(names)}"
        )
    if asked is not None and asked not in names:
        raise NotFound(
            f"there is no provider {asked!r}; there are: {', '.join(names)}", code="NoSuchProvider"
        )
    return asked or names[0]


def _open_browser(address: str, answers: Answers) -> None:
    note(f"sign in within {WAIT_S // 60} minutes at\n  {address}")
    if can_ask():
        note(
            "if the browser is on another machine, it ends at a page that does not load: paste that address here"
        )
        threading.Thread(target=_read_pasted, args=(answers,), daemon=True).start()
    # Without a display, Linux would start a text browser in this terminal.
    if sys.platform != "linux" or any(map(os.environ.get, ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY"))):
        threading.Thread(target=webbrowser.open, args=(address,), daemon=True).start()


def _redeem(client: Client, answers: Answers, verifier: str) -> str:
    until_s = time.monotonic() + WAIT_S
    while True:
        try:
            answer = answers.get(timeout=max(0.0, until_s - time.monotonic()))
        except queue.Empty:
            raise Unavailable(f"nobody has signed in within {WAIT_S // 60} minutes; try again") from None
        if "error" in answer:
            raise Denied(
                f"not signed in: {_REASONS.get(answer['error'], 'operators find why in `atoll audit`')}"
            )
        try:
            return client.sign_in_by_link(answer["code"], verifier)
        except Denied as problem:
            if problem.code == "AccountDisabled":
                raise
            note("that code is used up, or of another sign-in; open the address again")


def _queue_answer(answers: Answers, address: str) -> Mapping[str, str]:
    with suppress(ValueError, queue.Full):
        query = dict(parse_qsl(urlsplit(address.strip()).query))
        if "code" in query or "error" in query:
            answers.put_nowait(query)
            return query
    return {}


def _read_pasted(answers: Answers) -> None:
    # A thread that waits in sys.stdin keeps the interpreter from ending, so read the descriptor.
    with suppress(OSError):
        while line := os.read(0, 4096):
            if not _queue_answer(answers, line.decode(errors="replace")):
                note("paste the whole address, which begins with http://127.0.0.1")


def _listener(answers: Answers) -> ThreadingHTTPServer:
    class Handler(BaseHTTPRequestHandler):
        timeout = 10

        def do_GET(self) -> None:
            known = "code" in self.path or "error" in self.path
            self.send_response(200 if known else 404)
            self.send_header("Content-Type", "text/plain; charset=utf-8")
            self.send_header("Cache-Control", "no-store")
            self.end_headers()
            self.wfile.write(b"Atoll: you can close this page, and go back to the terminal.\n")
            _queue_answer(answers, self.path)  # last, as the command may end at once

        def log_message(self, format: str, *args: Any) -> None:
            pass

    return ThreadingHTTPServer(("127.0.0.1", 0), Handler)
