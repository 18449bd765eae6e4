"""Chunks that are encrypted in blocks (CRYPT-3)."""

import asyncio
import random
from unittest.mock import Mock

import pytest
from blake3 import blake3
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import example, given
from hypothesis import strategies as st

from atoll.errors import Corrupt
from peer.base.buffers import PAGE_BYTES, TAGS_BYTES, Buffer, BufferPool
from peer.base.erasure import fragment_bytes
from peer.objects.encryption.ciphers import BLOCK_BYTES, BucketCipher, blocks_for, tagged_bytes
from peer.objects.layout import Piece
from peer.objects.upload import Uploads
from peer.replication.fragments.memory import parity_buffer_bytes, parity_place
from peer.runtime.realenv import SMALL_BYTES
from peer.runtime.settings import MAX_CHUNK_BYTES
from peer.storage.records import record_bytes
from ring.code import MAX_DATA, MAX_PARITY
from tests.support.objects.encrypted import NEW, OLD

CIPHER = BucketCipher(OLD)
TEXT = random.Random(1).randbytes(3 * BLOCK_BYTES + 77)
STEP = tagged_bytes(BLOCK_BYTES)
OFFSETS = st.integers(0, len(TEXT)) | st.sampled_from(
    [blocks * BLOCK_BYTES + more for blocks in (1, 2, 3) for more in (-1, 0, 1)]
)


def seal(text, cipher=CIPHER):
    room = bytearray(text.ljust(tagged_bytes(len(text))))
    digest, salt = cipher.seal_blocks(memoryview(room), len(text))
    assert digest == blake3(text).digest()
    return bytes(room), salt


def read(chunk, salt, length, wanted):
    blocks = blocks_for(wanted, length)
    part = bytearray(chunk[tagged_bytes(blocks.start) : tagged_bytes(blocks.stop)])
    CIPHER.open_blocks(memoryview(part), salt, length, blocks)
    return part[wanted.start - blocks.start :][: len(wanted)]


CHUNK, SALT = seal(TEXT)
A, B, C, LAST = (CHUNK[at : at + STEP] for at in range(0, len(CHUNK), STEP))


@given(OFFSETS, OFFSETS, OFFSETS)
@example(0, BLOCK_BYTES - 1, BLOCK_BYTES - 1)
def test_any_range_of_any_text_reads_back(one, two, three):
    first, last, end = sorted(min(at, len(TEXT) - 1) for at in (one, two, three))
    assert read(*seal(TEXT[: end + 1]), end + 1, range(first, last + 1)) == TEXT[first : last + 1]


@pytest.mark.parametrize("length", [65537, 131072])
def test_the_stored_bytes_are_those_of_the_documented_format(length):
    def keyed(context, data):
        return blake3(data, key=blake3(OLD, derive_key_context=context).digest()).digest()

    salt = keyed("atoll encryption at rest 1: salts", blake3(TEXT[:length]).digest())[:16]
    aead = AESGCM(keyed("atoll encryption at rest 2: keys of tagged chunks", salt + b"\0"))
    first = aead.encrypt(bytes(12), TEXT[:65536], length.to_bytes(4))
    second = aead.encrypt(bytes(10) + b"\1\1", TEXT[65536:length], length.to_bytes(4))
    assert seal(TEXT[:length]) == (first + second, salt)


FORGED = {
    "a changed byte": (A + B[:-99] + bytes([B[-99] ^ 1]) + B[-98:] + C + LAST, len(TEXT)),
    "a changed tag": (A + B[:-1] + bytes([B[-1] ^ 1]) + C + LAST, len(TEXT)),
    "swapped blocks": (A + C + B + LAST, len(TEXT)),
    "a block of another text": (A + seal(TEXT[:-1] + b"?")[0][STEP : 2 * STEP] + C + LAST, len(TEXT)),
    "another bucket": (seal(TEXT, BucketCipher(NEW))[0], len(TEXT)),
    "cut within the block": (A + B[:99], len(TEXT)),
    "cut before the block": (A, len(TEXT)),
    "cut behind the block, also in the head": (A + B, 2 * BLOCK_BYTES),
    "cut further behind, also in the head": (A + B + C, 3 * BLOCK_BYTES),
    "cut at the start, also in the head": (B + C + LAST, len(TEXT) - BLOCK_BYTES),
    "lengthened, also in the head": (A + B + C + C + LAST, len(TEXT) + BLOCK_BYTES),
}


@pytest.mark.parametrize("how", FORGED)
def test_a_forged_block_is_refused_whole_and_in_a_range(how):
    chunk, length = FORGED[how]
    for wanted in (range(length), range(BLOCK_BYTES + 5, BLOCK_BYTES + 9)):
        with pytest.raises(Corrupt):
            read(chunk, SALT, length, wanted)


def test_a_head_cannot_pass_a_chunk_for_one_of_another_form():
    piece = Piece(0, b"", 0, len(TEXT), SALT, tagged=True)
    assert piece.decrypt(CIPHER, memoryview(bytearray(CHUNK))) == len(TEXT)
    for listed, cipher, chunk in (
        (piece._replace(tagged=False), CIPHER, CHUNK),
        (piece, CIPHER, CIPHER.sealed(TEXT)[0].ljust(len(CHUNK))),
        (piece._replace(length=len(TEXT) + 9, saved=9), CIPHER, CHUNK),
        (piece, None, CHUNK),
    ):
        with pytest.raises(Corrupt):
            listed.decrypt(cipher, memoryview(bytearray(chunk)))


def test_the_tags_fit_into_the_buffers_of_every_chunk_size_and_code():
    for chunk_bytes in range(PAGE_BYTES, MAX_CHUNK_BYTES + 1, PAGE_BYTES):
        longest, parity = chunk_bytes + TAGS_BYTES, Buffer(parity_buffer_bytes(chunk_bytes))
        assert tagged_bytes(chunk_bytes) <= longest
        assert record_bytes(longest, summed=True) <= len(Buffer(chunk_bytes).record)
        for k in range(2, MAX_DATA + 1):
            size = fragment_bytes(longest, k)
            assert len(parity_place(parity, size, min(k, MAX_PARITY) - 1)) == size


@pytest.mark.parametrize(("length", "threads"), [(1 << 20, 0), (2 << 20, 2)])
def test_up_to_a_mebibyte_is_decrypted_without_a_thread(length, threads):
    text, sizes = bytes(length), []
    sealed = memoryview(bytearray(tagged_bytes(length)))
    piece = Piece(0, b"", 0, length, CIPHER.seal_blocks(sealed, length)[1], tagged=True)
    pool = BufferPool(1)

    async def get(name, stored, wanted=None):
        lease = await pool.take(1.0)
        lease.fill(sealed)
        if wanted is not None:
            lease.select(wanted.stop, start=wanted.start)
        return lease

    async def work(size, compute):
        sizes.append(size)
        return compute()

    async def main():
        uploads = Uploads(Mock(), Mock(), Mock(get=get), pool, 0, work)
        with await uploads.get(piece, CIPHER) as lease:
            assert lease.data == text
        with await uploads.get_range(piece, CIPHER, range(length - BLOCK_BYTES)) as lease:
            assert lease.data == text[BLOCK_BYTES:]

    asyncio.run(main())
    assert len(sizes) == 2 and sum(size > SMALL_BYTES for size in sizes) == threads
