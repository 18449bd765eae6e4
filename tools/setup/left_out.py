"""Keeps the warnings about data that a restored cluster lacks up to date (CHOICE-1).

A cluster may have had several backups, and `atoll setup` restores only one. Setup compares that backup with the others
at the restore, and again if a later run makes the restored cluster write to it. Each difference is a *caveat*, such
as "the backup at /mnt/usb has newer files". Their texts are saved, so that later runs of setup can repeat them.
"""

from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.choosing.choice import Verdict
from tools.restoring.wording import caveat_text

_FOUND_ONLY_AT_RESTORE = (CaveatKind.OTHER_IN_FUTURE, CaveatKind.OTHER_WRITER, CaveatKind.OTHERS_UNNAMED)
_OTHER_BACKUP_UNREADABLE = (CaveatKind.OTHER_UNREADABLE, CaveatKind.OTHER_UNKNOWN)
_PERMANENT = ""
"""The topic of the warnings that a later comparison cannot disprove."""


def topic_of(caveat: Caveat) -> str:
    """Return the key under which the caveat's text is saved. That is the first thing that the caveat names, usually the
    folder or URL of the other backup."""
    return _PERMANENT if caveat.kind in _FOUND_ONLY_AT_RESTORE else caveat.names[0]


def update_warnings(saved: dict[str, list[str]], comparison: Verdict) -> dict[str, list[str]]:
    """Return the warnings by topic after a new comparison. Its caveats replace the `saved` warnings, except for those
    that are permanent, or are about a backup that it could not read."""
    findings = comparison.caveats + comparison.notes  # notes are caveats that are too minor to be saved
    unreadable = {topic_of(caveat) for caveat in findings if caveat.kind in _OTHER_BACKUP_UNREADABLE}
    warnings = {
        topic: list(texts) for topic, texts in saved.items() if topic == _PERMANENT or topic in unreadable
    }
    for caveat in comparison.caveats:
        texts = warnings.setdefault(topic_of(caveat), [])
        if (text := caveat_text(caveat)) not in texts:
            texts.append(text)
    return warnings
