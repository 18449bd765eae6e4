"""The facts of a disk's problem, which a supervisor passes to its peers and they to the others."""

from typing import TypedDict

DATABASE_IS_OLDER = "its database is older than the disk"


class DiskFault(TypedDict, total=False):
    """What status needs to know of a disk's problem to choose the steps."""

    mount_point: str
    """Where the disk belongs, if nothing is mounted there."""
    missing_rows: str
    """Where its database belongs, if only that is missing."""
    older_database: bool
    """Its database is an old copy."""
    approval: str
    """The command by which the operator accepts the directory as it is."""
    broken: bool
    """The disk itself is the likely cause."""
    no_room: bool
    """Whether its peer has ended for lack of space. Supervisors of 0.36 leave it out."""
    hangs: bool
    readable: bool
    """It is read-only, so it can still be copied."""
