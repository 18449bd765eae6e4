"""The console and other hosts: peers on separate machines over TLS, and foreign sites."""

import base64
import hashlib
import http.client
import json
import ssl
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509 import load_pem_x509_certificate

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import PATIENCE_S, browsers, page_of, until
from tests.support.console.steps import choose, register, upload
from tests.support.dav.client import Dav, basic
from tests.support.screens.scenes import device_key
from tests.support.waiting import wait_until


class HostsWorld(ClusterWorld):
    """Peer i is at 127.0.0.(i+1). Browsers treat these as different hosts, each with its own cookies."""

    @staticmethod
    def host(index: int) -> str:
        return f"127.0.0.{index + 1}"

    def command(self, index: int) -> list[str]:
        words = super().command(index)
        if "--host" in words:
            words[words.index("--host") + 1] = self.host(index)
        return words

    def api_url(self, index: int = 0) -> str:
        return f"https://{self.host(index)}:{self.place(index).api_port}"

    def connection(self, index: int, timeout_s: float) -> http.client.HTTPConnection:
        port = self.place(index).api_port
        return http.client.HTTPSConnection(self.host(index), port, timeout=timeout_s, context=self.trust())

    def key_hash(self, index: int) -> str:
        """The hash by which Chromium's option accepts this peer's certificate."""
        pem = ssl.get_server_certificate((self.host(index), self.place(index).api_port))
        key = load_pem_x509_certificate(pem.encode()).public_key()
        spki = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        return base64.b64encode(hashlib.sha256(spki).digest()).decode()


@pytest.mark.slow
def test_the_page_fails_over_to_another_host_whose_certificate_is_accepted(tmp_path: Path) -> None:
    """Goal: the browser has accepted the certificates of two of three peers. The page names the third one, whose certificate
    is still to be accepted. When the page's peer is killed, listing, reading and writing go on at the other host."""
    (tmp_path / "before.txt").write_text("Stored before the death")
    (tmp_path / "after.txt").write_text("Stored after the death")
    with HostsWorld(tmp_path / "peers", tls="auto") as world:
        accepted = ",".join([world.key_hash(0), world.key_hash(1)])
        with (
            browsers(f"--ignore-certificate-errors-spki-list={accepted}") as browser,
            page_of(browser, world.api_url(0)) as page,
        ):
            register(page, "ann")
            until(page, "accept their certificates: ", ".refused")
            assert page.locator(".rail .refused a").get_attribute("href") == world.api_url(2)
            upload(page, tmp_path / "before.txt")
            until(page, "1 file stored")
            world.kill(0)
            choose(page, "before.txt")
            until(page, "Stored before the death", "aside")
            until(page, "address does not answer, but you can go on working")
            upload(page, tmp_path / "after.txt")
            until(page, "after.txt", "virtual-list")


LOAD = """async (url) => {
  for (const tag of ["img", "script", "iframe"]) {
    await new Promise((done) => document.body.append(
      Object.assign(document.createElement(tag), { src: url, onload: done, onerror: done })));
  }
  for (const method of ["GET", "PROPFIND"]) await fetch(url, { method, credentials: "include" }).catch(() => {});
}"""
POST = """(action) => document.body.appendChild(
  Object.assign(document.createElement("form"), { action, method: "post" })).submit()"""
SCRIPT = '<svg xmlns="http://www.w3.org/2000/svg"><script>window.ran = true</script></svg>'


@pytest.mark.parametrize("host", ["lan.test", pytest.param("127.0.0.1", marks=pytest.mark.slow)])
def test_the_key_for_a_device_is_of_no_use_to_pages(tmp_path: Path, host: str) -> None:
    """Goal: BASIC-1 and CONSOLE-2 hold for WebDAV, also at a host to which Chromium sends no Sec-Fetch headers."""
    log = tmp_path / "access.log"
    options = ["--registration", "open", "--access-log", str(log)]
    with (
        ClusterWorld(tmp_path, 1, replicas=1, options=options) as world,
        browsers("--host-resolver-rules=MAP *.test 127.0.0.1", "--no-proxy-server") as browser,
    ):
        own, foreign = (world.api_url().replace("127.0.0.1", name) for name in (host, "other.test"))
        page = browser.new_page()
        page.set_default_timeout(PATIENCE_S * 1000)
        page.goto(own)
        register(page, "ann")
        page.goto(f"{own}/#~you")
        device_key(page)
        address, name, password = (
            page.inner_text(f".copyable:has(span:text-is('{label}')) code")
            for label in ("Address", "Name", "Password")
        )
        assert address == f"{own}/dav/ann-files/"
        dav = Dav(world.api_url(), f"{name}:{password}")
        _, drive = dav.ask("PROPFIND", "", depth="1").entries
        for file in ("a.html", "a.svg"):
            assert dav.ask("PUT", drive + file, SCRIPT.encode()).status == 201

        # Over TLS the cookie is sent to every path.
        page.context.add_cookies([cookie | {"path": "/"} for cookie in page.context.cookies()])
        assert page.goto(f"{own}{drive}a.html").status == 403
        until(page, "open it in a file manager")
        for origin in (own, foreign):
            page.goto(f"{origin}/health")
            page.evaluate(LOAD, f"{own}{drive}a.html")
        dav.ask("HEAD", f"{drive}last")
        wait_until(lambda: '"last"' in log.read_text(), "the access log is written")
        put, *loads = (json.loads(line) for line in log.read_text().splitlines() if '"a.html"' in line)
        assert (put["operation"], put["user"], put["key_id"]) == ("dav_put", "ann", name)
        assert len(loads) >= 11 and {line["status"] for line in loads} == {403}

        page.set_extra_http_headers({"Authorization": basic(dav.key)})  # as if the browser had kept the key
        for script, path in ((POST, "/v1/keys"), ("(url) => { location = url }", "/v1/buckets")):
            page.goto(f"{foreign}/health")
            with page.expect_navigation():
                page.evaluate(script, own + path)
            until(page, "Basic is not accepted")
        for file in ("a.html", "a.svg"):
            assert page.goto(own + drive + file).status == 200
            assert page.evaluate("[window.origin, window.ran]") == ["null", None]
