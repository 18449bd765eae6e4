"""Intel's ISA-L by ctypes: matrix products over GF(2⁸) and CRC-32, in place and without the interpreter lock."""

import ctypes
import importlib.util
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from ctypes import c_char_p, c_int, c_ssize_t, c_uint32, c_uint64, c_void_p
from functools import cache, cached_property
from pathlib import Path

SYSTEM = "libisal.so.2"
_TABLE_BYTES = 32  # for each element of the matrix


def candidates() -> list[str]:
    """Where the library may be: in pyeclib's wheel, whose version is locked, then on the system.

    pyeclib does not document the place, and is not imported: its own interface copies, and holds the lock.
    """
    spec = importlib.util.find_spec("pyeclib")
    beside = Path(spec.origin).parent.with_name("pyeclib.libs") if spec and spec.origin else None
    return [*sorted(map(str, beside.glob("libisal*") if beside else ())), SYSTEM]


@cache
def fast_crc32() -> Callable[[bytes | memoryview, int], int] | None:
    """`Library.crc32` of the first build that agrees with zlib. None without x86's carry-less multiplication."""
    noise = bytes(range(251)) * 17
    samples = [memoryview(noise)[1:stop] for stop in (2, 16, 100, 257, len(noise))]
    for path in candidates():
        with suppress(OSError, AttributeError):
            if b" pclmulqdq" not in Path("/proc/cpuinfo").read_bytes():
                break
            crc32 = Library(path).crc32
            if all(crc32(sample, 0xF00DCAFE) == zlib.crc32(sample, 0xF00DCAFE) for sample in samples):
                return crc32
    return None


class _PyBuffer(ctypes.Structure):
    """`Py_buffer` of the stable ABI. ctypes has no other way to the address of a read-only view."""

    _fields_ = (
        ("buf", c_void_p),
        ("obj", c_void_p),
        ("len", c_ssize_t),
        ("itemsize", c_ssize_t),
        ("readonly", c_int),
        ("ndim", c_int),
        ("format_shape_strides_suboffsets_internal", c_void_p * 5),
    )


class Library:
    """One build of ISA-L. Raises OSError if it cannot be loaded, AttributeError if it lacks a function."""

    def __init__(self, path: str) -> None:
        library = ctypes.CDLL(path)
        self._init_tables, self._encode = library.ec_init_tables, library.ec_encode_data
        self._init_tables.argtypes = (c_int, c_int, c_char_p, c_void_p)
        self._encode.argtypes = (c_int, c_int, c_int, c_void_p, c_void_p, c_void_p)
        # By item, not by attribute: these are objects of our own, so their types concern no other user of `pythonapi`.
        self._pin, self._unpin = ctypes.pythonapi["PyObject_GetBuffer"], ctypes.pythonapi["PyBuffer_Release"]
        self._pin.argtypes = (ctypes.py_object, ctypes.POINTER(_PyBuffer), c_int)
        self._unpin.argtypes = (ctypes.POINTER(_PyBuffer),)
        self._init_tables.restype = self._encode.restype = self._unpin.restype = None
        self._library = library

    @cached_property
    def _crc32(self) -> Callable[[int, int, int], int]:
        return ctypes.CFUNCTYPE(c_uint32, c_uint32, c_void_p, c_uint64)(("crc32_gzip_refl", self._library))

    def crc32(self, data: bytes | memoryview, value: int) -> int:
        """As `zlib.crc32`."""
        self._pin(data, buffer := _PyBuffer(), 0)
        try:
            return self._crc32(value, buffer.buf, buffer.len)
        finally:
            self._unpin(buffer)

    def multiply(self, matrix: bytes, sources: Sequence[memoryview], targets: Sequence[memoryview]) -> None:
        """An `erasure.Multiply`. The caller has checked lengths; no view can be released while this runs."""
        k, rows = len(sources), len(targets)
        tables = ctypes.create_string_buffer(_TABLE_BYTES * k * rows)
        self._init_tables(k, rows, matrix, tables)
        pinned: list[_PyBuffer] = []
        try:
            for view in (*sources, *targets):
                self._pin(view, buffer := _PyBuffer(), 0)
                pinned.append(buffer)
            starts = [buffer.buf for buffer in pinned]
            inputs, outputs = (c_void_p * k)(*starts[:k]), (c_void_p * rows)(*starts[k:])
            self._encode(pinned[0].len, k, rows, tables, inputs, outputs)
        finally:
            for buffer in pinned:
                self._unpin(buffer)
