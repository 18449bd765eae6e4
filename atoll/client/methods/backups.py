"""The cluster's backups: their record, and the operations of both clients. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
from urllib.parse import quote

from atoll.client.methods.operations import Operation
from atoll.client.model import parse_time
from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call, Trace, given, read, remove, send
from atoll.errors import invalid_argument

PATH = "/v1/backups"


@dataclass(frozen=True, slots=True)
class BackupInfo:
    """A backup and its state. `raw` has all fields of the API's answer."""

    name: str
    to: str
    state: str
    """One of complete, partial (up to date, but something is left out), copying, late, failing, held and damaged."""
    message: str
    copied_up_to: datetime | None
    """Every change before this time is at the target, except what is left out. None during the first copy."""
    as_of: datetime
    """When the state was read, by the same clock as `copied_up_to`."""
    raw: Mapping[str, Any] = field(repr=False)

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> BackupInfo:
        """Make a BackupInfo from the API's JSON for a backup."""
        up_to = parse_time(entry["copied_up_to"]) if entry.get("copied_up_to") else None
        texts = (str(entry[name]) for name in ("name", "to", "state", "message"))
        name, to, state, message = texts
        return cls(name, to, state, message, up_to, parse_time(entry["as_of"]), entry)


class BackupOperations:
    """What operators can do with backups."""

    @Operation
    def backups(self, *, at_target: bool = False) -> Call[Sequence[BackupInfo]]:
        """List all backups with their states, sorted by name. For operators.

        With `at_target`, `copied_up_to` is read from the target itself, as a restore would read it, and may be None. Such a
        call also asks the cluster to update the value at the target, which happens within seconds.
        """
        path = f"{PATH}?at_target=true" if at_target else PATH
        return read(path, "backups", lambda answer: list(map(BackupInfo.from_json, answer["backups"])))

    @Operation
    def set_backup(
        self, name: str, to: str | None = None, *, credentials: Mapping[str, str] | None = None,
        encrypt_to: str | None = None, plain: bool = False, buckets: Sequence[str] | None = None,
        keep_s: int | None = None, bytes_per_s: int | None = None, local: bool = False, confirm: bool = False,
    ) -> Call[BackupInfo]:  # fmt: skip
        """Add a backup, or change the given settings of an existing one. The target is tested first. For operators.

        `to` is https://HOST/BUCKET[/PREFIX], /FOLDER or MACHINE:/FOLDER. `credentials` has the target's `access_key` and
        `secret_key`, and optionally `region` and `ca`. A new backup needs either `encrypt_to`, a public key of age, or
        `plain`. An empty `buckets` means all buckets. `local` allows a target at an address of the peers' own machines;
        give it again whenever you give `to`. `confirm` resumes a backup that is held after `atoll recover epoch`. If this
        cluster was restored from the target, `confirm` lets it take that target over.

        Raises Invalid, NotFound or Conflict, and UnknownOutcome after a lost answer.
        """
        if isinstance(buckets, str):
            raise invalid_argument("buckets is a list of names, not one name")
        body = given(
            to=to, credentials=None if credentials is None else dict(credentials), encrypt_to=encrypt_to,
            plain=plain or None, buckets=None if buckets is None else list(buckets), keep_s=keep_s,
            bytes_per_s=bytes_per_s, local=local if to else local or None, confirm=confirm or None,
        )  # fmt: skip
        what = f"add or change backup {name}"
        return send("PUT", _path(name), what, body, BackupInfo.from_json, silence_s=wire.UPLOAD_SILENCE_S)

    @Operation
    def check_backup(self, name: str, *, everything: bool = False) -> Call[BackupInfo]:
        """Start a check, which compares the target with the cluster and reads a sample of the data back. With `everything`,
        it reads all data back. The check's progress and findings are in `raw["check"]` of the result of `backups`. For
        operators. Raises NotFound."""
        path, body = f"{_path(name)}/check", {"all": everything}
        return send("POST", path, f"check backup {name}", body, BackupInfo.from_json, wire.Repeat.SAME_RESULT)

    @Operation
    def remove_backup(self, name: str) -> Call[None]:
        """End a backup. Nothing is deleted at its target. For operators. Raises NotFound."""

        def lacks(found: Mapping[str, Any] | None) -> bool:
            return found is not None and all(one["name"] != name for one in found["backups"])

        return remove(_path(name), f"remove backup {name}", Trace(PATH, lacks))


def _path(name: str) -> str:
    if not wire.text("a name", name).strip(" ."):
        raise invalid_argument(f"{name!r} is not a name for a backup")
    return f"{PATH}/{quote(name, safe='')}"
