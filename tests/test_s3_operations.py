"""The table of S3's operations in docs/s3.md."""

from __future__ import annotations

from tests.s3_operations import PAGE, table, written


def test_the_page_says_what_the_router_does() -> None:
    """Goal: the table lists each operation of S3 with the answer that the router gives."""
    page = PAGE.read_text()
    assert page == written(page), "run: python -m tests.s3_operations"
    work, unset, missing = table().splitlines()[4:7]
    assert " PutObject," in work and " GetBucketWebsite" in unset and "PutBucketWebsite" in missing
