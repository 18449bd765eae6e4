"""The patterns by which Atoll recognises messages that have no code. Elsewhere, codes, fields and types decide.

A pattern belongs here only if its sender cannot be given a code: another program, or a released peer. The web UI has
its own in `console/web/link/uncoded.js`. Two phrases that backups store serve as codes, too (`claims`, `reports.backups`).
"""

import re
from typing import Final

# --- libraries

TOO_MANY_HEADERS: Final = re.compile("(?i)too many headers")
BODY_LENGTH: Final = re.compile("^[^:]*(Content-Length|Transfer-Encoding)")
HTTP_2: Final = re.compile("^Pause on PRI")
"""Of aiohttp."""
NO_MATCHING_KEY: Final = re.compile("(?i)no matching keys")
"""Of pyrage."""

# --- S3 stores: what a code contains, or a message begins with. Further on, a message may quote a user's file name.

STORE_KEYS: Final = re.compile(
    "InvalidAccessKeyId|SignatureDoesNotMatch|ExpiredToken|Forbidden: (No such key|Invalid signature)"
)
STORE_FULL: Final = re.compile(
    "QuotaExceeded|StorageFull|Forbidden: (Bucket size|Object) quota|Cannot upload files, storage cap exceeded"
)
STORE_THROTTLES: Final = re.compile("SlowDown|Throttling|TooManyRequests|RequestLimitExceeded")
STORE_SKEWED: Final = re.compile("RequestTimeTooSkewed|Bad request: Date is too old")
STORE_LOCKED: Final = re.compile("Object is WORM|ObjectLocked")

# --- released peers. This version writes the same words, for released clients (tests/repo/test_uncoded.py).

MISSING_BUCKET: Final = re.compile(r"bucket '([^']+)' does not exist")
"""Which bucket an error NoSuchBucket is about. A copy names two."""
POLICY_LINE: Final = re.compile(r"\bline (\d+)")
DATABASE_FULL: Final = re.compile("(?:its disk|the disk of its database, .*,) is full (.*)")
"""Finds `Report.database_refusal` in `Report.full`, for peers of 0.36."""
NO_ROOM: Final = re.compile("No space left on device|[Qq]uota exceeded| is full")
"""Finds `DiskFault.no_room` in a disk's problem, for peers of 0.36: the C library's words, or those about a database."""
CODER_WAITS: Final = re.compile("waits ")
"""Finds `CodingReport.waits` in the coder's `last_error`, for peers of 0.36."""
RESUME_REPAIR: Final = re.compile("Repair is paused: (.*)")
"""Finds a command of `Summary.resume` in a line of `Summary.advice`, for peers of 0.36."""
