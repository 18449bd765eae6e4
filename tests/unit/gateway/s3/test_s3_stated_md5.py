"""The metadata entry `md5chksum`, which rclone trusts more than the ETag."""

from base64 import b64encode
from contextlib import closing
from hashlib import md5

import pytest

from tests.support.s3.inside import SimS3

ENTRY = "x-amz-meta-md5chksum"
KEY = bytes(32)
SSE_C = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": b64encode(KEY).decode(),
    "x-amz-server-side-encryption-customer-key-md5": b64encode(md5(KEY).digest()).decode(),
}


@pytest.mark.parametrize("more", [{}, SSE_C], ids=["plain", "sse-c"])
@pytest.mark.parametrize("body", [b"", b"new", bytes(300_000)], ids=len)
def test_a_put_drops_only_an_md5_that_its_content_contradicts(body, more):
    right, stale = (b64encode(md5(data).digest()).decode() for data in (body, b"old"))
    with closing(SimS3()) as port:
        assert port.ask("PUT", "/box").status == 200
        for stated, kept in ((right, right), (stale, None), ("my own words", "my own words")):
            assert (
                port.ask("PUT", "/box/k", {ENTRY: stated, "x-amz-meta-mode": "33188"} | more, body).status
                == 200
            )
            headers = port.ask("HEAD", "/box/k", more).headers
            assert (headers.get(ENTRY), headers["x-amz-meta-mode"]) == (kept, "33188")
