"""The console over TLS with each peer at its own address, as on separate machines."""

from __future__ import annotations

import base64
import hashlib
import http.client
import ssl
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509 import load_pem_x509_certificate

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import CHROMIUM, MISSING, browsers, page_of, until
from tests.support.console.steps import choose, register, upload

pytestmark = pytest.mark.skipif(not CHROMIUM, reason=MISSING)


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
