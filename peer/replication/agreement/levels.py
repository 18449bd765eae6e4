"""Format levels: what all members of a ring can read, and what a peer needs for it.

The epoch carries the ring's level, which `atoll ring upgrade` raises once every member reads the next one. Nothing may be
stored or sent that needs a higher level than the epoch's.

| level | what it allows |
| 1 | what commit ba79f91 reads: heads of format 1, tables up to OBJECT |
| 2 | old versions, uploads in parts, tags, settings of buckets; listings that pass tombstones (`Scan.walk`) |
| 3 | accounts, tenants, quotas, encrypted and locked objects: earlier software knows only the root key, stores plain
      text, and removes locked objects |
| 4 | access keys that are given, notes of what `serve --apply` has applied: earlier software refuses such keys, and
      does not keep them revoked |
| 5 | a code, and fragments: earlier software takes their records for free space |
| 6 | policies of users, groups and keys, temporary keys, providers, another root key or none: earlier software passes
      over the limits |
| 7 | records with sums of their blocks, and messages for ranges and for the index of keys: earlier software takes such
      records for lost, and does not keep the index |
| 8 | another cluster key: earlier software does not read such an epoch, and opens no secret that a former key has sealed |
| 9 | shares with people, and links that receive files: earlier software takes them for links that show files |
| 10 | objects under keys of clients, compressed chunks, websites, storage classes: earlier software serves ciphertext as
      the object, and takes compressed chunks for garbage |
| 11 | a serial for every claim of a backup: earlier software claims without one, and writes to a backup that is held |
"""

from __future__ import annotations

from typing import Final, NamedTuple

from ring.epoch import SEEKS_LEVEL as SEEKS_LEVEL

SHARES_LEVEL: Final = 9
CONTENT_LEVEL: Final = 10


class Needs(NamedTuple):
    """What a peer needs in a ring of one level."""

    database: int
    """Format of its database. Earlier software does not open it, as it would take what it cannot read for garbage."""
    wire: int
    """The lowest wire level of peers that it may talk with."""


NEEDS: Final = {
    1: Needs(database=3, wire=0),
    2: Needs(database=4, wire=3),
    3: Needs(database=5, wire=4),
    4: Needs(database=6, wire=5),
    5: Needs(database=7, wire=6),
    6: Needs(database=8, wire=7),
    7: Needs(database=9, wire=8),
    8: Needs(database=10, wire=9),
    9: Needs(database=11, wire=10),
    10: Needs(database=12, wire=11),
    11: Needs(database=13, wire=12),
}
READS: Final = max(NEEDS)
"""The highest level that this software reads. New clusters have it."""


def needs(level: int) -> Needs:
    """The database format and the wire level that a peer needs in a ring of this format level. For a level above READS
    these are the needs of READS, as the peer refuses such a ring anyway (EPOCH-5)."""
    return NEEDS[min(max(level, 1), READS)]


def level_of(database: int) -> int:
    """The highest level for which a database of this format is ready."""
    return max(level for level, needed in NEEDS.items() if needed.database <= database)
