"""Bandwidths as people type and read them."""

import re

from atoll.errors import Invalid

MIN_BYTES_PER_S, MAX_BYTES_PER_S = 10_000, 10**12
_RATE = re.compile(r"(\d{1,15}\.?\d*|\.\d+) ?([kmg]i?|)(bit|byte|b)s?(/s|ps)?", re.IGNORECASE | re.ASCII)


def bandwidth_text(bytes_per_s: float) -> str:
    """In both usual units, because lines are sold in bits: `1 MB/s (8 Mbit/s)`."""
    return f"{round(bytes_per_s / 1e6, 3):g} MB/s ({round(bytes_per_s * 8 / 1e6, 2):g} Mbit/s)"


def parse_bandwidth(text: str, *, least: int = MIN_BYTES_PER_S) -> int:
    """Bytes a second, from `1.5MB`, `500kb/s`, `1MiB`, `8Mbit` or `8Mbps`. Raises Invalid."""
    if not (found := _RATE.fullmatch(text)):
        raise Invalid(f"{text!r} is neither a number of items, nor a rate such as 1MB, 500kB or 8Mbit")
    number, prefix, unit, per = found.groups()
    in_bits = unit.lower() == "bit" or (unit == "b" and (per or "").lower() == "ps")
    if unit == "b" and not in_bits and prefix[:1].isupper():
        raise Invalid(f"{text!r} may mean bytes or bits; write {number}{prefix}B or {number}{prefix}bit")
    factor: int = (1024 if prefix[1:] else 1000) ** " kmg".index(prefix[:1].lower())
    rate = float(number) * factor / (8 if in_bits else 1)
    if rate and not least <= rate <= MAX_BYTES_PER_S:
        raise Invalid(f"{text!r} is not between {least / 1000:g}kB and 1000GB a second; 0MB lifts the limit")
    return round(rate)
