"""Sends the requests of a restore to the cluster, retries them, and keeps files from reaching the wrong bucket.

A restore first checks the destination bucket, and the user agrees to who can read it. Suppose that somebody then recreates
that bucket, or gives it to another tenant (owner). The files would reach other people, so the restore must stop (CATALOG-3).
"""

from collections.abc import Sequence
from threading import Event
from typing import Any

from atoll.client.methods.restoring import EntryResult
from atoll.client.sync import Client
from atoll.errors import Invalid, NotFound, Unavailable

Entry = dict[str, Any]

RETRY_PAUSES_S = (1.0, 4.0)
"""The pauses before a step is retried, after the client or the backup's storage has exhausted its own retries."""
DESTINATION_CHANGED = "DestinationChanged"
"""The code of the error for a bucket that was recreated or given to another tenant."""
_CODES_ABOUT_ALL_ENTRIES = ("NoSuchBucket", "RestoreNotBegun", DESTINATION_CHANGED)
_STEPS_INTO_CHECKED_BUCKET = ("version", "bucket-done")
"""The steps that write objects, and the one that then applies the bucket's last settings."""


class StepClient:
    def __init__(self, client: Client, stopped: Event) -> None:
        """Setting `stopped` ends the retries."""
        self.client = client
        self._stopped = stopped
        self.destination_token = ""
        """The cluster's token for the bucket that is being filled, and its tenant, as they were checked."""

    def bucket_exists(self, bucket: str) -> bool:
        try:
            self.client.bucket(bucket)
        except NotFound:
            return False
        return True

    def send_batch(self, step: str, entries: Sequence[Entry], *, dry: bool) -> Sequence[EntryResult]:
        """Send the entries. If the cluster finds the batch invalid, bisect it, so that one bad entry blocks no others."""
        if not entries:
            return []
        try:
            return self.send(step, entries, dry=dry)
        except Invalid as error:
            if error.status in (401, 403) or error.code in _CODES_ABOUT_ALL_ENTRIES:
                raise
            if len(entries) == 1:
                # "left" is the cluster's own answer for a rejected entry.
                return [EntryResult("left", str(error))]
            half = len(entries) // 2
            return [
                *self.send_batch(step, entries[:half], dry=dry),
                *self.send_batch(step, entries[half:], dry=dry),
            ]

    def send(self, step: str, entries: Sequence[Entry], **options: Any) -> Sequence[EntryResult]:
        """The `options` are `dry`, `note`, and for an upload the `content`."""
        if self.destination_token and step in _STEPS_INTO_CHECKED_BUCKET:  # the cluster compares it
            options["note"] = options.get("note", {}) | {"destination": self.destination_token}
        for pause_s in (*RETRY_PAUSES_S, None):  # no pause follows the last attempt
            try:
                return self.client.restore_step(step, entries, **options)
            except Unavailable:
                if pause_s is None or self._stopped.wait(pause_s):
                    raise
        raise AssertionError("the last attempt returns or raises")
