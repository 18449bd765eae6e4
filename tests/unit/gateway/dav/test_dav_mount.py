"""Addresses behind a proxy that changes the path."""

import pytest

from peer.gateway.http.proxies import Proxies
from tests.support.dav.drives import keys, store

WISH = b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>'
ROOTS = {
    "/webdav": "/webdav/",
    "/files": "/files/dav/",
    "/files/": "/files/dav/",
    "/a, /b": "/a/b/dav/",
    "/files/dav": "/files/dav/",
    "/dav/box/*": "/dav/box/",
    "/*": "/",
    "": "/dav/",
}


@pytest.fixture
def trusted(monkeypatch):
    """These connections have no address."""
    monkeypatch.setattr(Proxies, "trusts", lambda *_: True)


@pytest.mark.parametrize(("prefix", "root"), ROOTS.items())
def test_the_prefix_counts_in_hrefs_destination_and_if(dav, trusted, prefix, root):
    store(dav, "a")
    sent = {"x_forwarded_prefix": prefix}
    assert list(dav.ask("PROPFIND", "", depth="1", **sent).entries) == [root, f"{root}box/"]
    assert list(dav.ask("PROPFIND", "box", depth="1", **sent).entries) == [f"{root}box/", f"{root}box/a"]
    lock = dav.ask("LOCK", "box/a", WISH, **sent)
    assert lock.xml.findtext(".//{DAV:}lockroot/{DAV:}href") == f"{root}box/a"
    sent["if_"] = f"<https://host{root}box/a> ({lock.headers['lock-token']})"
    assert dav.ask("MOVE", "box/a", destination=f"https://host{root}box/b", **sent).status == 201
    assert keys(dav) == ["b"]


def test_a_prefix_that_is_no_path_is_refused(dav, trusted):
    for prefix in ("//host", "https://host", "files", "/a/..", "/<a>", "/a?b", "/%"):
        assert dav.ask("PROPFIND", "box", depth="1", x_forwarded_prefix=prefix).status == 400, prefix


def test_an_untrusted_prefix_is_not_used_and_gets_no_listing(dav):
    assert list(dav.ask("PROPFIND", "box", depth="0", x_forwarded_prefix="/x").entries) == ["/dav/box/"]
    assert dav.ask("PROPFIND", "box", depth="1", x_forwarded_prefix="/x").status == 403
    assert dav.ask("PROPFIND", "box", depth="1", x_forwarded_prefix="/dav").status == 207
