"""`atoll recover`: for a cluster that has lost a majority of its peers for good. `export` and `epoch` read the
disks of stopped peers; `root` is in `root_key`."""

import json
from contextlib import suppress
from pathlib import Path
from typing import Any, TextIO

import click

from atoll.errors import AtollError, Conflict, Corrupt
from peer.base.filetimes import TOP_MARKER, modified_ns, permissions_of
from peer.base.system import exists
from peer.runtime.recovery.export import Export, Found
from peer.runtime.recovery.override import Override, plan, write
from tools.cli.admin.root_key import recover_root
from tools.clikit.common_options import lists
from tools.clikit.exits import NOT_FOUND, PARTLY, UnsafeRefusal
from tools.clikit.localtree import LocalTree, Unmappable, parts_of
from tools.clikit.output import clean, count_text, emit_one, size_text
from tools.clikit.permissions import umask
from tools.clikit.session import note

LIST = "objects.jsonl"
UNNAMED = "_unnamed"
"""A directory for objects without a usable name. No bucket can have this name."""
ENCRYPTED = "_sse-c"
"""A directory for the ciphertext of objects under keys of clients, so that nobody takes it for their content."""
_DATA = click.Path(path_type=Path, file_okay=False, exists=True)


@click.group()
def recover() -> None:
    """Last resorts: export objects from the disks of stopped peers, restart after losing most peers, or replace a lost
    root key."""


recover.add_command(recover_root)


@recover.command("export")
@click.option(
    "--data",
    "data",
    type=_DATA,
    multiple=True,
    required=True,
    help="A stopped peer's directory; give this option once for each.",
)
@click.option(
    "--encryption-key-file", "keys", type=click.Path(path_type=Path, dir_okay=False), metavar="FILE",
    help="The master key, for encrypted buckets.",
)  # fmt: skip
@click.argument("out", type=click.Path(path_type=Path, file_okay=False))
@lists
def recover_export(data: tuple[Path, ...], keys: Path | None, out: Path) -> int:
    """Write the current version of every object on these disks to OUT/BUCKET/KEY. Old versions are left out. No cluster
    is needed.

    OUT must be new or empty. OUT/objects.jsonl lists the objects with type and metadata. Objects whose keys cannot be
    file names are written to OUT/_unnamed. A file gets the modification time that `put` stored, otherwise the time when
    the object was stored. Objects encrypted with SSE-C are written to OUT/_sse-c, still encrypted.

    Nothing on the disks is changed. Exit code 7 if something was damaged or missing, otherwise 3
    if there is no object. A peer may hold only a part of the data, so give the directories of all peers that you have.
    """
    if exists(out) and any(out.iterdir()):
        raise Conflict(f"{out} is not empty; give a new directory", code="NotEmpty")
    with Export(data, keys) as export, LocalTree(out) as tree:
        tree.make()
        # Bytes of a key that are not UTF-8 become JSON escapes.
        with (out / LIST).open("x", encoding="utf-8", errors="backslashreplace") as listing:
            written = _Written(tree, listing)
            for found in export.objects():
                if isinstance(found, str):
                    written.lose(found)
                else:
                    written.object(found, export)
        problems, peers = export.problems, export.peers
    for problem in problems:
        note(clean(problem))
    record = {
        "objects": written.objects, "bytes": written.bytes, "lost": written.lost, "problems": len(problems),
        "encrypted": written.encrypted, "listed_in": str(out / LIST),
    }  # fmt: skip
    lines = [
        ("objects", str(written.objects)),
        ("bytes", f"{written.bytes} ({size_text(written.bytes)})"),
        ("not whole", str(written.lost)),
        ("listed in", str(out / LIST)),
    ]
    emit_one(record, str(out), lines)
    if written.encrypted:
        note(
            f"{out / ENCRYPTED} has {count_text(written.encrypted, 'object')} that clients encrypted with their own keys"
            f" (SSE-C). To decrypt them you need those keys and {LIST}; see docs/troubleshoot.md"
        )
    if not (written.objects or written.lost):
        note("no object was found on these disks")
    if len(data) < peers:
        given = "1 directory" if len(data) == 1 else f"{len(data)} directories"
        note(
            f"you gave {given}, but the cluster has {peers} peers. What only the others hold is"
            " missing here; run this again with --data for each of them, and a new OUT"
        )
    if written.lost or problems:
        return PARTLY
    return 0 if written.objects else NOT_FOUND


class _Written:
    """Writes objects into the folder, and adds them to the list."""

    def __init__(self, tree: LocalTree, listing: TextIO) -> None:
        """`tree`: the folder OUT. `listing`: the open file LIST, which gets a line of JSON for each object."""
        self._tree = tree
        self._listing = listing
        self._umask = umask()
        self.objects = self.bytes = self.lost = self.encrypted = self._unnamed = 0

    def lose(self, why: str) -> None:
        """Count an object as lost, and print why."""
        self.lost += 1
        note(clean(f"not exported: {why}"))

    def object(self, found: Found, export: Export) -> None:
        """Write one object completely or not at all, and add its line to the list; `file` is null there if it is lost.
        An object whose key cannot be a path, or whose path is blocked by another object, is written to UNNAMED under a
        number."""
        key = found.key.decode(errors="surrogateescape")
        head = found.head
        top, more = [ENCRYPTED] if head.needs_key and head.size else [], {}
        try:
            if top:
                more["sse_c"] = list(export.streams(found))
            if key.endswith("/") and not head.size:  # how S3 tools mark a folder
                parts = [] if key == TOP_MARKER else parts_of(key[:-1])
                file: str | None = self._make_folder([found.bucket, *parts], head.metadata or {})
            else:
                file = self._write(found, [*top, found.bucket, *parts_of(key)], export)
        except Unmappable:
            self._unnamed += 1
            file = self._write(found, [*top, UNNAMED, f"{self._unnamed:08}"], export)
        except Corrupt as error:
            file = None
            self.lose(f"{found.bucket}/{found.key.decode(errors='replace')}: the list of its parts: {error}")
        self.encrypted += bool(top and file)
        record: dict[str, Any] = {
            "bucket": found.bucket, "key": key, "file": file, "size": head.size, "etag": head.etag,
            "modified_us": head.modified_us, "content_type": head.content_type, "metadata": head.metadata or {},
        }  # fmt: skip
        self._listing.write(json.dumps(record | more, ensure_ascii=False) + "\n")

    def _make_folder(self, parts: list[str], metadata: dict[str, str]) -> str:
        """Create a folder, count it as an object, and return its path below OUT. Raises Unmappable."""
        self._tree.open_folder(parts).close()
        if (stored := permissions_of(metadata, is_folder=True)) is not None:
            with suppress(OSError):  # some file systems have no modes
                self._tree.set_permissions(parts, stored & ~self._umask | 0o700)
        self.objects += 1
        return "/".join(parts) + "/"

    def _write(self, found: Found, parts: list[str], export: Export) -> str | None:
        """Write an object, count it, and return its path below OUT. If its data is missing or damaged, report it as
        lost and return None. Raises Unmappable if something is in the way."""
        part = self._tree.create(parts, permissions_of(found.head.metadata or {}))
        size = 0
        try:
            for piece in export.data(found):
                rest = memoryview(piece)
                while rest:  # an unbuffered file may take only a part
                    rest = rest[part.file.write(rest) :]
                size += len(piece)
            if size != found.head.size:
                raise Corrupt(f"{size} of its {found.head.size} bytes are there")
            part.commit(modified_ns(found.head.metadata or {}, found.head.modified_us * 1000))
        except AtollError as error:
            part.discard()
            if isinstance(error, Unmappable):
                raise
            self.lose(f"{found.bucket}/{found.key.decode(errors='replace')}: {error}")
            return None
        except BaseException:
            part.discard()
            raise
        self.objects += 1
        self.bytes += size
        return "/".join(parts)


@recover.command("epoch")
@click.option(
    "--data",
    "data",
    type=_DATA,
    required=True,
    help="The directory of one stopped survivor: the one with the newest ring.",
)
@click.option(
    "--lost",
    "lost",
    metavar="PEER",
    multiple=True,
    required=True,
    help="A permanently lost peer, by name or id, or a machine; give this option once for each.",
)
@click.option(
    "--accept-data-loss", is_flag=True, help="Do it. Without this, only the consequences are shown."
)
@lists
def recover_epoch(data: Path, lost: tuple[str, ...], accept_data_loss: bool) -> int:
    """Restart the cluster after most peers are permanently lost, with a new ring that leaves them out.

    The command is refused if the surviving peers still have a majority. Run it once, on one survivor. Then start that
    peer and all other survivors; they merge their data before they answer. Data that only lost peers had is gone. A
    lost peer that returns joins under a new id; before you start it, save its objects with `atoll recover export`.
    """
    override = plan(data, lost)
    _show(override, accept_data_loss)
    if not accept_data_loss:
        raise UnsafeRefusal(
            "nothing was changed: acknowledged writes may be lost; give --accept-data-loss to accept that"
        )
    write(data, override)
    note(f"done: start Atoll on {data}, then the other survivors; `atoll status` shows them merge")
    note(
        "warning: the survivors may not know that a key, password or link was replaced or revoked lately;"
        " do that again, also for the root key"
    )
    return 0


def _show(override: Override, done: bool) -> None:
    """Print what the override does to the ring and the data. `done`: whether it is going to be applied."""
    old, new = override.old, override.new
    survivors, lost = ([member.name for member in members] for members in (new.members, override.lost))
    record: dict[str, Any] = {
        "generation": new.generation, "number": new.number, "survivors": survivors, "lost": lost,
        "partitions": override.total, "in_doubt": override.in_doubt, "gone": override.gone, "done": done,
        "before": {"generation": old.generation, "number": old.number},
    }  # fmt: skip
    doubt = "partitions have lost most of their owners: the last writes there may be gone"
    lines = [
        ("ring", f"{old.generation}.{old.number} becomes {new.generation}.{new.number}"),
        ("survivors", " ".join(survivors)),
        ("lost", " ".join(lost)),
        ("in doubt", f"{override.in_doubt} of {override.total} {doubt}"),
        ("gone", f"{override.gone} of {override.total} have lost all owners: everything in them is gone"),
    ]
    if old.code is not None:
        record["unreadable"] = override.unreadable
        record["code"] = {"k": old.code.k, "width": old.code.width}
        short = (
            f"keep fewer than {old.code.k} of their {old.code.width} fragments: coded data in them is gone,"
            " unless the lost peers lack only their databases and join again"
        )
        lines.append(("unreadable", f"{override.unreadable} of {override.total} {short}"))
    emit_one(record, f"{new.generation}.{new.number}", lines)
