"""Sends the requests of a restore to the cluster, retries them, and keeps files from reaching the wrong bucket.

A restore first checks the destination bucket, and the user agrees to who can read it. Suppose that somebody then recreates
that bucket, or gives it to another tenant (owner). The files would reach other people, so the restore must stop (CATALOG-3).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from threading import Event
from typing import Any

from peer.client.methods.restoring import EntryResult
from peer.client.model import BucketInfo
from peer.client.sync import Client
from peer.errors import AtollError, Invalid, NotFound, Unavailable, UnknownArgument, destination_changed
from ring.levels import CLOSED_LEVEL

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
        self.checked_bucket: BucketInfo | None = None
        """The bucket that is being filled, as it was when it was checked. The caller sets this and the next attribute."""
        self.destination_token = ""
        """The cluster's token for that bucket and its tenant. Peers before 0.18.0 give none."""

    def format_level(self) -> int:
        """Return the version of the cluster's storage format, which decides what features it has."""
        return int(self.client.ring().get("format_level", 0))

    @cached_property
    def can_close_buckets(self) -> bool:
        """Whether the cluster can hide a bucket's objects from clients until all are restored."""
        return self.format_level() >= CLOSED_LEVEL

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
        for pause_s in (*RETRY_PAUSES_S, None):  # no pause follows the last attempt
            try:
                if self.checked_bucket and step in _STEPS_INTO_CHECKED_BUCKET:
                    return self._send_if_bucket_unchanged(self.checked_bucket, step, entries, **options)
                return self.client.restore_step(step, entries, **options)
            except Unavailable:
                if pause_s is None or self._stopped.wait(pause_s):
                    raise
            except Invalid as error:
                if error.code == "NoSuchPath":
                    raise AtollError(
                        "this peer's version cannot restore a backup; upgrade all peers first"
                    ) from None
                raise
        raise AssertionError("the last attempt returns or raises")

    def _send_if_bucket_unchanged(
        self, checked: BucketInfo, step: str, entries: Sequence[Entry], **options: Any
    ) -> Sequence[EntryResult]:
        """Send the step, but raise if the bucket was recreated or given to another tenant since it was checked."""
        if token := self.destination_token:  # the cluster compares the token with the bucket
            note = options.get("note", {}) | {"destination": token}
            try:
                return self.client.restore_step(step, entries, **(options | {"note": note}))
            except UnknownArgument:  # this request has reached a peer before 0.18.0
                self.destination_token = ""
        now = self.client.bucket(checked.name)
        if (now.created, now.tenant) != (checked.created, checked.tenant):
            raise destination_changed(checked.name)
        return self.client.restore_step(step, entries, **options)
