"""The format of the bytes on the peer port after the handshake.

    frame    = u32 length (big-endian) | sealed bytes (the length counts these, tag included)
    calls    = one sealed frame holds a msgpack array: all messages of one turn of the event loop
    message  = [REQUEST, id, body] or, on behalf of a client, [REQUEST, id, body, id of the client's request]
             | [REPLY, id, body] | [FAILED, id, [class, code, text]] | [GOODBYE, 0, nil]

Every decoder here reads bytes of an authenticated peer that may be faulty or hostile. It raises no exception but
ProtocolError, and allocates at most a small multiple of the frame's size. No I/O.
"""

import struct
from collections.abc import Iterator
from typing import Any, Final

import msgpack

from atoll import errors
from atoll.errors import AtollError, ProtocolError
from peer.network.rpc.noise import TAG_BYTES, Bytes, Cipher

LENGTH: Final = struct.Struct(">I")
LENGTH_BYTES: Final = LENGTH.size

MAX_MESSAGE_BYTES: Final = 4 << 20  # one request or reply; a listing page of 1,000 long rows is about 2 MiB
FRAME_TARGET_BYTES: Final = 256 << 10  # more than this in one turn is sent as several frames in one write
MAX_FRAME_BYTES: Final = FRAME_TARGET_BYTES + MAX_MESSAGE_BYTES + 64 + TAG_BYTES
MAX_ITEMS: Final = 1 << 16  # elements of one array or map
MAX_ERROR_TEXT: Final = 500

REQUEST: Final = 0
REPLY: Final = 1
FAILED: Final = 2
GOODBYE: Final = 3

_pack = msgpack.Packer(use_bin_type=True).pack


def pack(value: object) -> bytes:
    """Pack one value as msgpack. Call it on the loop thread only, because the packer is shared. Raises ValueError,
    TypeError or OverflowError for a value that msgpack cannot hold."""
    packed: bytes = _pack(value)
    return packed


def unpack(data: Bytes) -> Any:
    """Unpack the one msgpack value that `data` holds; tuples arrive as lists. Raises ProtocolError for anything else,
    also for bytes after the value, and for an array or map of more than MAX_ITEMS elements."""
    try:
        return msgpack.unpackb(
            data,
            raw=False,
            strict_map_key=False,
            max_array_len=MAX_ITEMS,
            max_map_len=MAX_ITEMS,
            max_ext_len=0,
        )
    except (ValueError, TypeError, OverflowError, MemoryError, msgpack.UnpackException) as e:
        # ValueError covers extra data, bad formats, deep nesting and bad UTF-8; TypeError an unhashable key.
        raise ProtocolError(f"a message is not valid msgpack ({type(e).__name__})") from None


def join(messages: list[bytes]) -> bytes:
    """Join fewer than MAX_ITEMS packed messages to the plain text of one frame, a msgpack array."""
    n = len(messages)
    head = bytes((0x90 | n,)) if n < 16 else b"\xdc" + n.to_bytes(2, "big")
    return head + b"".join(messages)


def split(plain: Bytes) -> list[Any]:
    """The messages in the plain text of one frame; their contents are not checked. Raises ProtocolError if it is no
    array."""
    messages = unpack(plain)
    if type(messages) is not list:
        raise ProtocolError("a frame is not a list of messages")
    return messages


def batches(messages: list[bytes]) -> Iterator[list[bytes]]:
    """Group packed messages, in order, into lists of at most FRAME_TARGET_BYTES and MAX_ITEMS - 1 messages, one list
    for each frame. A larger message gets a list of its own."""
    size = 0
    batch: list[bytes] = []
    for message in messages:
        if batch and (size + len(message) > FRAME_TARGET_BYTES or len(batch) >= MAX_ITEMS - 1):
            yield batch
            batch, size = [], 0
        batch.append(message)
        size += len(message)
    if batch:
        yield batch


def seal(cipher: Cipher, plain: Bytes) -> bytes:
    """Encrypt the plain text of one frame and put its length before it, ready to be sent."""
    sealed = cipher.seal(plain)
    return LENGTH.pack(len(sealed)) + sealed


class Reader:
    """Cuts a byte stream into frames and decrypts them. Do not use it again after it raised ProtocolError."""

    __slots__ = ("_cipher", "_rest")

    def __init__(self, cipher: Cipher) -> None:
        self._cipher = cipher
        self._rest = bytearray()

    def feed(self, data: bytes) -> list[bytes]:
        """Add received bytes, and return the plain texts of all frames that they complete. Keeps the bytes of an
        incomplete frame. Raises ProtocolError."""
        rest = self._rest
        source: Bytes = data
        if rest:
            rest += data
            if len(rest) < LENGTH_BYTES or len(rest) - LENGTH_BYTES < self._length(rest, 0):
                return []  # the frame is still incomplete, the usual case for a large one: no copy
            source = rest
        found: list[bytes] = []
        at, end = 0, len(source)
        with memoryview(source) as view:
            while end - at >= LENGTH_BYTES:
                stop = at + LENGTH_BYTES + self._length(source, at)
                if stop > end:
                    break
                found.append(self._cipher.open(view[at + LENGTH_BYTES : stop]))
                at = stop
        if source is rest:
            del rest[:at]
        elif at < end:
            rest += data[at:]
        return found

    def _length(self, source: Bytes, at: int) -> int:
        """The length of the frame that begins at this offset. Raises ProtocolError if it is out of bounds."""
        n: int = LENGTH.unpack_from(source, at)[0]
        if not TAG_BYTES <= n <= MAX_FRAME_BYTES:
            raise ProtocolError(f"a frame claims {n} bytes; the limit is {MAX_FRAME_BYTES}")
        return n


# -- errors on the wire

_CLASSES: Final = {
    c.__name__: c
    for c in vars(errors).values()
    if isinstance(c, type) and issubclass(c, AtollError) and c is not errors.StartupError
}


def describe(error: AtollError) -> tuple[str, str, str]:
    """An error as it is sent: class name, code, and at most MAX_ERROR_TEXT characters of its text."""
    return type(error).__name__, error.code, str(error)[:MAX_ERROR_TEXT]


def restore(told: object) -> AtollError:
    """Make the error that another peer sent with `describe`. StartupError, or a class that is not in `atoll.errors`,
    becomes Unavailable. Raises ProtocolError if the description is malformed."""
    if type(told) is not list or len(told) != 3 or not all(type(part) is str for part in told):
        raise ProtocolError("a failure report is malformed")
    name, code, text = told
    known = _CLASSES.get(name, errors.Unavailable)
    return known(text[:MAX_ERROR_TEXT], code=code[:64])


def again(error: AtollError) -> AtollError:
    """A new error of the same class, text and code, to report one failure to many callers. One shared exception would
    collect all their tracebacks."""
    return type(error)(str(error), code=error.code)
