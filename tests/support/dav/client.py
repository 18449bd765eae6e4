"""A small WebDAV client. Paths are below /dav/ and not yet percent-encoded, unless they begin with a slash.

dav.ask("MOVE", "box/a", destination="/dav/box/b", if_match='"etag"').status
"""

import base64
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection, HTTPResponse
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit
from xml.etree import ElementTree


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes

    @classmethod
    def of(cls, response: HTTPResponse) -> Answer:
        headers = {name.lower(): value for name, value in response.getheaders()}
        return cls(response.status, headers, response.read())

    @property
    def xml(self) -> ElementTree.Element:
        return ElementTree.fromstring(self.body)

    @property
    def entries(self) -> dict[str, ElementTree.Element]:
        """The responses of a multistatus, by their decoded href."""
        assert self.status == 207, self
        return {unquote(entry.findtext("{DAV:}href", "")): entry for entry in self.xml}


def basic(key: str) -> str:
    return "Basic " + base64.b64encode(key.encode()).decode()


def target_of(path: str) -> str:
    return path if path.startswith("/") else "/dav/" + quote(path)


def headers_of(key: str, given: Mapping[str, str]) -> dict[str, str]:
    """`if_match` stands for If-Match, and `if_` for If."""
    named = {name.rstrip("_").replace("_", "-").lower(): value for name, value in given.items()}
    return ({"authorization": basic(key)} if key else {}) | named


class Dav(NamedTuple):
    """A client of a live peer. `key` is ACCESS:SECRET."""

    url: str
    key: str

    def ask(self, method: str, path: str, body: bytes = b"", **headers: str) -> Answer:
        with closing(HTTPConnection(urlsplit(self.url).netloc, timeout=120)) as connection:
            connection.request(method, target_of(path), body, headers_of(self.key, headers))
            return Answer.of(connection.getresponse())
