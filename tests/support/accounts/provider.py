"""Providers of OpenID Connect on loopback: oidc-provider-mock, and a small one with switches for faults and differences."""

import base64
import hashlib
import json
import secrets
import ssl
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from html import escape
from http.client import HTTPConnection
from http.cookies import SimpleCookie
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from operator import attrgetter
from typing import Any, Self
from unittest.mock import patch
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit

from joserfc import jws
from joserfc.jwk import ECKey, OctKey, OKPKey, RSAKey

CLIENT = "atoll"
SECRET = "a secret: with+odd/letters, and long enough"
AUDIENCE = "atoll-programs"


@contextmanager
def mock_provider() -> Iterator[str]:
    """Run oidc-provider-mock, and give its issuer. It takes any client; `PUT /users/SUB` gives a person claims."""
    from authlib.oauth2 import OAuth2Request
    from oidc_provider_mock import run_server_in_thread

    # oidc-provider-mock 0.4.8 reads two properties that Authlib 1.10 has only in the payload.
    moved = {name: property(attrgetter(f"payload.{name}")) for name in ("redirect_uri", "data")}
    with (
        patch.multiple(OAuth2Request, create=True, **moved),
        run_server_in_thread(require_nonce=True) as server,
    ):
        yield f"http://localhost:{server.server_port}"


@dataclass
class Browser:
    """Follows no redirect by itself, and keeps the cookies of one host."""

    cookies: dict[str, str] = field(default_factory=dict)

    def ask(self, url: str, body: str | None = None, method: str = "", **headers: str) -> tuple[str, bytes]:
        """Return the answer's Location and body."""
        parts = urlsplit(url)
        headers["Cookie"] = "; ".join(map("=".join, self.cookies.items()))
        if body is not None:
            headers["Content-Type"] = (
                "application/json" if body[0] == "{" else "application/x-www-form-urlencoded"
            )
        connection = HTTPConnection(parts.netloc, timeout=60)
        try:
            method = method or ("GET" if body is None else "POST")
            connection.request(method, f"{parts.path}?{parts.query}".rstrip("?"), body, headers)
            answer = connection.getresponse()
            for line in answer.headers.get_all("Set-Cookie", []):
                self.cookies |= {name: one.value for name, one in SimpleCookie(line).items()}
            return answer.headers.get("Location", ""), answer.read()
        finally:
            connection.close()

    def callback(self, peer: str, name: str, subject: str, to: str = "") -> str:
        """Begin at a peer, and be `subject` at the provider. Return where that sends the browser, or the failure's place."""
        place = self.ask(f"{peer}/v1/auth/sso?{urlencode({'provider': name, 'to': to})}")[0]
        return place if place.startswith("/") else self.ask(place, urlencode({"sub": subject}))[0]

    def sign_in(self, peer: str, name: str, subject: str, to: str = "", end_at: str = "") -> str:
        """Return the place in the page at which the sign-in ends. `end_at`: the URL of another peer."""
        url = self.callback(peer, name, subject, to)
        return url if url.startswith("/") else self.ask(url.replace(peer, end_at or peer, 1))[0]

    @property
    def token(self) -> str:
        """The session's; "" without one."""
        return next((value for name, value in self.cookies.items() if not name.endswith("-sso")), "")


class Provider:
    """Use it in `with`. Its page has a field `sub` and the buttons "Sign in" and "Deny". The attributes are switches."""

    def __init__(self, path: str = "", tls: ssl.SSLContext | None = None) -> None:
        """`path` ends the issuer, such as Authentik's "/application/o/atoll/"."""
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), type("Handler", (_Handler,), {"provider": self}))
        if tls:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.url = f"http{'s' if tls else ''}://127.0.0.1:{self._server.server_port}"
        self.issuer = self.url + path
        self.people: dict[str, dict[str, Any]] = {}
        self.asked: Counter[str] = Counter()
        """Requests, by the last part of their path."""
        self._grants: dict[str, dict[str, str]] = {}
        self.rotate()
        self.reset()

    def reset(self) -> None:
        self.down = False
        self.wrong: dict[str, Any] = {}
        """Claims that replace those of ID tokens, such as aud, iss, nonce or exp."""
        self.algorithm = ""
        """"none" or "HS256", in place of the key's."""
        self.only_userinfo = False
        """As Authelia."""
        self.groups_need_scope = False
        """As Dex."""
        self.refused_scopes: set[str] = set()
        """As Keycloak with a scope of the realm that is not assigned to the client."""
        self.user_info: dict[str, Any] = {}
        self.document: dict[str, Any] = {}
        """With `user_info`: fields that replace those of the answer."""
        self.secret = SECRET

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def rotate(self, algorithm: str = "ES256") -> None:
        """Sign with a new key, and withdraw the old one."""
        kind, size = {"ES": (ECKey, "P-256"), "Ed": (OKPKey, "Ed25519")}.get(algorithm[:2], (RSAKey, 2048))
        self.key, self._algorithm = kind.generate_key(size, auto_kid=True), algorithm

    def settings(self, **over: Any) -> dict[str, Any]:
        """The body of PUT /v1/providers/NAME, by which everybody gets a tenant of their own."""
        usual = {
            "issuer": self.issuer,
            "client_id": CLIENT,
            "secret": SECRET,
            "label": "Example ID",
            "local": True,
        }
        return usual | {"audiences": [AUDIENCE], "rules": [{"subject": "*"}]} | over

    def person(self, subject: str, **claims: Any) -> None:
        self.people[subject] = claims

    def token(self, sub: str, aud: str | list[str] = AUDIENCE, **claims: Any) -> str:
        """A token; a claim that is None is left out."""
        now = int(time.time())
        claims = {"iss": self.issuer, "sub": sub, "aud": aud, "iat": now, "exp": now + 600} | claims
        payload = json.dumps({name: value for name, value in claims.items() if value is not None}).encode()
        header = {"alg": self.algorithm or self._algorithm, "kid": self.key.kid}
        if self.algorithm == "none":
            return f"{_text(json.dumps(header).encode())}.{_text(payload)}."
        key = OctKey.import_key(SECRET) if self.algorithm else self.key
        return jws.serialize_compact(header, payload, key, [header["alg"]])

    def sign_in(self, peer: str, name: str, subject: str) -> str:
        """Sign in without a real browser, and return the session's token."""
        browser = Browser()
        place = browser.sign_in(peer, name, subject)
        assert browser.token, place
        return browser.token

    def answer(self, what: str, fields: dict[str, str], authorization: str) -> tuple[int, Any]:
        """Status and body; for 303 the place."""
        self.asked[what] += 1
        if self.down:
            return 503, "down"
        if what == "openid-configuration":
            return 200, self._described() | self.document
        if what == "keys":
            return 200, {"keys": [self.key.as_dict(private=False)]}
        if what == "authorize":
            return self._authorize(fields)
        if what == "token":
            return self._redeem(fields, authorization)
        if what == "userinfo" and (grant := self._grants.get(authorization)):
            return 200, {"sub": grant["sub"]} | self._claims(grant) | self.user_info
        return 404, "nothing"

    def _described(self) -> dict[str, Any]:
        return {
            "issuer": self.issuer,
            "jwks_uri": f"{self.url}/keys",
            "authorization_endpoint": f"{self.url}/authorize",
            "token_endpoint": f"{self.url}/token",
            "userinfo_endpoint": f"{self.url}/userinfo",
            "scopes_supported": ["openid", "profile", "email", *["groups"] * self.groups_need_scope],
            "id_token_signing_alg_values_supported": [self._algorithm],
            "code_challenge_methods_supported": ["S256"],
        }

    def _authorize(self, fields: dict[str, str]) -> tuple[int, str]:
        if (
            not set(fields["scope"].split())
            <= set(self._described()["scopes_supported"]) - self.refused_scopes
        ):
            result = {"error": "invalid_scope"}  # as Keycloak
        elif "deny" in fields:
            result = {"error": "access_denied"}
        elif "sub" in fields:
            result = {"code": secrets.token_hex(8)}
            self._grants[result["code"]] = fields
        else:
            return 200, (
                f"<!doctype html><title>{escape(self.issuer)}</title><form method=post><input name=sub aria-label=Subject>"
                "<button>Sign in</button><button name=deny value=1>Deny</button></form>"
            )
        return 303, f"{fields['redirect_uri']}?{urlencode(result | {'state': fields['state']})}"

    def _redeem(self, fields: dict[str, str], authorization: str) -> tuple[int, Any]:
        pair = [fields.get("client_id"), fields.get("client_secret", "")]
        if authorization:
            pair = list(map(unquote, base64.b64decode(authorization.split()[1]).decode().split(":")))
        if pair != [CLIENT, self.secret]:
            return 401, {"error": "invalid_client"}
        grant = self._grants.pop(fields["code"], {})
        proof = _text(hashlib.sha256(fields["code_verifier"].encode()).digest()), fields["redirect_uri"]
        if proof != (grant.get("code_challenge"), grant.get("redirect_uri")):
            return 400, {"error": "invalid_grant"}
        access = secrets.token_hex(8)
        self._grants[f"Bearer {access}"] = grant
        claims = {"sub": grant["sub"], "aud": CLIENT, "nonce": grant["nonce"]}
        claims |= ({} if self.only_userinfo else self._claims(grant)) | self.wrong
        return 200, {"access_token": access, "token_type": "Bearer", "id_token": self.token(**claims)}

    def _claims(self, grant: dict[str, str]) -> dict[str, Any]:
        claims = {"preferred_username": grant["sub"]} | self.people.get(grant["sub"], {})
        if self.groups_need_scope and "groups" not in grant["scope"].split():
            claims.pop("groups", None)
        return claims


class _Handler(BaseHTTPRequestHandler):
    provider: Provider

    def do_GET(self) -> None:
        parts, form = (
            urlsplit(self.path),
            self.rfile.read(int(self.headers.get("Content-Length", 0))).decode(),
        )
        fields = dict(parse_qsl(parts.query) + parse_qsl(form))
        what = "" if "//" in parts.path else parts.path.rpartition("/")[2]
        status, answer = self.provider.answer(what, fields, self.headers.get("Authorization", ""))
        body = (answer if isinstance(answer, str) else json.dumps(answer)).encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/html" if isinstance(answer, str) else "application/json")
        self.send_header("Content-Length", str(len(body)))
        if status == 303:
            self.send_header("Location", answer)
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.do_GET()

    def log_message(self, *_: Any) -> None:
        pass


def _text(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")
