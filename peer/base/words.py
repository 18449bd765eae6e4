"""Names, counts and durations in sentences, as peers, the command line and the terminal UI all write them."""

import re
import unicodedata
from collections.abc import Collection, Sequence
from typing import Final

from atoll.base.display import size_text

NAMED_MOST: Final = 3
_NOT_IN_A_LINE: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff\ufffe\uffff]")
_SPELLED: Final = {
    **dict.fromkeys(range(0x300, 0x370), ""),
    **dict(zip(map(ord, "øłđðħ\u0131æœþ"), [*"olddhi", "ae", "oe", "th"], strict=True)),
}


def plain(name: str) -> str:
    """A name as searches compare it, without capitals and accents: as `core/plain.js` of the page."""
    if name.isascii():
        return name.lower()
    return unicodedata.normalize("NFC", unicodedata.normalize("NFD", name.casefold()).translate(_SPELLED))


def is_one_line(text: str) -> bool:
    """Whether a title or label is free of line breaks and control characters, including those that reorder text.
    `str.isprintable` would also refuse no-break spaces, composed emoji, and characters newer than this Python."""
    return not _NOT_IN_A_LINE.search(text)


def names(peers: Collection[str]) -> str:
    """Names as a phrase: "peer-1 and peer-2"; from five on, "peer-1, peer-2, peer-3 and 4 others"; "" for none."""
    some = list(peers)
    if len(some) > NAMED_MOST + 1:
        some = [*some[:NAMED_MOST], f"{len(some) - NAMED_MOST} others"]
    return listed(some)


def listed(words: Sequence[str]) -> str:
    """Words as a phrase: "a", "a and b", "a, b and c"; "" for none."""
    return " and ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)


def with_verb(some: Collection[str], one: str = "is", many: str = "are") -> str:
    """The `names`, followed by the verb that fits their number."""
    return f"{names(some)} {many if len(some) > 1 else one}"


def counted(number: int, noun: str, plural: str = "") -> str:
    """A number with its noun: "1 chunk", "2,000 chunks"."""
    return f"{number:,} {noun if number == 1 else plural or f'{noun}s'}"


def rate_text(rate: float) -> str:
    """A rate per second as text: 0.07, 12.5, 4,260."""
    return f"{rate:,.0f}" if rate >= 99.5 else f"{rate:.3g}"


def share_text(share: float | None, unknown: str = "?") -> str:
    """A fraction as a percentage: "12.5 %" for 0.125."""
    return unknown if share is None else f"{share * 100:.1f} %"


def seconds_text(seconds: float | None, unknown: str = "?") -> str:
    """A duration for a narrow column: 0.4 s, 12 s, 3 min, 5 h, 2 d. A negative one counts as 0."""
    if seconds is None:
        return unknown
    if seconds < 9.95:
        return f"{max(seconds, 0.0):.1f} s"
    for limit, unit, divisor in ((119.5, "s", 1), (7170, "min", 60), (172_000, "h", 3600)):
        if seconds < limit:
            return f"{seconds / divisor:.0f} {unit}"
    return f"{seconds / 86_400:.0f} d"


def progress_text(part: float | None, unknown: str = "") -> str:
    """Rounded down, so that unfinished work never shows as 100 %."""
    return unknown if part is None else f"{100 * part // 1:.0f} %"


def used_text(used_bytes: int | None, unknown: str = "?") -> str:
    """Small objects are in the database, which peers count in whole MiB. So 0 does not mean that nothing is stored."""
    return "< 1 MiB" if used_bytes == 0 else size_text(used_bytes, unknown)


def round_trip_text(seconds: float) -> str:
    """As in "40 ms" or "0.3 ms"."""
    return f"{1000 * seconds:.0f} ms" if seconds >= 0.001 else f"{max(0.1, 1000 * seconds):.1f} ms"


def with_hardware(message: str, hardware: str) -> str:
    """A message about a disk, followed by its model and serial number if they are known."""
    return f"{message} (disk: {hardware})" if hardware else message
