"""Reads the service's environment file by the rules of `EnvironmentFile=` in systemd.exec(5).

systemd drops a line that it does not understand, and starts the service without it. If that line has the master key,
nothing is encrypted. So every line that systemd would drop, or read differently than a shell, is refused. No message
quotes a line, because it may hold a secret.
"""

import re
from pathlib import Path

import click

_ENTRY = re.compile(
    r"""[ \t]*(?:
        (?P<comment>[#;](?:\\.|[^\r\n])*)
        | (?P<name>[^=\r\n]*?)[ \t]*=[ \t]*(?P<quoted>"(?:\\.|[^"\\])*"|'[^']*')?(?P<plain>(?:\\.|[^\r\n])*)
        | (?P<other>[^\r\n]*)
    )""",
    re.DOTALL | re.VERBOSE,
)
"""One line, with the lines that a backslash or quotes join to it. Before version 254, systemd also joins comments."""
_NONCHARACTERS = "".join(chr(plane << 16 | last) for plane in range(17) for last in (0xFFFE, 0xFFFF))
_INVALID = re.compile(f"[\0\ufeff\ud800-\udfff\ufdd0-\ufdef{_NONCHARACTERS}]")
_ASSIGNMENT = r"ATOLL_\w+[ \t]*="


def read_variables(path: Path) -> dict[str, str]:
    """The variables that the service gets; none if there is no such file. Raises UsageError."""
    try:
        return variables_in(path.read_bytes(), str(path))
    except FileNotFoundError:
        return {}


def variables_in(content: bytes, name: str) -> dict[str, str]:
    """Raises UsageError with the number of each line that the service would not get as it was meant."""
    text = content.decode(errors="surrogateescape")

    def where(position: int) -> str:
        return f"{name}, line {len(re.findall(r'\r\n?|\n', text[:position])) + 1}"

    if invalid := _INVALID.search(text):
        what = "a byte-order mark" if invalid[0] == "\ufeff" else "this encoding"
        raise click.UsageError(
            f"{where(invalid.start())}: systemd cannot read {what}; save the file as UTF-8 without a byte-order mark"
        )
    entries = [entry for entry in _ENTRY.finditer(text) if entry[0].strip()]
    mistakes = [f"{where(entry.start())}: {mistake}" for entry in entries if (mistake := _mistake(entry))]
    if mistakes:
        raise click.UsageError("\n".join(mistakes))
    return {entry["name"]: _value(entry) for entry in entries if entry["name"]}


def _mistake(entry: re.Match[str]) -> str:
    name, quoted, plain = entry["name"], entry["quoted"] or "", entry["plain"] or ""
    if name is not None and name.split()[:1] == ["export"]:
        return "systemd ignores a line that begins with `export`; remove that word"
    if name is None:
        is_dropped = bool(
            re.match(r"(?i)\W*(set\w* +)?ATOLL_\w+(\s*$|\s*:|\s+\S+\s*$)", entry["other"] or "")
        )
    else:
        is_dropped = name == "Environment" or not re.fullmatch("[A-Za-z_][A-Za-z0-9_]*", name)
    if is_dropped:
        return "systemd ignores this line; write it as NAME=VALUE, or begin it with #"
    if not quoted and plain.startswith(("'", '"')):
        return "the quote is not closed; close it"
    if re.search(rf"[\r\n][ \t]*{_ASSIGNMENT}", entry[0]):
        return "a backslash or a quote makes the next variable a part of this line; end the line before it"
    return _misreading(quoted, plain) if name and name.startswith("ATOLL_") else ""


def _misreading(quoted: str, plain: str) -> str:
    """Why systemd would give the variable another value than a shell does, or ""."""
    keep = "If it is part of the value, put the whole value in single quotes"
    if re.search(r"[ \t]#", plain):
        return f"systemd reads a comment as part of the value; move it to a line of its own. {keep}"
    if re.search(rf"[ \t]{_ASSIGNMENT}", plain):
        return f"systemd reads a second variable as part of the value; move it to a line of its own. {keep}"
    if quoted and plain.strip():
        return "there is text after the closing quote; put the whole value in one pair of quotes"
    if re.match(r'"?\$[({]', quoted or plain):
        return f"systemd does not expand $ as a shell does; write the value itself. {keep}"
    return ""


def _value(entry: re.Match[str]) -> str:
    quoted = entry["quoted"] or ""
    if quoted.startswith("'"):
        return quoted[1:-1]
    if quoted:
        return re.sub(r'\\(?:\n|(["\\`$]))', r"\1", quoted[1:-1])
    return re.sub(r"(?s)\\(?:[\r\n]|\Z|(.))|[ \t]+\Z", r"\1", entry["plain"])
