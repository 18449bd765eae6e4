"""The recovery kit and the invitation, as text (docs/internals/formats.md). No error quotes from either."""

from __future__ import annotations

import hashlib
import json
import os
import re
import sys
import tomllib
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from peer.base.textfile import MAX_BYTES, read_text, text_of
from peer.errors import Invalid
from tools.cli.setup import unwrap

KIT: Final = "recovery kit"
INVITATION: Final = "invitation"
FORMAT: Final = 1
CLUSTER, MASTER, ROOT = KEYS = "cluster-key", "master-key", "root-key"
CERTIFICATE: Final = "tls-cert", "tls-key"
RENEW_ADVICE: Final = "if you keep a recovery kit, renew it now on a server: sudo atoll setup --from OLD-KIT"
_HOW: Final = {
    KIT: """\
# Whoever has this file can read all your data. Keep it away from the server, as in a password manager.
# Install Atoll, and mount the disks, and the backup's disk if there is one. Then:
#   after a reinstalled system:   sudo atoll setup DISK... --from THIS-FILE
#   after the loss of all disks:  sudo atoll setup DISK... --from THIS-FILE --no-drill
#   to read the backup anywhere:  atoll backup ls --from THIS-FILE
""",
    INVITATION: "# Secret. On the new machine: sudo atoll setup DISK... --from THIS-FILE\n",
}
_DRILL: Final = "# This is the kit of a drill. It has your real keys, too, but cannot replace the real kit, so keep that.\n"
_TYPOGRAPHY: Final = str.maketrans("\u201c\u201d\u201e\u00a0", '""" ')


class KitTarget(msgspec.Struct, rename="kebab", omit_defaults=True, forbid_unknown_fields=True):
    """A backup, with the arguments of `Client.set_backup`."""

    to: str
    encrypt_to: str | None = None
    credentials: dict[str, str] | None = None
    buckets: list[str] = []
    bytes_per_s: int = 0
    local: bool = False

    @property
    def machine(self) -> str:
        """The machine that has the folder; "" for a store."""
        return match[1] if (match := re.match(r"([^/]+):/(?!/)", self.to)) else ""

    @property
    def place(self) -> str:
        return self.to.removeprefix(f"{self.machine}:")


class Kit(msgspec.Struct, rename="kebab", omit_defaults=True, forbid_unknown_fields=True):
    atoll: Literal["recovery kit", "invitation"]
    written: str = ""
    cluster: str = ""
    """Its id, which is added once it is founded."""
    machines: dict[str, str] = {}
    """HOST:PEERPORT by name."""
    options: dict[str, str | bool | list[str]] = {}
    secrets: dict[str, str] = {}
    """Cluster and master keys are one on a line, the newest first. The root key is ACCESS:SECRET."""
    backups: dict[str, KitTarget] = {}
    backup_keys: list[str] = []
    earlier_keys: list[str] = []
    """NAME=KEY"""
    drill: bool = False
    """Written as a comment, because 0.24.0 refuses unknown fields."""

    def keys(self, name: str) -> list[str]:
        return self.secrets.get(name, "").splitlines()

    @property
    def checksum(self) -> str:
        """Shows a mistyped key. As the last line, it also shows that the text is complete."""
        return _digest([*map(self.keys, KEYS), self.backup_keys])

    @property
    def edition(self) -> str:
        """Changes with what outdates a kit. A server can compute it."""
        backups = sorted((target.place, target.encrypt_to or "") for target in self.backups.values())
        return _digest([*(self.keys(name)[:1] for name in KEYS), backups])

    def private_key_for(self, target: KitTarget) -> str | None:
        """The private key of an encrypted backup, if this kit has it."""
        from peer.backup.target.ciphers import for_identities, for_recipient

        wanted = target.encrypt_to and for_recipient(target.encrypt_to).fingerprint
        return next((key for key in self.backup_keys if wanted in for_identities(key).openable_keys), None)

    def text(self) -> str:
        fields = msgspec.to_builtins(self) | {"format": FORMAT, "check": self.checksum}
        lines = [_DRILL if fields.pop("drill", False) else "", _HOW[self.atoll]]
        for name, value in fields.items():
            if isinstance(value, dict):
                lines += [f"{name}.{toml_assignment(*entry)}\n" for entry in value.items()]
            else:
                lines.append(f"{toml_assignment(name, value)}\n")
        return "".join(lines)


def toml_assignment(name: str, value: Any) -> str:
    """A line of TOML, all in ASCII."""
    name = name if re.fullmatch(r"[A-Za-z0-9_-]+", name) else json.dumps(name, ensure_ascii=False)
    if isinstance(value, dict):
        return f"{name} = {{{', '.join(toml_assignment(*entry) for entry in value.items())}}}"
    line = f"{name} = {json.dumps(value, ensure_ascii=False)}"
    return re.sub(r"[^ -~]", lambda letter: f"\\U{ord(letter[0]):08x}", line)


def is_kit(text: str) -> bool:
    """Also true for an invitation, and for a damaged kit."""
    return bool(re.search(r'atoll="|secrets\.cluster-key=', _squeezed(text)))


def _squeezed(text: str) -> str:
    return re.sub(r"[\s>]", "", text.translate(_TYPOGRAPHY))


def parse(text: str, name: str) -> Kit:
    """Raises Invalid."""
    return _readings(text, name)[0]


def _readings(text: str, name: str) -> list[Kit]:
    """The kits that the text may have been. The checksum covers only keys, so those whose folders exist come first."""
    if not text.strip():
        raise Invalid(f"{name} is empty; if it comes from `atoll setup --invite`, see that command's error")
    if not is_kit(text):
        raise Invalid(f"{name} is neither a recovery kit nor an invitation; `atoll setup` writes these")
    text = text.translate(_TYPOGRAPHY)
    try:
        found = [_decoded(text, name)]
    except Invalid as unrepaired:
        found, errors = [], []
        for repaired in unwrap.readings(text):
            try:
                found.append(_decoded(repaired, name))
            except Invalid as error:
                errors.append(error)
        if not found:  # a line's number means something only in the text as it was given
            raise next((error for error in errors if " in line " not in str(error)), unrepaired) from None
    for kit in found:
        kit.drill = "kitofadrill" in _squeezed(text)
    return sorted(found, key=lambda kit: -sum(os.path.isdir(one.place) for one in kit.backups.values()))


def _decoded(text: str, name: str) -> Kit:
    damaged = f"{name} is incomplete or changed"
    try:
        fields = tomllib.loads(text)
        if fields.pop("format", FORMAT) != FORMAT:
            raise Invalid(f"{name} is from a newer version of Atoll; install that one")
        check, kit = fields.pop("check", None), msgspec.convert(fields, Kit)
    except (tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
        line = f" in {match[0]}" if (match := re.search(r"line \d+", str(error))) else ""
        raise Invalid(
            f'{damaged}{line}; give one whole kit, from `atoll = "..."` to `check = "..."`'
        ) from None
    if check != kit.checksum:
        why = "a key has a wrong letter" if check else "its last line, `check = ...`, is missing"
        raise Invalid(f"{damaged}: {why}; copy all of it again")
    return kit


def read_input(name: str) -> str:
    """The text of a file, or of standard input for `-`. Questions then go to the terminal, if there is one."""
    if "\n" in name or "AGE-SECRET-KEY-" in name.upper():
        raise Invalid("give the name of a file with the private key or the kit, not the key itself")
    if name != "-":
        try:
            return read_text(Path(name).expanduser())
        except OSError as error:
            raise Invalid(f"{name} cannot be read: {error.strerror}") from None
    if sys.stdin.isatty():
        print("Paste it, then press Enter and Ctrl-D.", file=sys.stderr)
    text = text_of(sys.stdin.buffer.read(MAX_BYTES), "standard input")
    if sys.stderr.isatty():
        with suppress(OSError):
            sys.stdin = open("/dev/tty")  # noqa: SIM115
    return text


def read(name: str) -> Kit:
    shown = "standard input" if name == "-" else name
    kit, *others = _readings(read_input(name), shown)
    if others:
        print(
            f"warning: {shown} has a line break within a folder, option or password, which may or may not have been a"
            " space. If one of these does not work, join that line by hand",
            file=sys.stderr,
        )
    return kit


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()[:12]
