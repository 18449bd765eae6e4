"""The optional fields of a head: their stored bytes, and what copies, backups and exports do with each."""

import io
from typing import Any
from unittest.mock import MagicMock

import pytest

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from peer.objects import fields
from peer.objects.copies import Changes
from peer.objects.fields import By, Field
from peer.objects.heads import INLINE, Bucket, Found, Head
from peer.services.backup.version_states import parse_state, state_of
from tools.cli.machine.recover import _Written

HEAD = Head(5, "e-1", 7, "a/b", {"m": "1"}, bytes(range(20)), INLINE, b"", 0, {"t": "2"}, b"up", 3, b"salt")
ANYWHERE, SAME_NAME, NOT_AS_IT_IS = (True, True), (True, False), (False, False)
"""Whether a restore brings a field back under the object's own name, and under another one."""
DECIDED: dict[Field[Any], tuple[object, tuple[bool, bool], bool]] = {
    # field: an example, where it is restored from a backup, whether an export has it
    fields.CLASS: ("SNOW", ANYWHERE, False),
    fields.ACL: ("public-read", SAME_NAME, False),
    fields.LOCK: (("governance", 9, True), ANYWHERE, False),
    fields.USER: (b"ann", ANYWHERE, False),
    fields.SUMS: ({"crc32": "AAAAAA=="}, ANYWHERE, False),
    fields.CUSTOMER: (b"envelope", ANYWHERE, True),
    fields.HOLDER: (b"holder", NOT_AS_IT_IS, False),
    fields.CHECKSUM: (("crc32", "COMPOSITE"), ANYWHERE, False),
    fields.UNSIGNED: (True, ANYWHERE, False),
    fields.CUT: ("a1", ANYWHERE, False),
    fields.PARTS: (b"list", NOT_AS_IT_IS, False),
    fields.PART_LISTS: (b"names", NOT_AS_IT_IS, False),
    fields.KEY_NUMBER: (3, ANYWHERE, False),
    fields.BATCH: ("1.a", ANYWHERE, False),
    fields.MOVED: (True, SAME_NAME, False),
    fields.WENT: (("b", b"k", "v", "w", 6), SAME_NAME, False),
    fields.ORIGIN: ((7, 6, b"i", b"a", [["b", b"k", "v", True]]), SAME_NAME, False),
    fields.PAIRED: ((7, "b", b"k"), SAME_NAME, False),
    fields.FOREIGN: ((65536, "a1"), NOT_AS_IT_IS, False),
    fields.RESTORED: (8, NOT_AS_IT_IS, False),
    fields.RETURNED: (9, NOT_AS_IT_IS, False),
    fields.AUTHOR: (b"bob", ANYWHERE, False),
    fields.BY_HOLDER: (True, ANYWHERE, False),
    fields.PLACEHOLDER: (60, ANYWHERE, False),
    fields.ASIDE: ((b"k", "v"), ANYWHERE, False),
    fields.HISTORY: (b"ids", NOT_AS_IT_IS, False),
    fields.SHARE_ID: (b"share id", SAME_NAME, False),
    fields.IMPLIED: (True, ANYWHERE, False),
    fields.CONTINUES: (b"place", SAME_NAME, False),
    fields.PASSED: (True, ANYWHERE, False),
    fields.REPLACED: ((7, [6, 5], 0, 5, 0), ANYWHERE, False),
    fields.SINCE: ((7, 5), ANYWHERE, False),
}
RELEASED_FIELDS = list(DECIDED)[:20]
RELEASED_HEAD = bytes.fromhex(
    "9f0205a3652d3107a3612f6281a16da131c414000102030405060708090a0b0c0d0e0f1011121300c4000081a174a132c4027570"
    "03c40473616c74de0015a56c617465729101a5636c617373a4534e4f57a361636cab7075626c69632d72656164a46c6f636b93aa"
    "676f7665726e616e636509c3a475736572c403616e6ea473756d7381a56372633332a84141414141413d3da8637573746f6d6572"
    "c408656e76656c6f7065a7617474656d7074c406686f6c646572a8636865636b73756d92a56372633332a9434f4d504f53495445"
    "a8756e7369676e6564c3ab782d61746f6c6c2d637574a26131a57061727473c4046c697374aa706172745f6c69737473c4056e61"
    "6d6573a36b657903a56261746368a3312e61a56d6f766564c3a477656e7495a162c4016ba176a17706a66f726967696e950706c4"
    "0169c401619194a162c4016ba176c3a67061697265649307a162c4016ba7666f726569676e92ce00010000a26131a8726573746f"
    "72656408"
)
"""HEAD with an unknown field and RELEASED_FIELDS, as 0.17.0 encodes it."""


def test_a_head_with_all_fields_has_the_released_bytes() -> None:
    more: Any = {"later": [1]}
    for field in RELEASED_FIELDS:
        more = field.into(more, DECIDED[field][0])
    assert HEAD._replace(more=more).encode() == RELEASED_HEAD
    assert Head.decode(RELEASED_HEAD) == HEAD._replace(more=more)


def test_the_author_has_its_stored_bytes() -> None:
    head = HEAD._replace(more=fields.AUTHOR.into(None, fields.GUEST))
    assert head.encode().endswith(b"\x81\xa6author\xc4\x05guest")


def test_a_copy_that_is_set_aside_has_its_stored_bytes() -> None:
    head = HEAD._replace(more=fields.ASIDE.into(None, (b"k", "v")))
    assert head.encode().endswith(b"\x81\xa5aside\x92\xc4\x01k\xa1v")


def test_each_kind_of_copy_carries_its_fields() -> None:
    def carried(by: By) -> set[object]:
        return set(Changes(by=by).applied_to(Head.decode(RELEASED_HEAD)).more or ())

    copied = {"later", "class", "sums", "customer", "foreign", "restored"}
    copied |= {"checksum", "unsigned", "x-atoll-cut", "parts", "part_lists"}
    assert carried(By.COPY) == carried(By.REWIND) == copied
    assert carried(By.RENAME) == copied | {"user"}
    assert carried(By.RESTORE) == carried(By.COMPLETION) == copied | {"user", "acl", "lock"}
    assert carried(By.REENCRYPTION) == {"class"}


def restored(head: Head, *, elsewhere: bool) -> Head:
    state = state_of(Bucket(b"id", "box", 1, 1, 1), head, [], DEFAULT_CHUNK_BYTES)
    return parse_state("0" * 32, False, head.size, state, DEFAULT_CHUNK_BYTES, elsewhere=elsewhere).head


def exported(head: Head) -> str:
    listing = io.StringIO()
    _Written(MagicMock(), listing).object(Found(head, b"bytes", "box", b"key"), MagicMock())
    return listing.getvalue()


@pytest.mark.parametrize("field", fields.FIELDS.values(), ids=lambda field: field.name)
def test_backup_and_export_treat_a_field_as_decided(field: Field[Any]) -> None:
    assert field in DECIDED, (
        "append a row to DECIDED; see peer/services/backup/version_states.py and tools/cli/machine/recover.py"
    )
    example, is_restored, is_exported = DECIDED[field]
    head = Head.decode(HEAD._replace(more=field.into(None, example)).encode())
    assert field.of(head.more) == example
    heads = restored(head, elsewhere=False), restored(head, elsewhere=True)
    assert tuple(field.of(back.more) == example for back in heads) == is_restored
    assert (exported(head) != exported(HEAD)) == is_exported


def test_the_age_of_a_file_passes_to_its_overwrites_but_not_to_a_copy_by_0_36() -> None:
    second = HEAD._replace(modified_us=8).overwriting(HEAD._replace(modified_us=5))
    assert HEAD._replace(modified_us=9).overwriting(second).occupied_since_us == 5
    assert second._replace(modified_us=9).occupied_since_us == 9  # it copies the fields that it does not know
