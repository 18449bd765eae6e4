"""Whether the import may set a bucket's settings (IMPORT-3). docs/internals/formats.md describes the tag that records it."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from hashlib import sha256

from peer.errors import KeyNeeded
from tools.importing.descriptions import ETAG
from tools.importing.histories import histories
from tools.importing.places import Place

TAG = "atoll-import"
FORMAT = "1"
UNSET = "0"


@dataclass
class Mark:
    """The source of a bucket, and how the import has left its settings."""

    source: str
    left: dict[str, list[str]] = field(default_factory=dict)
    """Name of a setting -> its digest; while it changes, the old and the new one."""

    @staticmethod
    def new(url: str, bucket: str) -> Mark:
        return Mark(sha256(f"{url}/{bucket}".encode()).hexdigest()[:16])

    def read(self, text: str) -> bool:
        """Take the digests from a tag's value. Returns False, and changes nothing, if it is no mark of this source."""
        words = text.split(" ")
        if words[:2] != [FORMAT, self.source]:
            return False
        self.left = {word.partition("=")[0]: word.partition("=")[2].split("+") for word in words[2:]}
        return True

    @property
    def text(self) -> str:
        """The value of the tag."""
        words = (f"{name}={'+'.join(left)}" for name, left in sorted(self.left.items()) if left != [UNSET])
        return " ".join((FORMAT, self.source, *words))

    def covers(self, name: str, form: object) -> bool:
        """Whether a setting with this normal form is as the import left it."""
        return _digest(form) in self.left.get(name, [UNSET])

    def note(self, name: str, *forms: object) -> None:
        """Record that the import leaves a setting in one of these normal forms."""
        self.left[name] = [_digest(form) for form in forms]


def _digest(form: object) -> str:
    return sha256(json.dumps(form, sort_keys=True).encode()).hexdigest()[:8] if form else UNSET


def holds_only_copies(source: Place, target: Place, bucket: str, into: str, *, versions: bool) -> bool:
    """Whether `into` is empty, or all in it was copied from `bucket`, as after an import that left no mark. `versions`:
    whether the source can list them. Stops at the first other object. Raises AtollError."""
    at_source = histories(source, bucket, "", versions=versions)
    for key, copies in histories(target, into, "", versions=True):
        name, originals = next((one for one in at_source if one[0] >= key), ("", []))
        if name != key:
            return False
        etags = {"", *(one.etag for one in originals)}  # "": a delete marker
        for copy in (one for one in copies if one.etag not in etags):
            try:
                if ETAG not in target.ask("head_object", Bucket=into, Key=key, VersionId=copy.id)["Metadata"]:
                    return False
            except KeyNeeded:
                return False
    return True
