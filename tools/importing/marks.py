"""The mark, which records the settings that the import may change (IMPORT-3). Format: docs/internals/formats.md."""

import json
from dataclasses import dataclass, field
from hashlib import sha256

from atoll.errors import KeyNeeded
from tools.importing.descriptions import ETAG
from tools.importing.histories import Version, histories
from tools.importing.places import Place

TAG = "atoll-import"
FORMAT = "1"
UNSET = "0"


@dataclass
class Mark:
    source: str
    digests: dict[str, list[str]] = field(default_factory=dict)
    """Setting name -> digest of the value that the import wrote. During a write, both the old and the new digest."""

    @staticmethod
    def new(url: str, bucket: str) -> Mark:
        return Mark(sha256(f"{url}/{bucket}".encode()).hexdigest()[:16])

    def read(self, text: str) -> bool:
        """Load the digests from a tag's value. Return False, and change nothing, if it is not this source's mark."""
        words = text.split(" ")
        if words[:2] != [FORMAT, self.source]:
            return False
        self.digests = {word.partition("=")[0]: word.partition("=")[2].split("+") for word in words[2:]}
        return True

    @property
    def text(self) -> str:
        words = (
            f"{name}={'+'.join(values)}" for name, values in sorted(self.digests.items()) if values != [UNSET]
        )
        return " ".join((FORMAT, self.source, *words))

    def matches(self, name: str, form: object) -> bool:
        """Whether the setting, given in its normal form, still has the value that the import wrote."""
        return _digest(form) in self.digests.get(name, [UNSET])

    def record(self, name: str, *forms: object) -> None:
        self.digests[name] = [_digest(form) for form in forms]


def _digest(form: object) -> str:
    return sha256(json.dumps(form, sort_keys=True).encode()).hexdigest()[:8] if form else UNSET


def holds_only_copies(source: Place, target: Place, bucket: str, into: str, *, versions: bool) -> bool:
    """Whether `into` is empty or holds only copies from `bucket`, as after an import that could not write its mark."""
    at_source = histories(source, bucket, "", versions=versions)
    for key, copies in histories(target, into, "", versions=True):
        name, originals = next((item for item in at_source if item[0] >= key), ("", []))
        if name != key:
            return False
        etags = {"", *(item.etag for item in originals)}  # "": a delete marker
        if not all(item.etag in etags or _is_imported(target, into, item) for item in copies):
            return False
    return True


def holds_copies(source: Place, target: Place, bucket: str, into: str, *, versions: bool) -> bool:
    """Whether an import has stored a version in `into` under one of the keys of `bucket`."""
    at_source = (key for key, _ in histories(source, bucket, "", versions=versions))
    name: str | None = ""
    for key, copies in histories(target, into, "", versions=True):
        while name is not None and name < key:
            name = next(at_source, None)
        if name == key and any(_is_imported(target, into, copy) for copy in copies if not copy.marker):
            return True
    return False


def _is_imported(target: Place, into: str, copy: Version) -> bool:
    try:
        return ETAG in target.ask("head_object", Bucket=into, Key=copy.key, VersionId=copy.id)["Metadata"]
    except KeyNeeded:
        return False
