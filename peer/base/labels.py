"""The storage classes of S3 that Atoll keeps as labels: those besides STANDARD whose objects can be read at once."""

from typing import Final

LABELS: Final = (
    "STANDARD_IA", "ONEZONE_IA", "REDUCED_REDUNDANCY", "INTELLIGENT_TIERING", "GLACIER_IR", "EXPRESS_ONEZONE",
    "OUTPOSTS", "SNOW", "FSX_OPENZFS", "FSX_ONTAP",
)  # fmt: skip
