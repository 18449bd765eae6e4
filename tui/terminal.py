"""What the terminal can show."""

import locale
import os
import sys


def can_unicode() -> bool:
    """Whether the terminal can show braille and the like, judged by the encodings of the output and the locale."""
    if os.environ.get("TERM") == "linux":
        return False  # the console's font has no braille
    names = (getattr(sys.stdout, "encoding", None) or "", locale.getpreferredencoding(False))
    return all(name.lower().replace("-", "") == "utf8" for name in names)


def is_light() -> bool:
    """Whether the terminal says that its background is light (COLORFGBG, as rxvt, Konsole and others set it)."""
    background = os.environ.get("COLORFGBG", "").rpartition(";")[2]
    return background in ("7", "15")
