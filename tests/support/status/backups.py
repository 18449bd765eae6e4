"""What the leader of a complete backup reports."""

from typing import Any

S = 1_000_000
NOW = 1_800_000_000 * S


def report(**changed: Any) -> Any:
    return {
        "name": "offsite", "created_us": NOW - 3600 * S, "leads": True, "machine": "", "complete_us": NOW - 3 * S,
        "left_out": [], "problem": "", "cause": "", "failing_since_us": 0, "held": False, "checked": None,
        "compared_us": 0, "comparing": None,
    } | changed  # fmt: skip
