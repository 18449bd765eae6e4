"""Alerts at imitations of chat services, which refuse what breaks a service's rules. All requests go to loopback."""

import asyncio
import json
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from peer.health.alerts.message import Message
from peer.health.alerts.receivers import Receiver
from peer.network.outgoing.webhook import Webhooks
from tests import ROOT
from tests.support.api.alert_servers import get, server
from tests.support.cluster.machine_world import MachineWorld
from tests.support.documents import fences
from tests.support.ports import free_port

UUID = "01234567-89ab-cdef-0123-456789abcdef"
MARKUP = "``` @everyone <!channel> <users/all> [a](b) *c* \U0001f4be"
GENERAL = {"text", "mrkdwn", "title", "message", "begun", "over"}


async def send_at(port: int, url: str, message: Message) -> str:
    """Send what `url` would get to this port of loopback."""
    send = Webhooks.send

    def to_loopback(self: Webhooks, url: str, *more: Any, local: bool) -> Any:
        moved = urlsplit(url)._replace(scheme="http", netloc=f"127.0.0.1:{port}")
        return send(self, moved.geturl(), *more, local=local)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Webhooks, "send", to_loopback)
        return await Receiver(url, None, "nas").send(message, 1)


def shown(url: str, message: Message, service: Callable[[Any, Any], Any]) -> Any:
    results = []

    async def handle(request: web.BaseRequest) -> web.Response:
        assert (request.method, request.content_type) == ("POST", "application/json")
        results.append(service(request, await request.json()))
        return web.Response()

    async def run() -> None:
        async with RawTestServer(handle) as imitation:
            assert await send_at(imitation.port, url, message) == ""

    asyncio.run(run())
    return results[0]


def code(text: str, most: int) -> str:
    assert re.fullmatch(r"```\n[^`<]+\n```", text) and len(text.encode()) <= most
    return text


def slack(request: Any, body: Any) -> str:
    assert body.keys() == {"text", "mrkdwn"} and not body["mrkdwn"]
    assert "<" not in body["text"] and len(body["text"]) <= 40_000
    return body["text"]


def discord(request: Any, body: Any) -> str:
    assert body["allowed_mentions"] == {"parse": []} and request.query_string == "thread_id=7&wait=true"
    return code(body["content"], 2000)


def telegram(request: Any, body: Any) -> str:
    length = sum(1 + (ord(letter) > 0xFFFF) for letter in body["text"])
    assert body["chat_id"] == "-100" and "parse_mode" not in {*body, *request.query} and length <= 4096
    assert body["entities"] == [{"type": "pre", "offset": 0, "length": length}]
    return body["text"]


def google_chat(request: Any, body: Any) -> str:
    assert body.keys() == {"text"} and request.query["token"] == "t="
    return code(body["text"], 4096)


def teams(request: Any, body: Any) -> str:
    (card,) = body["attachments"]
    assert (body["type"], card["contentType"]) == ("message", "application/vnd.microsoft.card.adaptive")
    assert len(json.dumps(card)) < 28_000 and request.query["sp"] == "/run" and body.keys() > GENERAL
    runs = [run for block in card["content"]["body"] for run in block["inlines"]]
    assert all(run["type"] == "TextRun" and run["text"] for run in runs)
    return "\n".join(run["text"] for run in runs)


SERVICES = {
    "hooks.slack.com/services/T/B/X": slack,
    "discord.com/api/webhooks/1/a-b?thread_id=7": discord,
    "ptb.discordapp.com/api/v10/webhooks/1/a/?thread_id=7": discord,
    "api.telegram.org/bot1:A-b/sendMessage?chat_id=-100&parse_mode=HTML": telegram,
    "chat.googleapis.com/v1/spaces/A/messages?key=k&token=t%3D": google_chat,
    "teams.example:443/workflows/1/triggers/manual/paths/invoke?sp=%2Frun": teams,
    f"mattermost.example/hooks/{'a1' * 13}": lambda _, body: code(body["text"], 4000),
    "gotify.example/message?token=t": lambda _, body: body["title"] + body["message"],
}


@pytest.mark.parametrize("address", SERVICES)
def test_a_service_takes_short_and_long_messages_as_text(address: str) -> None:
    """Goal (ALERT-5)."""
    for filler in ("", "x", "<", "\U0001f4be"):
        message = Message(MARKUP * 9, ["New: a is down.", MARKUP, *[filler * 30] * 200])
        text = shown(f"https://{address}", message, SERVICES[address])
        assert "Atoll at nas" in text and "New: a is down." in text
        assert text.count("has the rest") == bool(filler)


def test_telegram_needs_a_chat() -> None:
    problem = asyncio.run(send_at(free_port(), "http://127.0.0.1/bot1:SECRET/sendMessage", Message("a", [])))
    assert "chat_id" in problem and "SECRET" not in problem


@pytest.mark.parametrize("path", [f"/{UUID}", "/hooks/atoll", "/ping/atoll", "/api/webhooks/1/a?b=c"])
def test_other_receivers_get_the_general_json(path: str) -> None:
    got, body = shown(f"http://own.example{path}", Message("a", ["b"]), lambda r, body: (r.path_qs, body))
    assert (got, body.keys(), body["text"]) == (path, GENERAL, "Atoll at nas: a\nb")


@pytest.mark.parametrize(
    "check", [f"hc-ping.com/{UUID}", f"hc-ping.com/{'k' * 22}/1", f"a.example/ping/{UUID}"]
)
@pytest.mark.parametrize("suffix", ["", "/", "/fail", "/0"])
def test_no_alert_is_a_sign_of_life(check: str, suffix: str) -> None:
    """Goal (ALERT-6)."""
    for begun, over, signal in ((["a"], ["b"], "fail"), ([], ["a"], "log"), ([], [], "log")):
        path = shown(f"https://{check}{suffix}?a=1", Message("a", [], begun, over), lambda r, _: r.path_qs)
        assert path == f"/{check.partition('/')[2]}/{signal}?a=1"


@pytest.mark.outside
def test_ntfy_shows_text_also_for_the_bare_url_of_a_topic(tmp_path: Path) -> None:
    ntfy = f"127.0.0.1:{(port := free_port())}"
    with server(tmp_path, f"http://{ntfy}/v1/health", "ntfy", "serve", "--listen-http", ntfy):
        assert asyncio.run(send_at(port, "https://ntfy.sh/nas", Message("a", [MARKUP, "ü" * 5000]))) == ""
        (pushed,) = get(f"http://{ntfy}/nas/json?poll=1")
    assert pushed["title"] == "Atoll at nas: a" and pushed["message"].startswith(MARKUP)


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is missing; make test-deps installs it")
def test_the_heartbeat_of_the_manual_stops_with_the_machine(tmp_path: Path) -> None:
    (recipe,) = (
        block for block in fences(ROOT / "docs" / "alerts.md", "sh") if block.startswith("#!/bin/sh -e")
    )

    async def pings(api: str) -> int:
        paths = []

        async def handle(request: web.BaseRequest) -> web.Response:
            paths.append(request.path)
            return web.Response(status=200 if request.path == "/UUID" else 503)

        async with RawTestServer(handle) as check:
            own = f"http://127.0.0.1:{check.port}"
            hosts = {"https://127.0.0.1:7401": api or own, "https://hc-ping.com": own}
            line = re.sub(r"https?://[^/]+", lambda match: hosts[match[0]], recipe)
            await asyncio.to_thread(subprocess.run, ["/bin/sh", "-ec", line], env={}, timeout=120)
        return paths.count("/UUID")

    with MachineWorld(tmp_path, 1, 1, start=False) as world:
        (machine,) = world.machines
        machine.start("--tls", "auto").use_tls()
        world.wait_healthy()
        assert asyncio.run(pings(machine.url)) == 1
        machine.kill()
        assert asyncio.run(pings(machine.url)) == 0
    assert asyncio.run(pings("")) == 0, "a cluster that answers 503"


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        (b"OK", ""),
        (b'{"ok":true,"text":"OK (not found)"}' + bytes(2000), ""),
        (b"OK (not found)", "no check"),
        (b"OK (rate limited)", "too many"),
        (b"Webhook message delivery failed with error: secret", "Teams"),
        (b'{"ok": false, "error": "secret"}', "false"),
    ],
    ids=range(6),
)
def test_a_refusal_with_status_200_is_no_success(body: bytes, problem: str) -> None:
    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        await (answer := web.StreamResponse()).prepare(request)
        for part in (body[:2], body[2:]):
            await answer.write(part)
            await asyncio.sleep(0.01)
        return answer

    async def send() -> str:
        async with RawTestServer(handle) as service:
            return await Receiver(f"http://127.0.0.1:{service.port}/", None, "nas").send(Message("a", []), 1)

    said = asyncio.run(send())
    assert problem in said and bool(said) == bool(problem) and "secret" not in said
