"""Finds the objects whose tags were changed after the restored time.

A policy can allow or deny by an object's tags, so such a change may have been a revocation. The tags of two times cannot be
intersected: a tag can open a file as well as close it.
"""

import json
from collections.abc import Iterator
from itertools import batched

from peer.services.backup.target.names import Record
from tools.clikit.progress import Steps
from tools.restoring.access.object_acls import FirstNames
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.key_versions import later_records
from tools.restoring.reading.later_files import untrusted_records
from tools.restoring.reading.source import Source
from tools.restoring.sending.entries import MAX_BATCH_RECORDS


def depends_on_tags(policy: str) -> bool:
    return bool(policy) and "existingobjecttag" in json.dumps(json.loads(policy)).lower()


def retagged_objects(plan: RestorePlan, part: Part, source: Source, steps: Steps) -> FirstNames:
    """This lists the part's keys once more. `source` has the later files."""

    def pairs() -> Iterator[tuple[Record, Record]]:
        if plan.at_us is not None:
            for history in plan.histories(part.scope):
                yield from later_records(history, plan.at_us)
                steps.advance(1)
        if source.target_at_us is not None:
            for history in plan.histories(part.scope, source):
                yield from untrusted_records(history, plan.at_us, source.target_at_us)
                steps.advance(1)

    names = FirstNames()
    for batch in batched(pairs(), MAX_BATCH_RECORDS, strict=False):
        earlier = source.read_states([restored for restored, _ in batch])
        later = source.read_later_states([record for _, record in batch])
        for (restored, _), before, after in zip(batch, earlier, later, strict=True):
            if not after or (before.get("tags") or {}) != (after.get("tags") or {}):
                names.add(source.names.label(restored.folder))
    return names
