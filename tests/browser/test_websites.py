"""Websites in a real browser: directly, and behind Caddy with the lines of the manual."""

import base64
import hashlib
import json
import mimetypes
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509 import load_pem_x509_certificate
from playwright.sync_api import Browser, Page

from tests import ROOT
from tests.support.cli.runner import Atoll
from tests.support.console.browser import browsers, page_of, until
from tests.support.deploy.proxy_world import Backends, proxy_for

PASSWORD = "correct horse"
FILES = {
    "index.html": b'<link rel=stylesheet href=a.css><img src=a.svg><script type=module src="a.js"></script>',
    "a.css": b"body { color: rgb(1, 2, 3) }",
    "a.svg": b'<svg xmlns="http://www.w3.org/2000/svg" width="7" height="7"/>',
    "a.js": b"""import { word } from "./b.mjs"; await WebAssembly.compileStreaming(fetch("a.wasm"));
        await document.images[0].decode();
        const font = (await fetch("a.woff2")).headers.get("content-type");
        document.body.append([word, getComputedStyle(document.body).color, font].join(" "));""",
    "b.mjs": b'export const word = "runs";',
    "a.wasm": b"\0asm\1\0\0\0",
    "a.woff2": b"wOF2",
    "posts/index.html": b"All posts",
    "404.html": b"Nothing here",
}
ASK_AS_VISITOR = """async (url) => {
  const asked = { method: "POST", body: "{}", credentials: "include" };
  return await fetch(`${url}/v1/console`, asked).then((answer) => answer.text(), () => "refused");
}"""


class Websites(NamedTuple):
    world: Backends
    browser: Browser
    port: int
    """Caddy's."""


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Websites]:
    """One peer with the users ann and eve and the website `blog`, behind Caddy. All names lead to this machine."""
    home = tmp_path_factory.mktemp("sites")
    (lines,) = re.findall(r"```caddyfile\n(.*?)```", (ROOT / "docs/websites.md").read_text(), re.DOTALL)
    for name, content in FILES.items():
        (home / "site" / name).parent.mkdir(parents=True, exist_ok=True)
        (home / "site" / name).write_bytes(content)
    settings = {"ATOLL_SITE_DOMAIN": "sites.example.net"}
    with (
        Backends(home / "peers", 1, replicas=1, environment=settings) as world,
        proxy_for(world, "caddy", lines) as proxy,
    ):
        publish(world, home)
        for name in ("ann", "eve"):
            assert (
                world.call(
                    "POST", "/v1/users", json.dumps({"name": name, "password": PASSWORD}).encode()
                ).status
                == 201
            )
        key = load_pem_x509_certificate((proxy.home / "cert.pem").read_bytes()).public_key()
        known = base64.b64encode(
            hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()
        )
        options = ("--no-proxy-server", "--host-resolver-rules=MAP * 127.0.0.1")
        with browsers(*options, f"--ignore-certificate-errors-spki-list={known.decode()}") as browser:
            yield Websites(world, browser, proxy.port)


def publish(world: Backends, home: Path) -> None:
    """As the manual does it, on a system without a table of media types."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(mimetypes, "guess_type", mimetypes.MimeTypes().guess_type)
        atoll = Atoll(home, patch)
        atoll.use_real(world, 0)
        rules = [
            {"if_prefix": "news/", "prefix": "posts/"},
            {"if_prefix": "safe/", "prefix": "posts/", "protocol": "https"},
        ]
        for command in (
            "mb blog",
            "bucket setting blog website --set -",
            "sync ./site blog",
            "bucket website blog --publish",
        ):
            ran = atoll(*command.split(), stdin=json.dumps({"index": "index.html", "rules": rules}).encode())
            assert ran.code == 0, ran.err


def addresses(scene: Websites) -> list[str]:
    direct = f"http://blog.sites.example.net:{scene.world.place(0).port}"
    return [
        direct,
        *(f"https://{host}:{scene.port}" for host in ("blog.sites.example.net", "blog.example.org")),
    ]


def sign_in(page: Page) -> None:
    until(page, "Sign in")
    page.get_by_label("Name or e-mail").fill("ann")
    page.get_by_label("Password").fill(PASSWORD)
    page.keyboard.press("Enter")
    until(page, "My files")


def user_of(page: Page) -> str | None:
    """Who the page's cookie signs in."""
    user = json.loads(page.evaluate(ASK_AS_VISITOR, ""))["user"]
    return user and user["name"]


def test_a_synced_folder_works_and_redirects_stay_at_the_visitors_address(scene: Websites) -> None:
    for address in addresses(scene):
        with page_of(scene.browser, address) as page:
            until(page, "runs rgb(1, 2, 3) font/woff2")
            for path in ("posts", "news/", *["safe/"] * address.startswith("https")):
                page.goto(f"{address}/{path}?a=b")
                assert (page.url, page.inner_text("body")) == (f"{address}/posts/?a=b", "All posts")
            answer = page.goto(f"{address}/none")
            assert answer is not None and (answer.status, answer.text()) == (404, "Nothing here")


def test_a_script_of_a_site_gets_neither_the_cookies_nor_the_api_of_a_user(scene: Websites) -> None:
    """Goal: SITE-1, also for a site whose name is a neighbour of the page's. Nor can it plant another user's session."""
    files, api_port = f"https://files.example.org:{scene.port}", scene.world.place(0).api_port
    login = json.dumps({"user": "eve", "password": PASSWORD}).encode()
    of_eve = json.loads(scene.world.call("POST", "/v1/auth/login", login).body)["token"]
    with page_of(scene.browser, files) as page:
        site = page.context.new_page()
        sign_in(page)
        assert user_of(page) == "ann"
        (cookie,) = page.context.cookies()
        for address in addresses(scene):
            answer = site.goto(f"{address}/posts/")
            assert answer is not None and "cookie" not in answer.request.all_headers()
            assert (
                site.evaluate("document.cookie") == "" and site.evaluate(ASK_AS_VISITOR, files) == "refused"
            )
            assert "MethodNotAllowed" in site.evaluate(ASK_AS_VISITOR, "")
        answer = site.goto(f"http://blog.sites.example.net:{api_port}/")
        assert answer is not None and answer.status == 403

        site.goto(f"{addresses(scene)[-1]}/posts/")
        name = cookie["name"]
        for planted in (
            f"{name}={of_eve}",
            f"{name.removeprefix('__Host-')}={of_eve}",
            f"a=b {name}={of_eve}",
        ):
            site.evaluate(
                "text => document.cookie = text", f"{planted}; Domain=example.org; Path=/v1/console; Secure"
            )
        assert len(page.context.cookies()) > 1 and user_of(page) == "ann"
        page.evaluate("""fetch("/v1/console", { method: "POST", body: '{"leave": ""}' })""")
        assert user_of(page) is None
