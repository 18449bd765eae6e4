"""Phrases that the advice of status and of `atoll serve` share."""

from __future__ import annotations

from typing import Final

SERVICE_CONFIG: Final = "/etc/atoll/atoll.toml"
TWO_MACHINES: Final = "with two machines, keep both running: if one stops, storage can go offline"
PUBLIC_KEY: Final = "`age-keygen -o new.key` prints a PUBLIC-KEY; keep new.key elsewhere, for restores."
FROM_OLDER_VERSION: Final = (
    "versions before 0.36 cannot run beside this one. Stop Atoll on all machines, and then upgrade each; or upgrade all to"
    ' 0.36 first ("From an older version" in docs/upgrade.md)'
)
