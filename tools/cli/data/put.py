"""`atoll put`: stores files, folders and stdin as objects."""

import hashlib
import os
import sys
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import chain, pairwise
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import click

from atoll.base.batches import MAX_OBJECT_BYTES
from atoll.client.content.bodies import SHRANK
from atoll.client.content.mediatypes import type_of
from atoll.client.content.parts import worth_parts
from atoll.client.model import Stored
from atoll.client.sync import Client
from atoll.client.transfers.batches import Batches, SmallPut
from atoll.errors import AtollError, Invalid, NotFound, Unavailable
from peer.base.filetimes import MODE, MTIME, TOP_MARKER, mode_text, mtime_text, with_entry
from peer.base.stated_md5 import MD5
from peer.base.system import is_dir, is_file
from tools.cli.data.describing import headers_in, pairs_in
from tools.clikit.audience import Audience
from tools.clikit.candidates import files_then_objects
from tools.clikit.common_options import connects, lists
from tools.clikit.exits import sentence
from tools.clikit.limits import paced
from tools.clikit.localtree import LINKS, LocalFile, Skipped, Unmappable, permissions_in, walk
from tools.clikit.output import Records
from tools.clikit.parallel import Tally, check_stopped, map_in_turn, run_batched, terminable
from tools.clikit.permissions import needs_marker
from tools.clikit.progress import Transfers
from tools.clikit.rules import needs
from tools.clikit.session import connect, note, split_target
from tools.clikit.tree_writer import key_in

PARTS_SINGLE_FILE, PARTS_SEVERAL_FILES = 4, 2
"""How many parts of a large file are sent at once: if it is the only file, and if there are several."""
TRIES = 3
"""Attempts for a file that shrinks while it is read, as logs do."""
FOLDER_TYPE = "application/x-directory"


class GeneratedObject(NamedTuple):
    """The object that stands for a link, or the marker of a folder."""

    data: bytes
    content_type: str
    metadata: dict[str, str]


@dataclass(frozen=True, slots=True)
class Upload:
    """One object to store. `path` is None for stdin; `size` and `modified_ns` (ns since 1970) are None for streams."""

    path: Path | None
    key: str
    size: int | None
    modified_ns: int | None
    generated: GeneratedObject | None = None
    is_open_folder: bool = False
    """Whether it is the marker of a folder that is not private. `put` lets that replace no marker, which may be private."""

    @classmethod
    def of(cls, file: LocalFile, key: str) -> Upload:
        generated = None
        if file.target is not None:
            generated = GeneratedObject(
                file.target, "application/octet-stream", {MTIME: mtime_text(file.modified_ns)}
            )
        elif file.is_folder:
            mode = {} if file.permissions is None else {MODE: mode_text(file.permissions, is_folder=True)}
            generated = GeneratedObject(b"", FOLDER_TYPE, mode)
        is_open_folder = file.is_folder and not needs_marker(file.permissions, is_empty=False)
        return cls(file.path, key, file.size, file.modified_ns, generated, is_open_folder)


@dataclass(frozen=True, slots=True)
class PutOptions:
    """How the objects of one command are stored."""

    content_type: str | None
    metadata: dict[str, str]
    headers: dict[str, Any]
    tags: dict[str, str]
    if_match: str | None
    if_none_match: str | None
    parts: int = PARTS_SEVERAL_FILES
    """How many parts of a large file are sent at once."""
    resume: bool = True


@click.command()
@needs("--links", "--recursive")
@click.argument(
    "names", metavar="PATH... BUCKET[/KEY]", nargs=-1, required=True, shell_complete=files_then_objects
)
@click.option(
    "-r",
    "--recursive",
    is_flag=True,
    help="Upload the content of the folder PATH.",
)
@click.option(
    "--links",
    type=click.Choice(LINKS),
    default="follow",
    show_default=True,
    help="With -r: upload the targets of symbolic links, keep them as links, skip them, or report them as errors.",
)
@click.option(
    "--resume/--no-resume",
    default=True,
    show_default=True,
    help="Continue an interrupted upload of a large file.",
)
@click.option(
    "--jobs", type=click.IntRange(1, 256), default=8, show_default=True, help="Transfers in parallel."
)
@click.option("--content-type", metavar="TYPE", help="[default: guessed from the key]")
@click.option("--meta", metavar="NAME=VALUE", multiple=True, help="User metadata.")
@click.option(
    "--header",
    metavar="'NAME: VALUE'",
    multiple=True,
    help="Returned with the object: Cache-Control, Content-Disposition, -Encoding, -Language or Expires.",
)
@click.option("--tag", metavar="NAME=VALUE", multiple=True, help="A tag; see `atoll tag`.")
@click.option("--if-match", metavar="ETAG", help="Only if this is the ETag of the current object.")
@click.option("--if-none-match", metavar="*", help="With `*`: only if the object does not exist.")
@paced
@lists
@connects
def put(
    names: tuple[str, ...],
    recursive: bool,
    links: str,
    resume: bool,
    jobs: int,
    content_type: str | None,
    meta: tuple[str, ...],
    header: tuple[str, ...],
    tag: tuple[str, ...],
    if_match: str | None,
    if_none_match: str | None,
) -> int:
    """Upload files; `-` is stdin. A single file is stored as KEY. With -r, or if KEY ends in `/` or is left out, files
    keep their names below KEY/. Existing objects are replaced.

    Each upload is verified. A file's modification time, permissions and MD5 sum are kept in the metadata entries `mtime`,
    `mode` and `md5chksum`, unless --meta sets such an entry or leaves no room for it. An empty or private folder is
    stored as an empty object whose name ends in `/`. Exit code 7 if only some files could be uploaded.
    """
    if len(names) < 2:
        raise click.UsageError("give at least one PATH and then BUCKET[/KEY]")
    bucket, key = split_target(names[-1])
    options = PutOptions(
        content_type,
        pairs_in("--meta", meta),
        headers_in(header),
        pairs_in("--tag", tag),
        if_match,
        if_none_match,
        resume=resume,
    )
    sources = names[:-1]
    plan = _Plan(sources, key, recursive, links)
    with terminable(), _hint_if_interrupted(plan), connect() as client, Transfers("stored") as transfers:
        client.on_trouble(transfers.say)
        tally, records = Tally(jobs, transfers.say), Records(transfers.write)
        files, size = plan.totals()
        transfers.expect(files, size)
        if files <= 1:
            options = replace(options, parts=PARTS_SINGLE_FILE)

        batches = Batches(client)

        def work(upload: Upload, batched: SmallPut | None) -> Stored | None:
            chosen = replace(options, if_match=None, if_none_match="*") if upload.is_open_folder else options
            return store(client, bucket, upload, chosen, transfers, batched)

        def send(batch: Sequence[Upload]) -> Sequence[SmallPut | None]:
            return store_batch(batches, bucket, [(upload, options) for upload in batch])

        def size_of(upload: Upload) -> int | None:
            # A conditional put cannot be repeated, so a lost answer would leave a whole batch in doubt.
            is_conditional = if_match is not None or if_none_match is not None or upload.is_open_folder
            return None if is_conditional else upload.size

        def uploads() -> Iterator[Upload]:
            audience = Audience(client, transfers.say)
            for upload in plan.uploads(lambda refused: tally.fail("not stored", refused)):
                audience.stores(bucket, upload.key)
                yield upload

        outcomes = run_batched(uploads(), work, size_of, send, workers=jobs, stop=client.close)
        with closing(outcomes):
            for outcome in outcomes:
                name = str(outcome.job.path or "-")
                if outcome.result is not None:
                    records.add(outcome.result.to_json(), outcome.result.key)
                elif outcome.error is None:  # a marker that was not stored
                    continue
                if not tally.count(name, outcome.error) or _has_no_bucket(outcome.error):
                    break
    records.end()
    transfers.summary(tally.failed)
    return tally.exit_code()


def _has_no_bucket(error: Exception | None) -> bool:
    return isinstance(error, NotFound) and error.code == "NoSuchBucket"


@contextmanager
def _hint_if_interrupted(plan: _Plan) -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt:
        if worth_parts(plan.largest):
            note("the sent parts of large files are kept: run the same command again to continue")
        raise


class _Plan:
    """Maps files to keys. Folders are read twice, first for the totals, so that memory does not grow with them."""

    def __init__(self, sources: tuple[str, ...], key: str, recursive: bool, links: str) -> None:
        self._folder = f"{key}/" if key and not key.endswith("/") else key
        self._key = key
        self._sources = sources
        self._links = links
        self.largest = 0
        """The size of the largest file in bytes, known after `totals`."""
        # A single file is stored as KEY itself. Everything else keeps its name below KEY.
        self._into_folder = recursive or len(sources) > 1 or not key or key.endswith("/")
        if sources.count("-") and (len(sources) > 1 or not key or key.endswith("/")):
            raise click.UsageError("stdin (`-`) is stored alone, and needs a whole key: put - BUCKET/KEY")
        if len(sources) > 1 and key and not key.endswith("/") and not recursive:
            raise click.UsageError(f"to store several files, end the key with `/`: {key}/")
        for source in sources:
            if source != "-" and is_dir(Path(source)) and not recursive:
                raise click.UsageError(f"{source} is a folder; to store its content, use -r")

    def totals(self) -> tuple[int, int]:
        """Return (files, bytes) without stdin, set `largest`, and check that no two files get the same key."""
        files = size = 0
        self.largest = 0
        for number, source in enumerate(self._sources):
            earlier = self._sources[:number]
            for item in self._files(source):
                if isinstance(item, LocalFile):
                    files, size = files + 1, size + item.size
                    self.largest = max(self.largest, item.size)
                    if not item.is_folder:
                        self._check_unique_key(item, earlier)
        return files, size

    def _check_unique_key(self, item: LocalFile, earlier: tuple[str, ...]) -> None:
        """A later file with the same key would silently replace the earlier one."""
        for source in earlier:
            path = Path(source)
            other = path / item.relative if is_dir(path) else path
            if is_file(other) and (is_dir(path) or path.name == item.relative):
                raise click.UsageError(f"{other} and {item.path} would get the same key: {item.relative}")

    def uploads(self, refused: Callable[[Unmappable], None]) -> Iterator[Upload]:
        """The objects to store. Calls `refused` for what cannot be stored."""
        for source in self._sources:
            if source == "-":
                yield Upload(None, self._key, None, None)
                continue
            for item in self._files(source):
                if isinstance(item, Unmappable):
                    refused(item)
                elif item.is_folder or item.target is not None:
                    yield Upload.of(item, key_in(self._folder, item.relative))
                else:
                    key = self._folder + item.relative if self._into_folder else self._key
                    known = (item.size, item.modified_ns) if is_file(item.path) else (None, None)
                    yield Upload(item.path, key, *known)

    def _files(self, source: str) -> Iterator[LocalFile | Unmappable]:
        path = Path(source)
        if source == "-":
            return
        if is_dir(path):
            yield from self._tree(path)
        else:
            status = path.stat()
            yield LocalFile(path, path.name, status.st_size, status.st_mtime_ns)

    def _tree(self, top: Path) -> Iterator[LocalFile | Unmappable]:
        """With those folders that need a marker. An empty top may be a disk that is not mounted, and gets none."""
        items = (item for item in walk(top, self._links) if not isinstance(item, Skipped))
        for item, following in pairwise(chain(items, [None])):
            assert item is not None
            if isinstance(item, Unmappable) or not item.is_folder:
                yield item
            elif self._folder or item.relative != TOP_MARKER:
                is_empty = not (following and following.relative.startswith(item.relative))
                is_empty_top = is_empty and not item.relative
                if needs_marker(item.permissions, is_empty=is_empty) and not is_empty_top:
                    yield item


def store_batch(
    batches: Batches, bucket: str, uploads: Sequence[tuple[Upload, PutOptions]]
) -> Sequence[SmallPut | None]:
    """Send small files in one request. Pass each result to `store`, which finishes the job or reports its error."""
    puts = map_in_turn(lambda pair: _small_put(bucket, *pair), uploads)
    batches.put([put for put in puts if put is not None])
    return puts


def _small_put(bucket: str, upload: Upload, options: PutOptions) -> SmallPut | None:
    """Read a small file. Returns None if that fails, if the file changes meanwhile, or if it cannot be sent."""
    assert upload.path is not None
    if upload.generated:
        with suppress(Invalid):
            return SmallPut(bucket, upload.key, *upload.generated, options.tags, {})
        return None
    with suppress(OSError, Invalid), open(upload.path, "rb", buffering=0) as file:
        data = file.read(MAX_OBJECT_BYTES + 1)
        status = os.fstat(file.fileno())
        if len(data) == upload.size == status.st_size and status.st_mtime_ns == upload.modified_ns:
            md5 = b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
            metadata = _with_file(options.metadata, status.st_mtime_ns, permissions_in(status), md5)
            content_type = options.content_type or type_of(upload.key) or type_of(upload.path.name)
            return SmallPut(bucket, upload.key, data, content_type, metadata, options.tags, options.headers)
    return None


def store(
    client: Client, bucket: str, upload: Upload, options: PutOptions, transfers: Transfers,
    batched: SmallPut | None = None,
) -> Stored | None:  # fmt: skip
    """Store one object. Returns None, with a warning, if it is a folder's marker and the cluster refuses it."""
    try:
        return _store_unchanged(client, bucket, upload, options, transfers, batched)
    except AtollError as error:
        if (
            not upload.generated
            or upload.generated.data
            or isinstance(error, Unavailable)
            or _has_no_bucket(error)
        ):
            raise
        transfers.expect(-1, 0)
        if error.code != "PreconditionFailed":  # it has a marker already
            transfers.say(
                f"warning: the empty or private folder {upload.path} is not stored as such: {sentence(error)}"
            )
        return None


def _store_unchanged(
    client: Client, bucket: str, upload: Upload, options: PutOptions, transfers: Transfers, batched: SmallPut | None
) -> Stored:  # fmt: skip
    """A file that shrinks meanwhile is retried; after any other change the object may be torn, which raises AtollError."""
    if batched is not None:
        with transfers.begin(upload.key, upload.size) as item:
            item.moved(len(batched.data))
            return batched.result(client)
    if generated := upload.generated:
        with transfers.begin(upload.key, upload.size) as item:
            return client.put(
                bucket, upload.key, generated.data, content_type=generated.content_type, metadata=generated.metadata,
                tags=options.tags, if_match=options.if_match, if_none_match=options.if_none_match, progress=item.moved,
            )  # fmt: skip
    for tries_left in reversed(range(TRIES)):
        before = _size_and_mtime(upload)
        try:
            stored = _store(client, bucket, replace(upload, modified_ns=before[1]), options, transfers)
        except Invalid as problem:
            if problem.code != SHRANK or not tries_left:
                raise
        else:
            with suppress(FileNotFoundError):
                if _size_and_mtime(upload) != before:
                    raise AtollError(
                        "it changed while it was stored; store it again when it no longer changes"
                    )
            return stored
    raise AssertionError


def _size_and_mtime(upload: Upload) -> tuple[int | None, int | None]:
    if upload.modified_ns is None or upload.path is None:
        return None, None
    status = upload.path.stat()
    return status.st_size, status.st_mtime_ns


def _store(client: Client, bucket: str, upload: Upload, options: PutOptions, transfers: Transfers) -> Stored:
    with transfers.begin(upload.key, upload.size) as item, _source(upload) as data:
        return client.put(
            bucket,
            upload.key,
            data,
            content_type=options.content_type or type_of(upload.key),
            metadata=_metadata(upload, options.metadata),
            if_match=options.if_match,
            if_none_match=options.if_none_match,
            progress=item.moved,
            tags=options.tags,
            parts=options.parts,
            resume=options.resume,
            **options.headers,
        )


def _metadata(upload: Upload, given: dict[str, str]) -> dict[str, str]:
    if upload.path is None or upload.modified_ns is None:
        return given
    return _with_file(given, upload.modified_ns, permissions_in(upload.path.stat()), md5_of(upload.path))


def _with_file(given: dict[str, str], modified_ns: int, permissions: int | None, md5: str) -> dict[str, str]:
    mode = {} if permissions is None else {MODE: mode_text(permissions)}
    own = {MTIME: mtime_text(modified_ns), **mode, MD5: md5}
    if not given:  # as for nearly all files, and then there is room
        return own
    for name, value in own.items():
        given = with_entry(given, name, value)
    return given


def md5_of(path: Path) -> str:
    """The entry MD5 for a file. It takes a pass of its own, because metadata is sent before the content."""
    md5 = hashlib.md5(usedforsecurity=False)
    with path.open("rb") as file:
        while block := file.read(2**20):
            check_stopped()
            md5.update(block)
    return b64encode(md5.digest()).decode()


@contextmanager
def _source(upload: Upload) -> Iterator[BinaryIO | Path]:
    if upload.path is None:
        yield sys.stdin.buffer
    elif is_file(upload.path):
        yield upload.path
    else:
        with upload.path.open("rb") as stream:
            yield stream
