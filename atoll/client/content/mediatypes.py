"""The media type of a file, by its name."""

import mimetypes
import os
import threading
from functools import lru_cache
from pathlib import Path

from atoll.base.mediatypes import CORRECTIONS

COMPRESSED = {"gzip": "application/gzip", "bzip2": "application/x-bzip2", "xz": "application/x-xz"}
"""Media types for files whose names end in .gz and so on."""
_lock = threading.Lock()


def type_of(name: str) -> str | None:
    """The media type for a file's name. A compressed file gets the type of the compression, not of the content."""
    return _type_of_suffix(os.path.splitext(name)[1])


@lru_cache(1000)
def _type_of_suffix(suffix: str) -> str | None:
    with _lock:  # or each thread that comes first reads the system's tables
        kind, encoding = mimetypes.guess_file_type(f"name{suffix}")
    kind = CORRECTIONS.get(suffix.lower(), kind)
    return kind if encoding is None else COMPRESSED.get(encoding)


def type_of_data(key: str, data: object) -> str | None:
    """The media type for a put that names none. Only a path has one, by the object's name or else by its own."""
    return type_of(key) or type_of(Path(data).name) if isinstance(data, os.PathLike) else None
