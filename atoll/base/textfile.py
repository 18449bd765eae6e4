"""Reads and replaces text files that people write: options, profiles, keys. They must be in UTF-8."""

import os
import re
from contextlib import suppress
from pathlib import Path

from atoll.errors import Invalid

MAX_BYTES = 16 << 20


def read_text(path: Path) -> str:
    """The text of a file, its lines ending in `\\n`. Raises OSError, and Invalid for another encoding or over MAX_BYTES."""
    return text_of(read_bytes(path), str(path))


def read_bytes(path: Path) -> bytes:
    """The content of a file. Raises OSError, and Invalid over MAX_BYTES."""
    with path.open("rb") as file:
        content = file.read(MAX_BYTES + 1)
    if len(content) > MAX_BYTES:
        raise Invalid(f"{path} is too large; it may have {MAX_BYTES >> 20} MiB")
    return content


def replace_privately(path: Path, content: bytes) -> None:
    """Replace a file atomically, with mode 0600. The content is synced to disk; the rename is not."""
    import tempfile  # slow to import, and most commands write nothing

    handle, part = tempfile.mkstemp(prefix=".config-", dir=path.parent)  # 0600 from its creation
    try:
        with os.fdopen(handle, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        Path(part).replace(path)
    except BaseException:
        with suppress(OSError):
            Path(part).unlink()
        raise


def text_of(content: bytes, name: str, *, errors: str = "strict") -> str:
    """Decode a file's content, without byte-order mark and with lines ending in `\\n`. Raises Invalid unless it is UTF-8.

    `errors` is that of `bytes.decode`. It is for files of keys, whose comments may be in any code page.
    """
    if 0 in content[:4]:  # UTF-16 can pass as UTF-8, and a secret would then be misread without an error
        raise Invalid(f"{name} is not UTF-8 text; save it as UTF-8")
    try:
        text = content.decode("utf-8-sig", errors)
    except UnicodeDecodeError as problem:
        line = problem.object.count(b"\n", 0, problem.start) + 1
        raise Invalid(f"{name}, line {line}: this is not UTF-8 text; save it as UTF-8") from None
    return text.replace("\r\n", "\n").replace("\r", "\n")


def secret_warnings(secret: str, what: str) -> list[str]:
    """A warning for a password or other secret that probably has more in it than was meant."""
    if "\n" in secret:
        return [
            f"{what} has a line break, which counts as part of it; if you meant only the first line, remove the rest"
        ]
    if re.match(r"(export )?[A-Z_]*(SECRET|PASSWORD|KEY)[A-Z_]* *= *[^=]", secret):
        return [f"{what} begins with a name and =, which count as part of it; give the value alone"]
    return []
