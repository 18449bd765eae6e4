"""The format levels: what each allows, and what a peer needs for it. Every package may import this table.

The epoch carries the ring's level, which `atoll ring upgrade` raises once every member reads the next one. Nothing may be
stored or sent that needs a higher level than the epoch's. A level that brought unrelated features has a name for each.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class Needs(NamedTuple):
    database: int
    """The database format. Earlier software refuses to open it, as it would mistake rows that it cannot read for garbage."""
    wire: int
    """The lowest wire level of peers that it may talk with."""
    since: str = ""
    """The first version of Atoll that reads the level."""


NEEDS: Final[dict[int, Needs]] = {}

CONFIRM_WIRE: Final = 13
"""The wire level from which peers can write chunks now and confirm them later, at any format level."""
RANGE_WIRE: Final = 17
"""The wire level from which peers answer READ_RANGE."""


def _level(level: int, *, since: str, database: int, wire: int) -> int:
    assert level == len(NEEDS) + 1
    NEEDS[level] = Needs(database, wire, since)
    return level


FIRST_LEVEL = _level(1, since="0.2.0", database=3, wire=0)
"""Heads of format 1, tables up to OBJECT."""

VERSIONS_LEVEL = _level(2, since="0.4.0", database=4, wire=3)
"""Heads of format 2 (old versions, tags, checksums), uploads in parts, settings of buckets, the message ADD_REFS, and
listings that pass tombstones (`Scan.walk`)."""
PARTS_LEVEL = SETTINGS_LEVEL = ADD_REFS_LEVEL = WALK_LEVEL = VERSIONS_LEVEL

ACCOUNTS_LEVEL = _level(3, since="0.5.0", database=5, wire=4)
"""Accounts, tenants, quotas, encrypted and locked objects, rights of buckets, notifications, restores. Earlier software
knows only the root key, stores plain text, removes locked objects, sends no events, and collects a restore's chunks."""
ENCRYPTION_LEVEL = LOCKS_LEVEL = RIGHTS_LEVEL = EVENTS_LEVEL = RESTORE_LEVEL = ACCOUNTS_LEVEL

MACHINES_LEVEL = GIVEN_LEVEL = _level(4, since="0.9.0", database=6, wire=5)
"""Epochs with `wanted_replicas`, voters that outlast a machine (VOTE-1, VOTE-2), access keys that are given, notes of what
`serve --apply` has applied. Earlier software refuses such keys, and does not keep them revoked."""

CODES_LEVEL = _level(5, since="0.10.0", database=7, wire=6)
"""An erasure code, and fragments. Earlier software mistakes their records for free space."""

IDENTITY_LEVEL = _level(6, since="0.12.0", database=8, wire=7)
"""Policies of users, groups and keys, temporary keys, providers, another root key or none. Earlier software ignores them."""

SEEKS_LEVEL = _level(7, since="0.14.0", database=9, wire=8)
"""Records with block checksums, and messages for ranges and for the key index, all of which save disk seeks. Earlier
software treats such records as lost, and does not maintain the index."""

CLUSTER_KEY_LEVEL = LAPSE_LEVEL = VOCABULARY_LEVEL = _level(8, since="0.15.0", database=10, wire=9)
"""Another cluster key (`Epoch.key_record`), sign-ins that lapse, more names in policies. Earlier software does not read such
an epoch, opens no secret that a former key has sealed, and lets lapsed keys in."""

SHARES_LEVEL = _level(9, since="0.16.0", database=11, wire=10)
"""Shares with people, and links that receive files. Earlier software mistakes them for links that show files."""

CONTENT_LEVEL = _level(10, since="0.17.0", database=12, wire=11)
"""SSE-C, compressed chunks, websites, storage classes. Earlier software serves ciphertext as the object, and mistakes
compressed chunks for garbage."""

SERIALS_LEVEL = _level(11, since="0.18.0", database=13, wire=12)
"""A serial for every claim of a backup. Earlier software claims without one, and writes to a backup that is held."""

TLS_VERSION_LEVEL = _level(12, since="0.19.0", database=14, wire=14)
"""s3:TlsVersion in bucket policies. Earlier software cannot read such a policy, and fails the requests to its bucket."""

MOVES_LEVEL = DAV_LOCKS_LEVEL = _level(13, since="0.20.0", database=15, wire=15)
"""Moves that the cluster finishes, and WebDAV locks. Earlier software neither takes moves over nor says which writes
preceded them, and removes no expired locks."""

CLOSED_LEVEL = _level(14, since="0.21.0", database=16, wire=16)
"""Buckets that are closed while they are restored. Earlier software serves them half filled."""

TAGS_LEVEL = XXH3_LEVEL = TOMBSTONES_LEVEL = _level(15, since="0.24.0", database=17, wire=17)
"""Chunks that are encrypted in blocks, each with a tag, and fragments whose sums are XXH3. Earlier software treats both
as damaged. It also refuses a listing that asks for packed tombstones."""

DIGEST_LEVEL = _level(16, since="0.35.0", database=18, wire=18)
"""A digest in the history of a register (`peer.replication.value`). Earlier software mistakes it for an operation id, and
then cannot tell the outcome of writes."""

SHARE_IDS_LEVEL = PAST_STATES_LEVEL = _level(17, since="0.36.0", database=19, wire=19)
"""Ids that tie links and shares to their files (`fields.SHARE_ID`). Earlier software passes them on to copies, and drops
them at an overwrite. Also the states of members in the history of epochs."""

READS: Final = max(NEEDS)
"""The highest level that this software reads. New clusters have it."""


def needs(level: int) -> Needs:
    """A level above READS is treated as READS, since the peer refuses such a ring anyway (EPOCH-5)."""
    return NEEDS[min(max(level, 1), READS)]


def level_of(database: int) -> int:
    """The highest level for which a database of this format is ready."""
    return max(level for level, needed in NEEDS.items() if needed.database <= database)
