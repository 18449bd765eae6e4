"""Phrases that the advice of status, of `atoll serve` and of the commands share."""

from typing import Final

SERVICE_CONFIG: Final = "/etc/atoll/atoll.toml"
TWO_MACHINES: Final = "with two machines, keep both running: if one stops, storage can go offline"
PUBLIC_KEY: Final = "`age-keygen -o new.key` prints a PUBLIC-KEY; keep new.key elsewhere, for restores."
FROM_OLDER_VERSION: Final = (
    "versions before 0.36 cannot run beside this one. Stop Atoll on all machines, and then upgrade each; or upgrade all to"
    ' 0.36 first ("From an older version" in docs/upgrade.md)'
)
# A plain key that is written into a sealed DIR/cluster.key stays in the disk's free space.
NEW_KEY_ADVICE: Final = (
    "write the new key above the old one on every machine, in the file of --cluster-key-file. If Atoll runs without that"
    " option, put a copy of a disk's cluster.key outside the data disks, and restart Atoll with it as that file. Without a"
    " master key, you can edit cluster.key on every disk instead"
)
ORIGINAL_DISKS: Final = (
    "If the data disks are copies or were rolled back, stop Atoll, put the original disks back, and start it again."
    " Keep the present disks: files stored meanwhile are only on them, so download those first."
    " After the start, a file still counts as damaged until Atoll has checked it again."
)
BY_ITSELF: Final = "Wait. Atoll repairs this by itself."


def resume_repair(*commands: str) -> str:
    return f"Repair is paused: {'; '.join(commands)}"
