"""The format levels: what each allows, and what a peer needs for it. Every package may import this table.

The epoch carries the ring's level, which the ring raises by itself (`peer.replication.agreement.raising`). Every level
is read, and only FLOOR and READS are written. Nothing may be stored that needs a higher level than the epoch's.
"""

from typing import Final, NamedTuple


class Needs(NamedTuple):
    database: int
    """The database format. Earlier software refuses to open it, as it would mistake rows that it cannot read for garbage."""
    wire: int
    """The lowest wire level of peers that it may talk with."""
    since: str = ""
    """The first version of Atoll that reads the level."""


NEEDS: Final = {
    1: Needs(database=3, wire=0, since="0.2.0"),
    2: Needs(database=4, wire=3, since="0.4.0"),
    3: Needs(database=5, wire=4, since="0.5.0"),
    4: Needs(database=6, wire=5, since="0.9.0"),
    5: Needs(database=7, wire=6, since="0.10.0"),
    6: Needs(database=8, wire=7, since="0.12.0"),
    7: Needs(database=9, wire=8, since="0.14.0"),
    8: Needs(database=10, wire=9, since="0.15.0"),
    9: Needs(database=11, wire=10, since="0.16.0"),
    10: Needs(database=12, wire=11, since="0.17.0"),
    11: Needs(database=13, wire=12, since="0.18.0"),
    12: Needs(database=14, wire=14, since="0.19.0"),
    13: Needs(database=15, wire=15, since="0.20.0"),
    14: Needs(database=16, wire=16, since="0.21.0"),
    15: Needs(database=17, wire=17, since="0.24.0"),
    16: Needs(database=18, wire=18, since="0.35.0"),
    17: Needs(database=19, wire=19, since="0.36.0"),
}
"""docs/internals/formats.md says what each level has brought."""

# Below the floor, only code that runs before the ring is raised needs a level: epochs, key files, reads and healing.
MACHINES_LEVEL: Final = 4
"""Epochs with `wanted_replicas`, and voters that outlast a machine (VOTE-1, VOTE-2)."""
CODES_LEVEL: Final = 5
"""An erasure code, and fragments."""
SEEKS_LEVEL: Final = 7
"""Records with block checksums, and the key index."""
CLUSTER_KEY_LEVEL: Final = 8
"""Another cluster key (`Epoch.key_record`)."""
SHARES_LEVEL: Final = 9
"""Shares with people, and links that receive files. Backups mark them with this level."""
XXH3_LEVEL: Final = 15
"""Fragments whose sums are XXH3."""
PAST_STATES_LEVEL: Final = 17
"""The states of members in the history of epochs."""
SEALED_LEVEL: Final = 17
"""A sealed root secret in the epoch, and sealed files in the data directory (`peer.services.clusterkey.sealed`)."""

FLOOR: Final = 17
"""The level of the release before this one, which is the oldest that may run beside it."""
READS: Final = max(NEEDS)
"""The highest level that this software reads. New clusters have it."""
WIRE_LEVEL: Final = 20
"""What this software announces in its hello. Each release has its own, by which setup tells the releases apart."""


def needs(level: int) -> Needs:
    """A level above READS is treated as READS, since the peer refuses such a ring anyway (EPOCH-5)."""
    return NEEDS[min(max(level, 1), READS)]


def level_of(database: int) -> int:
    """The highest level for which a database of this format is ready."""
    return max(level for level, needed in NEEDS.items() if needed.database <= database)
