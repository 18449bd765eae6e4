"""Which request headers an operation accepts."""

from __future__ import annotations

import pytest
from multidict import CIMultiDict

from peer.s3.errors import S3Error
from peer.s3.headers import _FREQUENT, check_headers
from peer.s3.signature import USUAL_HEADERS


@pytest.mark.parametrize(
    ("name", "value", "obeyed"),
    [
        (
            "x-amz-metadata-directive",
            "REPLACE",
            True,
        ),  # s3fs-fuse, where it begins an upload whose parts are copies
        ("x-amz-metadata-directive", "COPY", False),
        ("x-amz-storage-class", "STANDARD", True),
        ("x-amz-storage-class", "GLACIER", False),
        ("x-amz-anything", "", False),
        ("x-amz-meta-anything", "", True),
    ],
)
def test_headers_that_change_nothing(name: str, value: str, obeyed: bool) -> None:
    """Goal: a header that an operation does not support is accepted only if it asks for what happens anyway. Otherwise it is
    refused, not ignored."""
    headers = CIMultiDict({name: value})
    if obeyed:
        check_headers(headers, ())
        return
    with pytest.raises(S3Error) as refused:
        check_headers(headers, ())
    assert refused.value.code == "NotImplemented"


def test_frequent_headers_would_pass_the_checks_that_they_skip() -> None:
    """Goal: no header that needs a signature, or that an operation may refuse, is in the sets that are accepted unseen."""
    assert not [name for name in USUAL_HEADERS if name == "host" or name.startswith("x-amz-")]
    check_headers(CIMultiDict(dict.fromkeys([*_FREQUENT, "a-rare-header"], "anything")), ())
