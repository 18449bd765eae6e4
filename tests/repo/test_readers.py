"""Goal: what people write is parsed by `peer.base.documents` or `peer.s3.xml`. Other calls of parsers are listed here."""

from __future__ import annotations

import re
from collections import Counter

from tests import ROOT

PARSER = re.compile(
    r"\bjson\.(loads?|decode|Decoder|JSONDecoder)\b|\btomllib\.loads?\b|\b(request|answer|response)\.json\("
    r"|\b(fromstring|XMLParser|XMLPullParser|ParserCreate|iterparse|parseString|ElementTree\.(parse|XML))\("
    r"|\bfrom (json|tomllib|msgspec\.json) import|\bimport (json as|tomllib as|yaml|configparser)"
)
PAGE_PARSER = re.compile(r"\bJSON\.parse\b")

# FILE has one call, FILE:N several.
READERS = "peer/api/dav/documents.py:2 peer/base/documents.py:3 peer/s3/xml.py"
CHECKED_OR_STORED = """
peer/base/denials.py
peer/access/identity.py:3 peer/access/policy.py:3 tools/cli/admin/policy_files.py tools/cli/apply/changes.py:3
tools/cli/apply/settings.py tools/importing/minio_policies.py tools/restoring/grants.py:2
peer/console/web/buckets/policy.js:3 peer/console/web/control/accounts/policies.js
peer/console/web/control/accounts/statements.js
"""
"""People wrote it, and it has passed the reader (on the page: `repeatIn`), or an earlier version has stored it."""
WRITTEN_BY_PROGRAMS = """
peer/access/public.py peer/access/rules.py peer/api/description.py peer/backup/catalog/buckets.py
peer/backup/restore/buckets.py:2 peer/backup/restore/readers.py peer/backup/states.py peer/backup/target/escaping.py:2
peer/backup/target/inventory.py peer/backup/target/marks.py peer/backup/target/records.py:2
peer/backup/target/s3_faults.py peer/backup/target/s3_store.py peer/base/machine.py peer/bucketsettings/cors.py
peer/bucketsettings/table.py peer/bucketsettings/website.py peer/client/events/following.py peer/client/protocol/wire.py:2
peer/console/lab.py peer/console/web/buckets/one.js peer/console/web/control/backups/backups.js:2
peer/console/web/control/ring/coding.js peer/console/web/control/overview/growth.js
peer/console/web/control/ring/objects.js peer/console/web/control/overview/overview.js
peer/console/web/drive/file-list/carried.js peer/console/web/drive/listing/listing.js
peer/console/web/drive/move-copy-delete/moves.js:2 peer/console/web/link/events.js peer/console/web/upload/worker.js
peer/machine/looking.py peer/machine/roster.py:2 peer/objects/encryption/customer.py peer/objects/rights.py
peer/oidc/remote.py peer/oidc/tokens.py peer/runtime/faults.py peer/runtime/settings.py peer/s3/subresources/lifecycle.py
peer/storage/datadir.py tools/container/ask.py tools/dev/cluster.py tools/dev/layout.py:3 tools/dev/server.py:2
tools/importing/histories.py tools/importing/minio_export.py tools/importing/settings.py:4 tools/importing/taking.py
tui/source.py
"""


def calls() -> Counter[str]:
    found: Counter[str] = Counter()
    for package in ("atoll", "peer", "ring", "gossip", "tui", "tools"):
        for pattern, parser in (("*.py", PARSER), ("*.js", PAGE_PARSER)):
            for path in (ROOT / package).rglob(pattern):
                name = str(path.relative_to(ROOT))
                if not name.startswith("tools/lab/") and not name.endswith(".test.js"):
                    found[name] = len(parser.findall(path.read_text()))
    return +found


def test_no_parser_is_called_without_a_reason() -> None:
    listed: Counter[str] = Counter()
    for entry in f"{READERS} {CHECKED_OR_STORED} {WRITTEN_BY_PROGRAMS}".split():
        name, _, count = entry.partition(":")
        listed[name] += int(count or 1)
    found = calls()
    assert not found - listed, (
        "use peer.base.documents; or, if only programs write this input, list the call above"
    )
    assert not listed - found, "these calls are gone; remove them above"
