"""The child process: answers requests (`kinds`) on the socket that is its standard input and output.

It imports each decoder once, and forks a worker for each request. The worker reads the object, and writes the preview into
a file in memory. The child never holds the bytes of either, so no worker inherits another's (PREVIEW-1).
"""

import contextlib
import gc
import importlib
import os
import socket
import sys
import warnings
import zlib
from collections.abc import Callable
from functools import partial
from types import ModuleType
from typing import NoReturn

from peer.base.system import die_with_parent, file_in_memory
from peer.gateway.console.previews.confinement import MEMORY_BYTES, confine
from peer.gateway.console.previews.kinds import (
    ANSWER,
    DECODER_FAILED,
    IS_HEIF,
    KINDS,
    MADE,
    REQUEST,
    SIZES,
    STOPPED,
    TOO_LARGE,
    UNREADABLE,
    UNSUPPORTED,
    IsHeif,
    Size,
    TooLarge,
    Unsupported,
)

Make = Callable[[bytes, Size], bytes]
_EXIT_CODES = (MADE, UNREADABLE, TOO_LARGE, UNSUPPORTED, IS_HEIF, DECODER_FAILED)
_OWN_FAILURES = (ImportError, ModuleNotFoundError, PermissionError, AttributeError, TypeError)
"""What a decoder raises if it does not suit the confinement or our calls. Not subclasses: FFmpeg has its own for damage."""


def main(spare_bytes: int = MEMORY_BYTES) -> None:
    """Answer until the input ends, as it does when the peer dies. A worker may grow by `spare_bytes`."""
    os.closerange(3, 1 << 16)
    warnings.simplefilter("ignore")
    if sys.version_info >= (3, 15):
        # A worker cannot open files, so decoders must import at once. Only the standard library may defer imports.
        sys.set_lazy_imports_filter(
            lambda importer, *_: importer.partition(".")[0] in sys.stdlib_module_names
        )
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        score.write("1000")  # if memory runs out, the kernel kills a worker and not the peer
    with contextlib.suppress(EOFError, ConnectionError), socket.socket(fileno=0) as peer:
        while True:
            kind, size, gzipped, length = REQUEST.unpack(_read(peer, REQUEST.size))
            make = partial(_with_facts, importlib.import_module(KINDS[kind].module))
            gc.freeze()
            with file_in_memory() as made:
                parent = os.getpid()
                if not (worker := os.fork()):
                    die_with_parent(parent)
                    unpacked = KINDS[kind].most_bytes if gzipped else 0
                    _work(
                        partial(_read, peer, length), make, SIZES[size], unpacked, made.fileno(), spare_bytes
                    )
                code = os.waitstatus_to_exitcode(os.waitpid(worker, 0)[1])
                outcome = code if code in _EXIT_CODES else STOPPED
                _answer(outcome, made.fileno())
            if outcome == STOPPED:
                return


def _with_facts(module: ModuleType, data: bytes, size: Size) -> bytes:
    preview: bytes = module.make(data, size)
    facts: bytes = module.facts(data) if hasattr(module, "facts") else b""
    return facts + b"\n" + preview


def _read(peer: socket.socket, length: int) -> bytes:
    """Read without a buffer, because child and worker take turns on the input."""
    data = b""
    while len(data) < length:
        if not (part := peer.recv(length - len(data), socket.MSG_WAITALL)):
            raise EOFError
        data += part
    return data


def _work(
    read: Callable[[], bytes], make: Make, size: Size, unpacked_bytes: int, made: int, spare_bytes: int
) -> NoReturn:
    """Exit with the outcome. `unpacked_bytes`: the limit of a gzipped object; 0 for others."""
    outcome = STOPPED
    try:
        memory_bytes = spare_bytes
        with contextlib.suppress(OSError), open("/proc/self/statm", "rb") as pages:
            memory_bytes += int(pages.read().split()[0]) * os.sysconf("SC_PAGE_SIZE")
        data = read()
        os.closerange(0, 3)
        confine(memory_bytes)
        outcome = UNREADABLE
        try:
            preview = make(_unpacked(data, unpacked_bytes) if unpacked_bytes else data, size)
            outcome = MADE if os.write(made, preview) == len(preview) else TOO_LARGE
        except TooLarge, MemoryError:
            outcome = TOO_LARGE
        except Unsupported:
            outcome = UNSUPPORTED
        except IsHeif:
            outcome = IS_HEIF
        except Exception as error:  # noqa: BLE001 - decoders report damage with errors of many kinds
            if type(error) in _OWN_FAILURES:
                os.write(made, f"{type(error).__name__}: {error}".encode(errors="replace"))
                outcome = DECODER_FAILED
    finally:
        os._exit(outcome)


def _unpacked(data: bytes, most_bytes: int) -> bytes:
    whole = zlib.decompressobj(wbits=31).decompress(data, most_bytes + 1)
    if len(whole) > most_bytes:
        raise TooLarge
    return whole


def _answer(outcome: int, made: int) -> None:
    length = os.fstat(made).st_size if outcome in (MADE, DECODER_FAILED) else 0
    os.write(1, ANSWER.pack(outcome, length))
    sent = 0
    while sent < length:
        sent += os.sendfile(1, made, sent, length - sent)
