"""What a restore owes its user. It knows only what users saw in their bucket, and when: no target and no code of Atoll."""

from typing import NamedTuple

BUCKET = "docs"
MINUTE_US = 60_000_000


class File(NamedTuple):
    data: bytes
    public: bool


class Moment(NamedTuple):
    time_us: int
    files: dict[str, File]
    created_us: int
    """Tells a bucket from a later one of the same name; 0 if there is none."""
    public: bool


class Deletion(NamedTuple):
    time_us: int
    data: bytes


class Diary:
    def __init__(self):
        self.moments: list[Moment] = []
        self.pruned_us = 0

    def note(self, time_us, bucket):
        current = {key: bucket.current(key) for key in bucket.keys} if bucket else {}
        files = {key: File(version.data, version.public) for key, version in current.items() if version}
        self.moments.append(
            Moment(time_us, files, bucket.created_us if bucket else 0, bool(bucket and bucket.public))
        )

    def until(self, time_us):
        return [moment for moment in self.moments if time_us is None or moment.time_us <= time_us]

    def contents(self, key, at_us, complete_us):
        """What a restore may give a key; None stands for nothing. Its newest state is any since the backup was complete."""
        first = len(self.until(at_us or complete_us)) - 1
        moments = self.moments[first : first + 1 if at_us else None]
        return {file.data if (file := moment.files.get(key)) else None for moment in moments}

    def deletions(self, prefix, at_us):
        """The keys that are deleted at a time, with their last contents."""
        deleted, before = {}, {}
        for moment in self.until(at_us):
            deleted |= {key: Deletion(moment.time_us, file.data) for key, file in before.items()}
            deleted = {key: deletion for key, deletion in deleted.items() if key not in moment.files}
            before = moment.files
        return {
            key: one
            for key, one in deleted.items()
            if key.startswith(prefix) and one.time_us > self.pruned_us
        }

    def last_deleted(self, prefix, at_us):
        """What --undelete owes at least: the last deletion, and those before it with pauses of under a minute."""
        owed, later_us = {}, None
        for key, deletion in sorted(
            self.deletions(prefix, at_us).items(), key=lambda pair: pair[1], reverse=True
        ):
            if later_us is not None and later_us - deletion.time_us >= MINUTE_US:
                break
            owed[key], later_us = deletion.data, deletion.time_us
        return owed

    def may_be_public(self, key, data):
        """Whether everybody could read this content, and that was not revoked."""
        having = [moment for moment in self.moments if key in moment.files and moment.files[key].data == data]
        last_of_bucket = {moment.created_us: moment for moment in self.moments}
        by_policy = any(moment.public and last_of_bucket[moment.created_us].public for moment in having)
        return by_policy or (bool(having) and having[-1].files[key].public)
