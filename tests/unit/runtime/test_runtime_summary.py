"""A summary outlasts an upgrade, but no change of its format or of the database (SUMMARY-1)."""

import ast
import inspect
import runpy
import textwrap
import zlib
from pathlib import Path
from typing import Any

import pytest

import atoll
from peer.objects import weights
from peer.objects.lifecycle import upkeep
from peer.replication.copying import digests
from peer.replication.garbage import audit, garbage, purge
from peer.replication.healing.coder import misplaced
from peer.replication.keys import bucket_in
from peer.replication.registers.sums import Sums
from peer.runtime import summary
from peer.services.backup import journal, service
from peer.services.backup.catalog import areas
from peer.storage import segments

DIGESTS = [digests.Digests.summary, digests.Digests.resume, digests.Digests.leaves, digests.Digests.mark]
DIGESTS += [digests._Partition.toggle, digests.leaf_of, digests.entry_of, digests.LEAVES]
CODE: dict[str, list[Any]] = {
    "held": [summary.Summary, summary.write, summary.resume],
    "segments": [segments.Segments.summary, segments.Segments.counted],
    "references": DIGESTS,
    "fragments": DIGESTS,
    "garbage": [
        garbage.Garbage.summary,
        garbage.Garbage.resume,
        audit.Audit.summary,
        audit.Audit.resume,
        audit._Note,
    ],
    "registers": DIGESTS,
    "sums": [Sums.summary, Sums.resume, weights, bucket_in],
    "purge": [purge.Purge.summary, purge.Purge.resume],
    "upkeep": [upkeep.Upkeep.summary, upkeep.Upkeep.resume, upkeep.Visited, upkeep.Changed],
    "misplaced": [misplaced.Misplaced.summary, misplaced.Misplaced.resume, misplaced.run_of],
    "journal": [
        journal.SavedJournal,
        journal.Journal.summary,
        journal.Journal.resume,
        journal.split_entry,
        service.Backups._on_row,
        areas.key_of_row,
        bucket_in,
    ],
}
"""By field of the summary, and for the journal: the code that decides its shape and meaning."""
RECORDED_FORMAT = 1
RECORDED = {
    "held": "e57e7b4c",
    "segments": "87742928",
    "references": "142e8099",
    "fragments": "142e8099",
    "garbage": "994c1551",
    "registers": "142e8099",
    "sums": "92b5e5fa",
    "purge": "d9e92322",
    "upkeep": "f729bcb3",
    "misplaced": "b878f216",
    "journal": "57c4da7c",
}


def logic_of(code: Any) -> str:
    """Its source without comments, docstrings and layout."""
    if isinstance(code, int):
        return str(code)
    tree = ast.parse(textwrap.dedent(inspect.getsource(code)))
    for node in ast.walk(tree):
        if isinstance(body := getattr(node, "body", None), list):
            body[:] = [s for s in body if not (isinstance(s, ast.Expr) and isinstance(s.value, ast.Constant))]
    return "".join(ast.unparse(tree).split())


def checksums() -> dict[str, str]:
    sources = {field: "".join(map(logic_of, CODE[field])) for field in (*summary.Summary._fields, "journal")}
    return {field: f"{zlib.crc32(source.encode()):08x}" for field, source in sources.items()}


def test_no_part_of_the_summary_changes_without_its_format() -> None:
    assert (summary.FORMAT, checksums()) == (RECORDED_FORMAT, RECORDED), (
        "raise summary.FORMAT, unless the released summaries of this format still mean the same; then record both here"
    )


@pytest.fixture
def database(tmp_path: Path) -> Path:
    path = tmp_path / "atoll.db"
    path.write_bytes(b"rows")
    summary.save(path, 7, "saved", [1, b"two"])
    return path


def test_another_version_takes_a_saved_file_once(database: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(atoll, "__version__", "99.0.0")
    take_saved = runpy.run_path(summary.__file__)["take_saved"]
    assert take_saved(database, 7, "saved") == (1, b"two")
    assert take_saved(database, 7, "saved") is None


@pytest.mark.parametrize("change", ["format", "commit", "database", "damage", "zeros"])
def test_a_file_that_may_be_wrong_is_dropped(
    database: Path, monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    saved = database.with_name("saved")
    if change == "format":
        monkeypatch.setattr(summary, "FORMAT", summary.FORMAT + 1)
    elif change == "database":
        database.write_bytes(b"other rows")
    elif change == "damage":
        saved.write_bytes(saved.read_bytes()[:-1] + b"x")
    elif change == "zeros":
        saved.write_bytes(bytes(4))  # the checksum of nothing
    assert summary.take_saved(database, 7 + (change == "commit"), "saved") is None
    assert not saved.exists()
