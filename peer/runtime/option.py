"""The kinds of a peer's options. `text`, `time` and the like declare a field of `PeerConfig`, and have its type."""

import re
from dataclasses import field
from pathlib import Path
from typing import NamedTuple

from atoll.errors import Invalid

AUTO = "auto"
_NO_FILES = ("off", "on", "none", "no", "yes", "false", "true", "stdout")


class Option(NamedTuple):
    """How users give a setting. `default` and `bounds` are spelled as they would type them."""

    flag: str
    """Also names the variable and the key in a configuration file. Empty for a secret that only its variable gives."""
    metavar: str
    """TIME and SIZE have units."""
    help: str
    """--help adds the default in brackets, unless this ends with one."""
    kind: type = str
    default: str = ""
    bounds: tuple[str, ...] = ()
    """The least and the most."""
    choices: tuple[str, ...] = ()
    multiple: bool = False
    remembered: bool = True
    """Whether a restart takes it from DIR/peer.json."""
    secret: str = ""
    """Of a secret, the variable that may hold it."""

    @property
    def unit(self) -> str:
        return {"TIME": "s", "SIZE": " bytes"}.get(self.metavar, "")

    def value(self, given: str) -> float | None:
        """As `amount`; None for AUTO, if that is the default."""
        return None if given == self.default == AUTO else self.amount(given)

    def amount(self, given: str) -> float:
        """The seconds, bytes or count in a text. Raises Invalid."""
        return (parse_time if self.metavar == "TIME" else parse_size)(given, self.flag)

    def warnings(self, given: str) -> list[str]:
        """About a value that is valid, but probably not what was meant."""
        typed, is_small_number = f"{self.flag} {given}", re.fullmatch(r"[1-9][0-9]{0,3}", given)
        if is_small_number and self.metavar == "TIME" and self.default.endswith("d"):
            return [f"{typed}: a number alone means seconds; for days give {given}d"]
        if is_small_number and self.flag == "--capacity":
            return [f"{typed}: a number alone means bytes; give a unit, as in {given}GB"]
        return []

    def refuse_misreading(self, given: str) -> None:
        """Raise Invalid for a word that would become a file's name, or a variable that would become a name. Machines
        whose zones all read `$HOSTNAME` count as one, which could get all copies of an object."""
        typed = f"{self.flag} {given}"
        if self.metavar == "FILE" and given.lower() in _NO_FILES:
            raise Invalid(f"{typed}: this names a file; to go without one, leave the option out")
        if self.metavar in ("NAME", "ZONE") and re.search(r"[$%][{(A-Za-z]", given):
            raise Invalid(f"{typed}: variables are not expanded; write the name out")


def declare[T](default: T, option: Option, *, in_repr: bool = True) -> T:
    return field(default=default, repr=in_repr, metadata={Option: option})


def text(flag: str, metavar: str, help: str, default: str = "", *, remembered: bool = True) -> str:
    return declare(default, Option(flag, metavar, help, default=default, remembered=remembered))


def choice(flag: str, help: str, default: str, choices: tuple[str, ...], *, remembered: bool = True) -> str:
    return declare(default, Option(flag, "", help, default=default, choices=choices, remembered=remembered))


def switch(flag: str, help: str, *, remembered: bool = True) -> bool:
    """A remembered switch needs a flag that undoes it, as in `--insecure/--secure`."""
    return declare(False, Option(flag, "", help, bool, remembered=remembered))


def file(flag: str, help: str, *, remembered: bool = True) -> Path | None:
    return declare(None, Option(flag, "FILE", help, Path, remembered=remembered))


def secret(variable: str, flag: str = "", help: str = "") -> str:
    """Read from the file that the flag names, or from the variable. Never stored or shown."""
    return declare("", Option(flag, "FILE", help, remembered=False, secret=variable), in_repr=False)


def port(flag: str, help: str, default: int) -> int:
    return declare(default, Option(flag, "PORT", help, int))


def count(flag: str, help: str, default: int, *bounds: int, remembered: bool = True) -> int:
    spelled = tuple(map(str, bounds))
    return declare(default, Option(flag, "N", help, int, str(default), spelled, remembered=remembered))


def time(flag: str, help: str, default: str, least: str, most: str, *, remembered: bool = True) -> float:
    return declare(
        parse_time(default), Option(flag, "TIME", help, float, default, (least, most), remembered=remembered)
    )


def time_or_auto(flag: str, help: str, least: str, most: str) -> float | None:
    return declare(None, Option(flag, "TIME", help, float, AUTO, (least, most)))


def size(flag: str, help: str, default: str, *bounds: str, remembered: bool = True) -> int:
    return declare(
        parse_size(default), Option(flag, "SIZE", help, int, default, bounds, remembered=remembered)
    )


def optional_size(flag: str, help: str, *bounds: str) -> int | None:
    return declare(None, Option(flag, "SIZE", help, int, bounds=bounds))


_UNITS = {"": 1, "K": 10**3, "M": 10**6, "G": 10**9, "T": 10**12, "P": 10**15} | {
    "KI": 2**10,
    "MI": 2**20,
    "GI": 2**30,
    "TI": 2**40,
    "PI": 2**50,
}


NO_COMMA = "a comma can mean thousands or decimals; write the size without one, as in 2000GB or 2.5GB"


def parse_size(text: str | int, what: str = "the size") -> int:
    """The bytes in `500GB`, `4 mib`, `1.5T`, `4096` or `4096 bytes`. KB is 1,000 and KiB 1,024; a fraction of a byte is
    dropped. Raises Invalid for other text. `what` names the value in its message."""
    if "," in str(text):
        raise Invalid(f"{what} {text!r}: {NO_COMMA}")
    cleaned = re.sub("(B|BYTES?)$", "", str(text).strip().upper()).strip()
    number = cleaned.rstrip("KMGTPI")
    unit = cleaned[len(number) :]
    whole, _, part = number.strip().partition(".")
    digits = whole + part
    if unit not in _UNITS or not digits.isdigit() or not digits.isascii() or len(part) > 6 or len(whole) > 30:
        raise Invalid(f"{what} {text!r}: give bytes, or a number with a unit, as in 500GB or 4MiB")
    return int(int(digits) * _UNITS[unit] // 10 ** len(part))


_TIME_UNITS = {
    unit: seconds
    for seconds, units in (
        (0.001, "ms"),
        (1.0, "s sec secs second seconds"),
        (60.0, "m min mins minute minutes"),
        (3600.0, "h hr hrs hour hours"),
        (86_400.0, "d day days"),
    )
    for unit in units.split()
}
_NUMBER = r"([0-9]{1,12}(?:\.[0-9]{1,6})?)"
_TIME = re.compile(rf"{_NUMBER} ?([a-z]+) ?")


def parse_time(text: str | float, what: str = "the time") -> float:
    """The seconds in `90`, `1.5s`, `500ms`, `2 min`, `1h30m` or `7 days`. Raises Invalid for other text. `what` names
    the value in its message."""
    refuse_months(str(text), what)
    cleaned = str(text).strip().lower()
    if re.fullmatch(_NUMBER, cleaned):
        return float(cleaned)
    parts = _TIME.findall(cleaned)
    if not re.fullmatch(f"(?:{_TIME.pattern})+", cleaned) or any(
        unit not in _TIME_UNITS for _, unit in parts
    ):
        raise Invalid(f"{what} {text!r}: give seconds, or a number with a unit, as in 90s, 500ms, 2h or 7d")
    return sum(float(number) * _TIME_UNITS[unit] for number, unit in parts)


def refuse_months(text: str, what: str = "the time", *, letters: str = "M") -> None:
    """Raise Invalid for a time such as `6M`, which other programs read as months. Beside hours or seconds, M is clear."""
    if re.search(rf"[0-9]\s*[{letters}](?![A-Za-z])", text) and not re.search(r"(?i)[0-9] ?[hs]", text):
        raise Invalid(f"{what} {text!r} could mean months or minutes; write it like 180d or 6min")
