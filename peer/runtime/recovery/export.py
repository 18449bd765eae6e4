"""The objects on the disks of several stopped peers, each in its newest version (`atoll recover export`).

For each register, the accepted value with the highest ballot on any of the disks is used. It may be of a write that was
never acknowledged. It is never older than the last acknowledged write that these disks hold intact.
"""

from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Self, assert_never

from atoll.errors import Corrupt, NotFound
from peer.objects.compression import decompress_chunk
from peer.objects.encryption.bucketkeys import KeyId, KeyRecord, column_of, key_row
from peer.objects.encryption.ciphers import BucketCipher
from peer.objects.encryption.customer import NONCE_BYTES
from peer.objects.encryption.masters import Masters, MissingMaster, read_masters, sealed_by
from peer.objects.heads import INLINE, Bucket, Head, bucket_names
from peer.objects.keyrows import (
    HeadRow,
    HistoryRow,
    KeyRow,
    PartRow,
    Payloads,
    UnsettledRow,
    UploadRow,
    read_row,
)
from peer.objects.layout import runs_of
from peer.objects.multipart.parts import Part, decode_parts, list_in
from peer.replication.chunks.rows import split_names
from peer.replication.keys import OBJECT, PREFIX_BYTES, SYSTEM, bucket_in
from peer.replication.value import Accepted, decode_side
from peer.runtime.recovery.disks import ChunkIndex, Copies, Disk, chunk_by_rows


@dataclass(frozen=True, slots=True)
class Found:
    """One object: its bucket and key, its head, and the disks that hold this version. `row_key` is that of the head,
    or of a row of history after an interrupted removal."""

    bucket: str
    key: bytes
    head: Head
    row_key: bytes
    held: tuple[tuple[Disk, Accepted], ...]


class Export:
    """The buckets and objects that several data directories hold together.

    Raises StartupError if a peer runs in one of them, NotFound if one is no data directory or none knows its ring,
    Corrupt if they belong to different clusters, Invalid if `master_file` is unreadable or malformed, OSError if a
    directory cannot be opened.
    """

    def __init__(self, paths: Sequence[Path], master_file: Path | None = None) -> None:
        """Lock and open the directories. `master_file`: a file with the master keys that encrypted buckets need."""
        self._masters = Masters(() if master_file is None else read_masters(master_file, str(master_file)))
        self._ciphers: dict[KeyId, BucketCipher] = {}
        self._stack = ExitStack()
        self.disks: list[Disk] = []
        try:
            for path in paths:
                self.disks.append(self._stack.enter_context(Disk(path)))
            epochs = [epoch for disk in self.disks if (epoch := disk.epoch()) is not None]
            if not epochs:
                raise NotFound(
                    "none of these directories has a readable ring, without which no object can be found"
                )
            if len({epoch.cluster_id for epoch in epochs}) > 1:
                raise Corrupt("these directories belong to different clusters")
            self._epoch = max(epochs, key=lambda epoch: epoch.order)
            self._power, self._chunk_bytes = self._epoch.partition_power, self._epoch.chunk_bytes
            self.peers = len(self._epoch.members)
            """How many peers the cluster has, by the newest ring on these disks."""
            self._copies = Copies(
                {disk: disk.scan for disk in self.disks},
                lambda disk, error: disk.problem(f"{disk.path}: {error}"),
                # After an override, a read of a lost key stores that value, which would hide the key in a former database.
                skips_never_written=True,
            )
            self._index = ChunkIndex(self.disks)
            self._stack.callback(self._index.close)
        except BaseException:
            self._stack.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close and unlock the directories, and delete the temporary index of chunks."""
        self._stack.close()

    @property
    def problems(self) -> list[str]:
        """Sentences about what could not be read on the disks so far; at most `disks.PROBLEMS_KEPT` for each."""
        return [problem for disk in self.disks for problem in disk.problems]

    def buckets(self) -> dict[bytes, str]:
        """The names of all buckets, keyed by bucket id. A damaged record is left out, and noted in `problems`."""
        prefixes = bucket_names(self._power)
        bucket_id = prefixes.bucket
        found = {}
        for key, payload in self._copies.payloads(bytes((SYSTEM,)), bytes((SYSTEM + 1,))):
            if bucket_in(key) == bucket_id and payload is not None:
                try:
                    bucket = Bucket.decode(payload)
                except Corrupt as error:
                    self.disks[0].problem(f"a bucket's record cannot be read: {error}")
                else:
                    found[bucket.id] = bucket.name
        return found

    def objects(self) -> Iterator[Found | str]:
        """Yield the current version of every key, unless it is a delete marker. The order is that of row keys, not of
        names. If the removal of the current version was interrupted, yield the version that a peer would make current.

        For a head that cannot be decoded, yield a sentence that says so. An object without an intact row is only noted
        in `problems`. A bucket without a readable record is named `bucket-` and its id in hex.
        """
        names = self.buckets()
        for register in self._copies.registers(bytes((OBJECT,)), bytes((OBJECT + 1,))):
            row, payload = register.row, register.payload
            bucket = names.get(bucket_in(row), f"bucket-{bucket_in(row).hex()}")
            try:
                found = None if payload is None else _current(read_row(row, payload), self._copies.payloads)
            except Corrupt as error:
                yield f"{bucket}/{row[PREFIX_BYTES:].decode(errors='replace')}: {error}"
                continue
            if found is not None and not found.head.is_marker:
                held = register if found.row == row else self._copies.register(found.row)
                yield Found(bucket, found.key, found.head, found.row, tuple(held.newest.items()))

    def data(self, found: Found) -> Iterator[bytes]:
        """The object's bytes, chunk by chunk, verified, decrypted and unpacked. Raises Corrupt, perhaps after some
        chunks, if bytes are intact on no disk or cannot be decrypted, as without their master key."""
        head = found.head
        cipher = self._cipher(KeyId(bucket_in(found.row_key), head.key_number)) if head.key_number else None
        if head.kind == INLINE:
            if head.size:
                data = self._inline(found)
                yield data if cipher is None else cipher.opened(data, head.salt)
            return
        for run in runs_of(head, self._chunk_bytes):
            for piece in run.pieces(self._chunk(run.manifest) if run.manifest else run.listed):
                chunk = memoryview(bytearray(self._chunk(piece.name)))
                data = bytes(chunk[: piece.decrypt(cipher, chunk)])
                if piece.saved:
                    data = bytes(
                        decompress_chunk(data, piece.length, memoryview(bytearray(self._chunk_bytes)))
                    )
                yield data

    def streams(self, found: Found) -> Iterator[dict[str, int | str]]:
        """Offset, size and nonce (base64) of each stretch that a key of the client encrypts by itself: the parts, or
        else the whole object. Raises Corrupt."""
        listed, names = list_in(found.head)
        listed += b"".join(map(self._chunk, split_names(names)))
        parts: Sequence[Part | Head] = decode_parts(listed, found.head) if listed else [found.head]
        at = 0
        for one in parts:
            yield {"at": at, "size": one.size, "nonce": b64encode(one.envelope[:NONCE_BYTES]).decode()}
            at += one.size

    def _cipher(self, key: KeyId) -> BucketCipher:
        """The cipher of an encrypted bucket. Raises Corrupt if no disk holds the bucket's key, or none of the master
        keys opens it."""
        if key not in self._ciphers:
            payload = self._copies.register(key_row(key, self._power)).payload
            if payload is None:
                raise Corrupt("its bucket's encryption key is on none of these disks")
            sealed = self._chunk(KeyRecord.decode(payload).name)
            try:
                self._ciphers[key] = BucketCipher(self._masters.open(sealed, column_of(key)))
            except MissingMaster:
                raise Corrupt(
                    f"it is encrypted; give the master key {sealed_by(sealed).hex()} with --encryption-key-file"
                ) from None
        return self._ciphers[key]

    def _inline(self, found: Found) -> bytes:
        """The bytes of a small object, which are stored beside its head. Raises Corrupt if no disk holds them intact."""
        for disk, accepted in found.held:
            stored = disk.rows.get("side", accepted.side_id) if disk.rows is not None else None
            if stored is not None:
                try:
                    return decode_side(found.row_key, stored)
                except Corrupt as error:
                    disk.problem(f"{disk.path}: {error}")
        raise Corrupt("its bytes are on none of these disks")

    def _chunk(self, name: bytes) -> bytes:
        """The verified bytes of a chunk, found by rows or, failing that, by the records in the segments. The first
        search of records reads all segments. Raises Corrupt if the disks hold too little of the chunk."""
        data = chunk_by_rows([disk.chunk for disk in self.disks], name, self._epoch)
        if data is None:
            data = self._index.chunk(name)
        if data is None:
            nor = ", nor are enough of its fragments" if self._epoch.code else ""
            raise Corrupt(f"chunk {name.hex()} is on none of these disks{nor}")
        return data


def _current(found: KeyRow, payloads: Payloads) -> HeadRow | HistoryRow | None:
    """The version that this row makes the key's current one. Old versions and unfinished uploads are not exported."""
    match found:
        case HeadRow():
            return found
        case UnsettledRow():
            return found.successor(payloads)
        case HistoryRow() | UploadRow() | PartRow():
            return None
        case _:
            assert_never(found)
