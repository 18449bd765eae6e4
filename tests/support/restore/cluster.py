"""A cluster in memory. It answers the steps of a restore as `peer.objects.versions.from_backup` does."""

import io
import json
from dataclasses import dataclass, field, replace
from types import SimpleNamespace

from atoll.client.methods.restoring import EntryResult, Reader
from atoll.errors import NotFound
from peer.services.backup.items import Item, Page
from ring.levels import READS

PUBLIC = {"policy": json.dumps({"Statement": [{"Effect": "Allow", "Principal": "*"}]})}


@dataclass(frozen=True)
class Version:
    id: str
    data: bytes | None
    """None for a delete marker."""
    public: bool
    modified_us: int
    changed_us: int


@dataclass
class Bucket:
    created_us: int
    versioned: bool
    public: bool = False
    made_for: int = 0
    """While a restore fills it: when the bucket in the backup was created."""
    closed: bool = False
    tenant: str = ""
    keys: dict[str, list[Version]] = field(default_factory=dict)

    def current(self, key):
        versions = self.keys.get(key)
        return versions[-1] if versions and versions[-1].data is not None else None

    def add(self, key, version):
        others = self.keys.get(key, []) if self.versioned else []
        self.keys[key] = sorted(
            [*(one for one in others if one.id != version.id), version], key=lambda one: one.id
        )


class MemoryCluster:
    """Also the client that a command gets."""

    def __init__(self, clock):
        self.clock = clock
        self.buckets: dict[str, Bucket] = {}
        self.changed_us: dict[tuple[str, str], int] = {}
        """By bucket and key; the key "" stands for the bucket's settings."""
        self.writes_left: int | None = None
        """The command is interrupted after so many more writes."""

    def touch(self, bucket, key=""):
        self.changed_us[bucket, key] = now_us = self.clock.tick()
        return now_us

    def store(self, bucket, key, data, public=False):
        now_us = self.touch(bucket, key)
        self.buckets[bucket].add(key, Version(f"{self.clock.true_us:032x}", data, public, now_us, now_us))

    def delete(self, bucket, key, for_good=False):
        if self.buckets[bucket].versioned and not for_good:
            self.store(bucket, key, None)
        else:
            self.touch(bucket, key)
            del self.buckets[bucket].keys[key]

    def objects(self):
        """(bucket, key) -> the current version."""
        return {
            (name, key): version
            for name, bucket in self.buckets.items()
            for key in bucket.keys
            if (version := bucket.current(key))
        }

    # --- the client

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def on_trouble(self, say):
        pass

    def close(self):
        pass

    def backups(self, at_target=False):
        return []

    def ring(self):
        return {"format_level": READS}

    def bucket(self, name):
        if name not in self.buckets:
            raise NotFound(name, code="NoSuchBucket")
        bucket = self.buckets[name]
        versioning = "enabled" if bucket.versioned else "off"
        return SimpleNamespace(
            name=name, versioning=versioning, created=bucket.created_us, tenant="operators"
        )

    def restore_step(self, step, entries, dry=False, note=None, content=None):
        if content and len(entries) > 1:  # each is a write, so that an interruption can fall between them
            body = io.BytesIO(b"".join(content()))
            parts = [(entry, [body.read(entry["size"] or 0)]) for entry in entries]
            return [self.restore_step(step, [entry], content=blocks.copy)[0] for entry, blocks in parts]
        if step in ("version", "delete"):
            data = b"".join(content()) if content else None
            outcomes = [getattr(self, f"_{step}")(entry, dry, data) for entry in entries]
        elif step in ("bucket", "bucket-done", "readers"):
            name = note.get("into") or entries[0]["key"]
            outcomes = [getattr(self, f"_{step.replace('-', '_')}")(name, entries[0], dry, note)]
        else:
            return [EntryResult("missing")]
        if self.writes_left is not None and any(one.outcome == "restored" for one in outcomes):
            self.writes_left -= 1
            if self.writes_left < 0:
                raise KeyboardInterrupt
        return outcomes

    def _bucket(self, name, entry, dry, note):
        if name in self.buckets:
            return EntryResult("there", is_closed=self.buckets[name].closed)
        if dry:
            return EntryResult("missing")
        state, now_us = entry["state"], self.touch(name)
        created_us = now_us if note["into"] else state["created_us"]
        self.buckets[name] = Bucket(
            created_us, state["versioned"], False, state["created_us"], "close" in note
        )
        return EntryResult("restored", is_closed="close" in note)

    def _bucket_done(self, name, entry, dry, note):
        bucket = self.buckets.get(name)
        is_made = bucket is None or bucket.made_for == entry["state"]["created_us"]
        if dry or not is_made or (bucket.closed and note["prefix"]):
            return EntryResult(
                "missing" if dry and is_made else "there", is_closed=bool(bucket and bucket.closed)
            )
        if bucket.closed and entry["state"]["more"]:
            return EntryResult("left", "this state of the backup is itself half restored", is_closed=True)
        self.touch(name)
        bucket.made_for, bucket.closed = 0, False
        bucket.public = entry["state"]["rights"] == PUBLIC and not note["into"]
        return EntryResult("restored")

    def _readers(self, name, entry, dry, note):
        state, destination, source = entry["state"], self.buckets.get(name), self.buckets.get(entry["key"])
        was_public = state["rights"] == PUBLIC
        is_public = was_public and not note["into"]
        if destination and destination.made_for != state["created_us"]:
            is_public = destination.public
        if source and source.created_us == state["created_us"] and not source.made_for:
            was_public &= source.public
        readers = (Reader("the tenant", False), *[Reader("the public", not was_public)] * is_public)
        return EntryResult("there", readers=readers)

    def _version(self, entry, dry, data):
        name, key, state = entry["area"], entry["key"], entry["state"]
        if (bucket := self.buckets.get(name)) is None:
            return EntryResult("missing", wants_content=bool(entry["size"]))
        if not bucket.versioned and (entry["size"] is None or not entry["current"]):
            return EntryResult("left", "the bucket keeps no old versions")
        public, shown = bool(state.get("acl")) and not entry["elsewhere"], bucket.current(key)
        versions = bucket.keys.get(key, [])
        same = next((one for one in versions if one.id == entry["version"]), None)
        is_below = bucket.versioned and bool(versions) and versions[-1].id > entry["version"]
        is_shown = shown and (shown.data.hex(), shown.public) == (state["etag"], public)
        again = entry["current"] and entry["size"] and is_below and not is_shown
        differs = same is not None and same.public != public
        if same and not (again or differs):
            return EntryResult("there")
        replaces = differs or bool(shown and (again or not bucket.versioned))
        wants = bool(same is None and entry["size"])
        if dry or (wants and data is None):
            is_older = replaces and bool(shown) and shown.id > entry["version"]
            return EntryResult("missing", wants_content=wants, replaces=replaces, is_older=is_older)
        now_us, data = self.touch(name, key), same.data if same else data
        bucket.add(key, Version(entry["version"], data, public, state["modified_us"], now_us))
        if again:
            self.store(name, key, data, public)
        return EntryResult("restored")

    def _delete(self, entry, dry, data):
        bucket = self.buckets.get(entry["area"])
        if not bucket or not (shown := bucket.current(entry["key"])) or shown.id != entry["version"]:
            return EntryResult("there")
        if not dry:
            self.delete(entry["area"], entry["key"])
        return EntryResult("missing" if dry else "restored")

    def set_acl(self, bucket, key, public):
        version = self.buckets[bucket].current(key)
        self.buckets[bucket].add(key, replace(version, public=public, changed_us=self.touch(bucket, key)))


class Area:
    """What the copier reads of one bucket, or of `.buckets`."""

    def __init__(self, cluster, name):
        self._cluster, self.name = cluster, name

    async def page(self, key, noted=None, start=b""):
        name = key.decode() if self.name == ".buckets" else self.name
        if (bucket := self._cluster.buckets.get(name)) is None:
            return Page([])
        if self.name != ".buckets":
            return Page([_item(bucket, version) for version in bucket.keys.get(key.decode(), ())])
        state = {"created_us": bucket.created_us, "versioned": bucket.versioned, "tenant": bucket.tenant}
        state |= {
            "rights": PUBLIC if bucket.public else {},
            "more": {"restoring": 1} if bucket.closed else {},
        }
        return Page([Item("", True, 0, self._cluster.changed_us[name, ""], state)])

    async def gone_us(self, key, version, null):
        name = (key.decode(), "") if self.name == ".buckets" else (self.name, key.decode())
        return self._cluster.changed_us[name]


def _item(bucket, version):
    async def content():
        yield version.data

    state = {"modified_us": version.modified_us, "bucket_created_us": bucket.created_us}
    state |= {"etag": (version.data or b"").hex()} | ({"acl": "public-read"} if version.public else {})
    sized = () if version.data is None else (len(version.data), content)
    restored_us = version.changed_us  # a restored version is older than its arrival
    return Item(
        version.id,
        not bucket.versioned,
        version.modified_us,
        version.changed_us,
        state,
        *sized,
        restored_us=restored_us,
    )
