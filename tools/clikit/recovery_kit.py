"""Reads and writes recovery kits and invitations, which are TOML files (docs/internals/formats.md).

Users keep kits in mails and notes, which wrap and quote lines, so parsing tries to undo that. Kits contain secrets, so
no error message quotes from them.
"""

import hashlib
import json
import os
import re
import sys
import tomllib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from atoll.base.documents import character_note
from atoll.base.textfile import MAX_BYTES, read_bytes, text_of
from atoll.errors import Invalid
from tools.clikit import unwrap

KIT: Final = "recovery kit"
INVITATION: Final = "invitation"
FORMAT: Final = 1
CLUSTER, MASTER, ROOT = "cluster-key", "master-key", "root-key"
KEYS = CLUSTER, MASTER, ROOT
"""The names of a cluster's keys: for traffic between its machines, for encrypting data, and for administration."""
CERTIFICATE: Final = "tls-cert", "tls-key"
"""The names of two secrets that are never written to a recovery kit: the user's TLS certificate and its key."""
RENEW_ADVICE: Final = "if you keep a recovery kit, renew it now on a server: sudo atoll setup --from OLD-KIT"
_INSTRUCTIONS: Final = {
    KIT: """\
# Whoever has this file can read all your data. Keep it away from the server, as in a password manager.
# Install Atoll, and mount the disks, and the backup's disk if there is one. Then:
#   after a reinstalled system:   sudo atoll setup DISK... --from THIS-FILE
#   after the loss of all disks:  sudo atoll setup DISK... --from THIS-FILE --no-drill
#   to read the backup anywhere:  atoll backup ls --from THIS-FILE
""",
    INVITATION: "# Secret. On the new machine: sudo atoll setup DISK... --from THIS-FILE\n",
}
_DRILL_NOTICE: Final = (
    "# This is the kit of a drill. It has your real keys, too,"
    " but cannot replace the real kit, so keep that.\n"
)
_UNDO_TYPOGRAPHY: Final = str.maketrans("\u201c\u201d\u201e\u00a0", '""" ')
"""Editors turn quotes into curly ones, and spaces into non-breaking ones."""


class _DamagedLine(Invalid):
    """A kit has a syntax error, and the message gives its line number."""


class KitTarget(msgspec.Struct, rename="kebab", omit_defaults=True, forbid_unknown_fields=True):
    """One backup as a kit records it. The fields are arguments of `Client.set_backup`."""

    to: str
    """MACHINE:/FOLDER, or the URL of an S3 bucket."""
    encrypt_to: str | None = None
    """The public key with which the backup is encrypted."""
    credentials: dict[str, str] | None = None
    buckets: list[str] = []
    bytes_per_s: int = 0
    local: bool = False
    """Whether the URL may be a loopback or link-local address."""

    @property
    def machine(self) -> str:
        """The machine that has the folder, or "" for an S3 bucket."""
        return match[1] if (match := re.match(r"([^/]+):/(?!/)", self.to)) else ""

    @property
    def place(self) -> str:
        """The folder or URL, without the machine."""
        return self.to.removeprefix(f"{self.machine}:")

    @property
    def is_folder(self) -> bool:
        return self.place.startswith("/")


class Kit(msgspec.Struct, rename="kebab", omit_defaults=True, forbid_unknown_fields=True):
    """A recovery kit or an invitation. The field names are those of the file."""

    atoll: Literal["recovery kit", "invitation"]
    written: str = ""
    cluster: str = ""
    """The cluster's id. The first kit is written before the cluster exists, and gets the id afterwards."""
    machines: dict[str, str] = {}
    """HOST:PEERPORT by machine name."""
    options: dict[str, str | bool | list[str]] = {}
    secrets: dict[str, str] = {}
    """The cluster key and the master key can have several versions, one per line, the newest first. The root key is
    ACCESS:SECRET."""
    backups: dict[str, KitTarget] = {}
    backup_keys: list[str] = []
    """The private keys that decrypt the backups."""
    earlier_keys: list[str] = []
    """Keys that have been replaced, as NAME=KEY."""
    drill: bool = False
    """Whether this is a drill's kit. The file has it as a comment (`_DRILL_NOTICE`), not as a field."""

    @property
    def is_invitation(self) -> bool:
        return self.atoll == INVITATION

    def keys(self, name: str) -> list[str]:
        return self.secrets.get(name, "").splitlines()

    def drop_certificate(self) -> None:
        self.secrets = {name: text for name, text in self.secrets.items() if name not in CERTIFICATE}

    @property
    def checksum(self) -> str:
        """A hash of the keys, which reveals a typo in one. It is the last line, so it also reveals a truncated kit."""
        return _digest([*map(self.keys, KEYS), self.backup_keys])

    @property
    def edition(self) -> str:
        """A hash of the newest keys, and of the backups' places and public keys. A server can compute the same hash for
        its present state; if the two differ, the kit is outdated."""
        backups = sorted((target.place, target.encrypt_to or "") for target in self.backups.values())
        return _digest([*(self.keys(name)[:1] for name in KEYS), backups])

    def private_key_for(self, target: KitTarget) -> str | None:
        from peer.services.backup.target.ciphers import for_identities, for_recipient

        fingerprint = target.encrypt_to and for_recipient(target.encrypt_to).fingerprint
        return next(
            (key for key in self.backup_keys if fingerprint in for_identities(key).openable_keys), None
        )

    def text(self) -> str:
        fields = msgspec.to_builtins(self) | {"format": FORMAT, "check": self.checksum}
        lines = [_DRILL_NOTICE if fields.pop("drill", False) else "", _INSTRUCTIONS[self.atoll]]
        for name, value in fields.items():
            if isinstance(value, dict):
                lines += [f"{name}.{toml_assignment(*entry)}\n" for entry in value.items()]
            else:
                lines.append(f"{toml_assignment(name, value)}\n")
        return "".join(lines)


def toml_assignment(name: str, value: Any) -> str:
    """Format `name = value` as one line of TOML, in ASCII only."""
    name = name if re.fullmatch(r"[A-Za-z0-9_-]+", name) else json.dumps(name, ensure_ascii=False)
    if isinstance(value, dict):
        return f"{name} = {{{', '.join(toml_assignment(*entry) for entry in value.items())}}}"
    line = f"{name} = {json.dumps(value, ensure_ascii=False)}"
    return re.sub(r"[^ -~]", lambda letter: f"\\U{ord(letter[0]):08x}", line)


def is_kit(text: str) -> bool:
    """Whether the text looks like a recovery kit or an invitation, even a damaged one."""
    return bool(re.search(r'atoll="|secrets\.cluster-key=', _squeezed(text)))


def _squeezed(text: str) -> str:
    """Remove white space and the `>` of quoted mail, so that a phrase can be found however the lines were wrapped."""
    return re.sub(r"[\s>]", "", text.translate(_UNDO_TYPOGRAPHY))


def parse(text: str, name: str) -> Kit:
    """Return the kit in `text`, or raise Invalid. `name` is what error messages call the text."""
    return _possible_kits(text, name)[0]


def _possible_kits(text: str, name: str) -> list[Kit]:
    """Parse the text, and return the kits that it may stand for, the most likely first.

    There can be several if long lines were wrapped, because a line break may have replaced a space or split a word.
    """
    if not text.strip():
        raise Invalid(f"{name} is empty; if it comes from `atoll setup --invite`, see that command's error")
    if not is_kit(text):
        raise Invalid(f"{name} is neither a recovery kit nor an invitation; `atoll setup` writes these")
    text = text.translate(_UNDO_TYPOGRAPHY)
    try:
        kits = [_decode(text, name)]
    except Invalid as original_error:
        kits, errors = [], []
        for repaired in unwrap.readings(text):
            try:
                kits.append(_decode(repaired, name))
            except Invalid as error:
                errors.append(error)
        if not kits:
            # A line number in a repaired text would mislead the user, who has only the original.
            helpful = (error for error in errors if not isinstance(error, _DamagedLine))
            raise next(helpful, original_error) from None
    for kit in kits:
        kit.drill = _squeezed("kit of a drill") in _squeezed(text)  # a phrase of _DRILL_NOTICE
    # The checksum covers only the keys. So among valid results, prefer those whose backup folders exist.
    return sorted(kits, key=lambda kit: -sum(os.path.isdir(target.place) for target in kit.backups.values()))


def _decode(text: str, name: str) -> Kit:
    damaged = f"{name} is incomplete or changed"
    try:
        fields = tomllib.loads(text)
        # Not strict, because a number that was typed again may have got quotes.
        if msgspec.convert(fields.pop("format", FORMAT), int, strict=False) > FORMAT:
            raise Invalid(f"{name} is from a newer version of Atoll; install that one")
        checksum, kit = fields.pop("check", None), msgspec.convert(fields, Kit)
    except (tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
        line = f" in {match[0]}" if (match := re.search(r"line \d+", str(error))) else ""
        if isinstance(error, tomllib.TOMLDecodeError):
            line += character_note(error)
        error_type = _DamagedLine if line else Invalid
        raise error_type(
            f'{damaged}{line}; give one whole kit, from `atoll = "..."` to `check = "..."`'
        ) from None
    if checksum != kit.checksum:
        reason = "a key has a wrong letter" if checksum else "its last line, `check = ...`, is missing"
        raise Invalid(f"{damaged}: {reason}; copy all of it again")
    return kit


def read_input(name: str, decode: Callable[[bytes, str], str] = text_of) -> str:
    """Read a kit, a key or another secret from the file `name`, or from standard input if `name` is `-`."""
    if "\n" in name or "AGE-SECRET-KEY-" in name.upper():
        raise Invalid("give the name of a file with the private key or the kit, not the key itself")
    if name != "-":
        try:
            return decode(read_bytes(Path(name).expanduser()), name)
        except OSError as error:
            raise Invalid(f"{name} cannot be read: {error.strerror}") from None
    if sys.stdin.isatty():
        print("Paste it, then press Enter and Ctrl-D.", file=sys.stderr)
    text = decode(sys.stdin.buffer.read(MAX_BYTES), "standard input")
    if sys.stderr.isatty():  # standard input is used up, so later prompts must read from the terminal
        with suppress(OSError):
            sys.stdin = open("/dev/tty")  # noqa: SIM115
    return text


def read(name: str) -> Kit:
    """Read and parse the kit in a file, or on standard input if `name` is `-`."""
    display_name = "standard input" if name == "-" else name
    kit, *alternatives = _possible_kits(read_input(name), display_name)
    if alternatives:
        print(
            f"warning: {display_name} has a line break within a folder, option or password, which may or may not have been a"
            " space. If one of these does not work, join that line by hand",
            file=sys.stderr,
        )
    return kit


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()[:12]
