"""Words figures that are only estimates, so that they do not look exact."""


def rough_share(part: int, total: int) -> str:
    """Words to put before "files" or "objects". They name no total, because the peers' counts include tombstones."""
    if part >= total:
        return "all"
    percent = min(round(100 * part / total), 99)
    return f"about {percent} % of the" if percent else "under 1 % of the"


def rough_duration(seconds: float) -> str:
    """As in "about 5 min"."""
    if seconds < 2:
        return "a moment"
    for unit, size in (("h", 3600.0), ("min", 60.0)):
        if seconds >= 2 * size:
            return f"about {round(seconds / size)} {unit}"
    return f"about {round(seconds)} s"


def rounded_duration(seconds: float) -> str:
    """Rounded so that the shown text seldom changes; at least 10 s."""
    if seconds < 90:
        return f"{max(10, 10 * round(seconds / 10))} s"
    return f"{round(seconds / 60)} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"
