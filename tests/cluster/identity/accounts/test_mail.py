"""Mails and codes that are really delivered: through a local mail server, a command, or an HTTP address."""

import asyncio
import json
import re
import socket
import ssl
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from aiohttp import web
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session

from atoll.errors import Conflict, Invalid, Unavailable
from peer.health.status.timeline.journal import Journal
from peer.identity.accounts.mail.hook import CodeHook
from peer.identity.accounts.mail.outbox import Outbox
from peer.identity.accounts.mail.smtp import PORTS, Smtp
from peer.identity.accounts.mail.texts import Mail
from peer.identity.accounts.names import check_email
from peer.identity.accounts.records import USER, User
from peer.runtime.mail import carrier_of
from peer.runtime.settings import PeerConfig
from tests.support.accounts.mail_server import Receiver, serving
from tests.support.api.steps import PASSWORD, get, post
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.network.certificates import new_authority, put_pair
from tests.support.replication.world import error_of
from tests.support.waiting import wait_until

UTF8 = Mail("123456 – Ihr Code für Böhm", "Grüße\n\n123456\n")


@pytest.fixture
def receiver() -> Iterator[tuple[Receiver, int]]:
    found = Receiver()
    controller = serving(found, enable_SMTPUTF8=False)
    yield found, controller.port
    controller.stop()


def test_a_mail_arrives_over_starttls_and_is_not_sent_if_tls_or_login_fails(tmp_path: Path) -> None:
    """Goal: a mail arrives unchanged over STARTTLS with a password. It is not sent if the server has no encryption, a wrong
    certificate, or refuses the password."""
    authority, found = new_authority(), Receiver()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*put_pair(tmp_path, authority.issue("127.0.0.1")))
    trusted = ssl.create_default_context(cadata=authority.pem.decode())

    def known(
        server: SMTP, session: Session, envelope: Envelope, mechanism: str, given: LoginPassword
    ) -> AuthResult:
        return AuthResult(
            success=(given.login, given.password) == (b"atoll@example.org", b"secret"), handled=False
        )

    controller = serving(
        found, tls_context=context, require_starttls=True, authenticator=known, auth_required=True
    )
    plain = serving(found)
    url = f"smtp://atoll%40example.org@127.0.0.1:{controller.port}"
    refused = [
        (Smtp(url, "wrong", "", tls=trusted), "535"),
        (Smtp(url, "secret", "", tls=ssl.create_default_context()), "certificate"),
        (Smtp(f"smtp://127.0.0.1:{plain.port}", "", "", tls=trusted), "STARTTLS"),
    ]

    async def run() -> None:
        await Smtp(url, "secret", "Atoll <a@example.org>", tls=trusted).send("ann@example.org", UTF8)
        for server, why in refused:
            error = await error_of(server.send("ann@example.org", UTF8))
            assert isinstance(error, Unavailable) and why in str(error)
        for _ in range(5):
            await asyncio.sleep(0)  # let the callbacks run that close connections

    try:
        asyncio.run(run())
    finally:
        controller.stop()
        plain.stop()
    assert found.mails == [("ann@example.org", UTF8.subject, UTF8.text)]


def test_a_server_that_offers_only_auth_login_and_asks_for_the_name_gets_the_name() -> None:
    """Goal: the password is not sent as the name to a server that ignores a name in the AUTH command."""
    answers = []

    class Prompting(Receiver):
        async def auth_LOGIN(self, server: SMTP, arguments: list[str]) -> AuthResult:  # noqa: N802
            answers.extend([await server.challenge_auth(prompt) for prompt in ("Username:", "Password:")])
            return AuthResult(success=answers == [b"ann", b"secret"], handled=False)

    found = Prompting()
    controller = serving(found, auth_require_tls=False, auth_exclude_mechanism=["PLAIN"])
    try:
        asyncio.run(
            Smtp(f"smtp://ann@127.0.0.1:{controller.port}", "secret", "a@example.org").send(
                "b@example.org", UTF8
            )
        )
    finally:
        controller.stop()
    assert answers == [b"ann", b"secret"] and len(found.mails) == 1


@pytest.mark.parametrize(
    "url",
    ["mail.example.org", "http://x", "smtp://", "smtp://x:y", "smtp://x/y", "smtp://a:b@x", "smtp://[::1"],
)
def test_an_invalid_mail_server_address_is_refused(url: str) -> None:
    """Goal: an invalid address of a mail server is refused, and the message names --smtp."""
    with pytest.raises(Invalid, match="--smtp"):
        Smtp(url, "", "")


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        ("cat@bücher.example", "cat@xn--bcher-kva.example"),
        ("Cat@BÜCHER.example", "Cat@xn--bcher-kva.example"),
        ("cat@straße.example", "cat@xn--strae-oqa.example"),
        ("o'neil+a=b?c@Example.org", "o'neil+a=b?c@example.org"),
    ],
)
def test_a_server_without_smtputf8_gets_the_idna_form_of_a_domain(
    receiver: tuple[Receiver, int], typed: str, sent: str
) -> None:
    box, port = receiver
    smtp = Smtp(f"smtp://127.0.0.1:{port}", "", '"Böhm, Files" <files@böhm.example>')
    asyncio.run(smtp.send(check_email(typed), UTF8))
    assert box.mails == [(sent, UTF8.subject, UTF8.text)]
    assert box.senders[0][1:] == ("files@xn--bhm-sna.example", '"Böhm, Files" <files@xn--bhm-sna.example>')


def test_a_mailbox_beyond_ascii_needs_a_server_with_smtputf8(receiver: tuple[Receiver, int]) -> None:
    box, port = receiver
    modern = serving(box, enable_SMTPUTF8=True)
    try:
        asyncio.run(Smtp(f"smtp://127.0.0.1:{modern.port}", "", "").send("zoë@example.org", UTF8))
    finally:
        modern.stop()
    with pytest.raises(Unavailable, match="SMTPUTF8"):
        asyncio.run(Smtp(f"smtp://127.0.0.1:{port}", "", "").send("zoë@example.org", UTF8))
    assert [to for to, _, _ in box.mails] == ["zoë@example.org"]


def test_an_address_that_could_reach_somebody_else_is_neither_accepted_nor_sent_to(
    receiver: tuple[Receiver, int],
) -> None:
    """Goal: also if an earlier version has stored it."""
    box, port = receiver
    mailboxes = (
        "=?utf-8?q?ann?=",
        "=?x?q??=",
        "a.=?utf-8?b?YW5u?=",
        "ann\0",
        "a\u200bnn",
        "\udcff",
        "a,b",
        "",
    )
    domains = (
        "=?utf-8?q?corp?=.example",
        "corp..example",
        "corp.example.",
        "a/b.example",
        "☃.example",
        "corp",
    )
    too_long = f"{'a' * 200}@{'ü.' * 10}example"
    for address in (
        *(f"{one}@corp.example" for one in mailboxes),
        *(f"ann@{one}" for one in domains),
        too_long,
    ):
        with pytest.raises(Invalid, match="no e-mail address"):
            check_email(address)
        with pytest.raises(Invalid, match="no e-mail address"):
            asyncio.run(Smtp(f"smtp://127.0.0.1:{port}", "", "").send(address, UTF8))
    assert not box.mails


@pytest.mark.parametrize(
    ("options", "greeting"),
    [
        ({"public_url": "https://files.example.org:8443"}, "files.example.org"),
        ({"advertise": "peer-1.example.org."}, "peer-1.example.org"),
        ({"advertise": "192.0.2.1"}, "[192.0.2.1]"),
        ({"public_url": "https://[2001:db8::1]"}, "[IPv6:2001:db8::1]"),
    ],
)
def test_a_peer_greets_the_mail_server_with_its_public_name(
    receiver: tuple[Receiver, int], tmp_path: Path, options: dict[str, Any], greeting: str
) -> None:
    box, port = receiver
    config = PeerConfig(data=tmp_path, smtp=f"smtp://127.0.0.1:{port}", **options)
    carrier = carrier_of(config, Journal(lambda: 0, 1))
    assert carrier is not None
    asyncio.run(carrier.send("ann@example.org", UTF8))
    assert box.senders == [(greeting, "atoll@[127.0.0.1]", "atoll@[127.0.0.1]")]


def test_registration_is_limited_to_its_domains_and_closed_without_a_mail_server(
    tmp_path: Path, receiver: tuple[Receiver, int]
) -> None:
    box, port = receiver
    options = ["--registration", "open", "--registration-domains", "xn--bcher-kva.example,strasse.example"]
    with ClusterWorld(tmp_path, 1, replicas=1, options=options, environment={"ATOLL_SMTP": ""}) as world:

        def register(address: str) -> Answer:
            return post(world, "/v1/auth/register", {"user": "cat", "password": PASSWORD, "email": address})

        refused = register("cat@strasse.example")
        assert refused.code == "RegistrationClosed" and "mail server" in refused.message
        assert post(world, "/v1/console", {}).json["registration"] == "off"
        world.kill(0)
        world.start(0, "--registration", "open", "--smtp", f"smtp://127.0.0.1:{port}")
        world.wait_ready(0)
        for other in ("cat@straße.example", "cat%b.example@strasse.example", "b.example!cat@strasse.example"):
            assert register(other).code == "DomainNotAllowed"
        assert register("=?utf-8?q?ann?=@strasse.example").code == "InvalidArgument"
        assert register("cat@bücher.example").json["state"] == "new"
        wait_until(lambda: box.mails, "the mail arrives")
    assert [to for to, _, _ in box.mails] == ["cat@xn--bcher-kva.example"]


def test_a_hook_gets_the_code_as_json_on_stdin_or_by_post(tmp_path: Path) -> None:
    """Goal: a command gets the code as JSON on its standard input, and an HTTP address gets it in a POST. Failures raise
    errors with the cause."""
    user = User(b"u" * 8, "ann", "", "+43 1 234567", "", USER, b"", 0)
    wanted = {"user": "ann", "phone": "+43 1 234567", "code": "012345"}
    told = tmp_path / "told"
    command = f"'{sys.executable}' -c \"import sys; open('{told}', 'w').write(sys.stdin.read())\""
    posted: list[object] = []

    async def answer(request: web.Request) -> web.Response:
        posted.append(await request.json())
        return web.Response(status=500 if len(posted) > 1 else 204)

    async def run() -> None:
        await CodeHook(command).send(user, "012345")
        assert "exit code 1" in str(
            await error_of(CodeHook(f"'{sys.executable}' -c 'exit(1)'").send(user, "0"))
        )
        assert "No such file" in str(await error_of(CodeHook(str(tmp_path / "none")).send(user, "0")))
        assert "empty" in str(await error_of(CodeHook(" ").send(user, "0")))
        app = web.Application()
        app.router.add_post("/sms", answer)
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        hook = CodeHook(f"http://127.0.0.1:{runner.addresses[0][1]}/sms")
        await hook.send(user, "012345")
        assert "500" in str(await error_of(hook.send(user, "012345")))
        await runner.cleanup()

    asyncio.run(run())
    assert json.loads(told.read_text()) == posted[0] == wanted


def test_mailed_codes_confirm_a_registration_sign_in_and_reset_a_password(
    tmp_path: Path, receiver: tuple[Receiver, int]
) -> None:
    """Goal: a user can confirm the registration, sign in with a code and reset the password, each with the code from a
    mail."""
    box, port = receiver
    environment = {"ATOLL_SMTP": f"smtp://127.0.0.1:{port}", "ATOLL_REGISTRATION": "confirm"}

    def mailed(number: int) -> str:
        wait_until(lambda: len(box.mails) >= number, f"mail {number} arrives")
        found = re.search(r"\b([0-9]{6}|[a-z2-7]{32})\b", box.mails[number - 1][2])
        assert found is not None
        return found.group()

    with ClusterWorld(tmp_path, 1, replicas=1, environment=environment) as world:
        ann = {"user": "ann", "password": PASSWORD}
        registered = post(world, "/v1/auth/register", ann | {"email": "ann@example.org"})
        assert (registered.status, registered.json["state"]) == (201, "new")
        assert post(world, "/v1/auth/login", ann).code == "NotConfirmed"
        assert post(world, "/v1/auth/register", {"code": mailed(1)}).json["state"] == "active"
        token = post(world, "/v1/auth/login", ann).json["token"]
        assert (
            post(world, "/v1/auth/factors/begin", {"kind": "email", "password": PASSWORD}, token=token).status
            == 200
        )
        on = post(world, "/v1/auth/factors/confirm", {"kind": "email", "code": mailed(2)}, token=token)
        assert len(on.json["recovery_codes"]) == 10
        waits = post(world, "/v1/auth/login", ann)
        assert (waits.status, waits.code, waits.json["error"]["factors"]) == (
            401,
            "SecondFactorRequired",
            ["email"],
        )
        challenge = {"challenge": waits.json["error"]["challenge"]}
        assert post(world, "/v1/auth/code", challenge | {"send": "email"}).status == 204
        assert post(world, "/v1/auth/code", challenge | {"code": mailed(3)}).code == "InvalidCode"
        assert post(world, "/v1/auth/code", challenge | {"code": mailed(4)}).status == 200
        assert post(world, "/v1/auth/reset", {"user": "nobody"}).status == 204
        assert post(world, "/v1/auth/reset", {"user": "ann@example.org"}).status == 204
        assert post(world, "/v1/auth/reset", {"code": mailed(5), "password": "a new one"}).status == 204
        assert get(world, "/v1/auth/me", token).code == "SessionEnded"
        assert post(world, "/v1/auth/login", ann | {"password": "a new one"}).code == "SecondFactorRequired"
        assert {to for to, _, _ in box.mails} == {"ann@example.org"}
        assert world.api_url() in box.mails[0][2]


ANN = "ann@example.org"
LOGINS = {(ANN.encode(), b"abcdefghijklmnop"), (b"apikey", b"#a/b+c d")}


def open_sockets() -> set[str]:
    links = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            links.add(str(descriptor.readlink()))
    return {link for link in links if link.startswith("socket:")}


class Provider(Receiver):
    """Requires a login and a verified sender."""

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:  # noqa: N802
        if not session.authenticated or envelope.mail_from != ANN:
            return "554 not verified"
        return await super().handle_DATA(server, session, envelope)


@pytest.mark.parametrize("typed", PORTS)
@pytest.mark.parametrize("spoken", PORTS)
def test_mail_arrives_on_both_ports_with_what_people_paste(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, typed: str, spoken: str
) -> None:
    authority, box, context = new_authority(), Provider(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*put_pair(tmp_path, authority.issue("127.0.0.1")))
    trusted = ssl.create_default_context(cadata=authority.pem.decode())
    tls = (
        {"tls_context": context} if spoken == "smtp" else {"ssl_context": context, "auth_require_tls": False}
    )
    provider = serving(
        box, authenticator=lambda *given: AuthResult(success=given[-1] in LOGINS, handled=False), **tls
    )
    monkeypatch.setitem(PORTS, spoken, provider.port)

    async def send(user: str, password: str, sender: str = "") -> None:
        url = f"{typed}://{user}@127.0.0.1:{provider.port}"
        await Smtp(url, password, sender, tls=trusted).send("bo@example.org", UTF8)

    async def run() -> None:
        before = open_sockets()
        with pytest.raises(Unavailable, match="--mail-from"):
            await send("apikey", "#a/b+c d")
        with pytest.raises(Unavailable, match="app password"):
            await send(ANN, "wrong")
        await send("apikey", "#a/b+c d\r\n", ANN)
        await send("ann%40example.org", "abcdefghijklmnop")
        monkeypatch.setattr("peer.identity.accounts.mail.smtp.GMAIL", ["127.0.0.1"])
        await send(ANN, "abcd efgh\xa0ijkl mnop ")
        await asyncio.to_thread(wait_until, lambda: open_sockets() <= before, "both sides have closed TLS")

    try:
        asyncio.run(run())
    finally:
        provider.stop()
    assert [sender[1:] for sender in box.senders] == [(ANN, ANN)] * 3


class Refusing(Receiver):
    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:  # noqa: N802
        return "452 mailbox full"


def test_an_operator_learns_that_the_mail_server_refuses(tmp_path: Path) -> None:
    """Goal: strangers get the usual answer, which reveals nothing."""
    server = serving(Refusing())
    environment = {"ATOLL_SMTP": f"smtp://127.0.0.1:{server.port}"}
    try:
        with ClusterWorld(tmp_path, 1, replicas=1, environment=environment) as world:
            ann = json.dumps({"name": "ann", "email": ANN}).encode()
            assert world.call("POST", "/v1/users", ann).status == 201
            for body in (b'{"invite": true, "mail": true}', b'{"mail": true}'):
                refused = world.call("POST", "/v1/users/ann/link", body)
                assert refused.code == "NotMailed" and "mailbox full" in refused.message
            assert post(world, "/v1/auth/reset", {"user": "ann"}).status == 204
    finally:
        server.stop()


def test_a_mail_server_that_hangs_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        smtp = Smtp(f"smtp://127.0.0.1:{silent.getsockname()[1]}", "", "")
        monkeypatch.setattr("peer.identity.accounts.mail.outbox.MAIL_NOW_TIMEOUT_S", 0.05)
        with pytest.raises(Conflict, match="did not answer within"):
            asyncio.run(Outbox(Mock(), smtp, None).mail_now(ANN, UTF8))
        monkeypatch.setattr("peer.identity.accounts.mail.smtp.DEADLINE_S", 0.05)
        with pytest.raises(Unavailable, match="Timed out"):  # which the queue tries again
            asyncio.run(smtp.send(ANN, UTF8))


def test_a_failure_is_told_in_words() -> None:
    class Refusing(Receiver):
        async def handle_RCPT(self, *_: object) -> str:  # noqa: N802
            return "550 No such mailbox"

    controller = serving(Refusing())
    smtp = Smtp(f"smtp://127.0.0.1:{controller.port}", "", "")
    try:
        with pytest.raises(Unavailable, match=r"a mail: it answered 550 No such mailbox$"):
            asyncio.run(smtp.send("ann@example.org", UTF8))
    finally:
        controller.stop()
    with pytest.raises(Unavailable, match=r"a mail: connection refused$"):
        asyncio.run(smtp.send("ann@example.org", UTF8))
