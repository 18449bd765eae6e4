"""The file that a download is saved to, and its progress. A key is not a safe path, so only its last part is used."""

import os
from dataclasses import dataclass
from pathlib import Path

from atoll.client.content.filenames import RESERVED, is_reserved
from peer.base.system import is_dir
from tui.clean import clean
from tui.model import age_words, size_words

NAME_BYTES = 200
NAMELESS = "object"


def file_name(key: str) -> str:
    """The key's last part as a safe file name, with "_" for unprintable and reserved characters."""
    last = key.rstrip("/").rpartition("/")[2]
    name = "".join(char if char.isprintable() else "_" for char in last)
    name = name.encode("utf-8", "replace")[:NAME_BYTES].decode("utf-8", "ignore")
    return NAMELESS if name in ("", ".", "..") else _without_reserved(name)


def _without_reserved(name: str) -> str:
    return RESERVED.sub("_", name) if is_reserved(name) else name


def target_of(typed: str, key: str) -> Path:
    """The absolute path to download to. In a directory, the file is named after the key. Raises ValueError."""
    try:
        path = Path(typed).expanduser().absolute()
        return path / file_name(key) if typed.endswith(("/", os.sep)) or is_dir(path) else path
    except (RuntimeError, OSError) as problem:  # no such user; a name too long
        raise ValueError(str(problem)) from None


def target_problem(typed: str, key: str) -> str:
    """What is wrong with the typed target, or "". An existing file is accepted, and permissions are not checked."""
    if not typed.strip():
        return "Enter a file or a directory."
    try:
        target = target_of(typed, key)
        if not is_dir(target.parent):
            return f"There is no directory {clean(str(target.parent))}."
        return f"{clean(str(target))} is a directory." if is_dir(target) else ""
    except (ValueError, OSError) as problem:
        return clean(str(problem))


@dataclass(slots=True)
class Transfer:
    """A running download, in bytes and seconds."""

    name: str
    began_s: float
    size: int | None = None
    moved: int = 0

    def count(self, moved: int) -> None:
        """`moved` is negative when the download starts again."""
        self.moved += moved

    def words(self, now_s: float) -> str:
        took_s = max(now_s - self.began_s, 0.0)
        rate = self.moved / took_s if took_s else 0.0
        so_far = size_words(self.moved)
        if self.size is not None:
            percent = 100 * self.moved // self.size if self.size else 100
            so_far += f" of {size_words(self.size)} ({percent} %)"
        left = ""
        if rate and self.size is not None:
            left = f", {age_words((self.size - self.moved) / rate)} left"
        return f"{so_far}, {size_words(int(rate))}/s{left}: {self.name}"
