"""The law of links: a link never shows a file that is not its own, and never ends while its file or folder lives.

Seeds choose steps over S3, the HTTP API and WebDAV. Steps in different folders run at the same time, and guests use the
links meanwhile. Time is virtual, so that emptied folders can end. `tests/cluster/model` has the commands and backups.
"""

import asyncio
import json
import random
import secrets
from contextlib import closing
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest

from tests.support.accounts.links import ENDED, Box
from tests.support.effort import only, seeds

WEIGHTS = {
    "put": 4, "share": 4, "delete": 2, "save": 2, "rename": 2, "rename_folder": 1, "mirror": 3, "empty": 2,
    "delete_marker": 1, "delete_folder": 2, "restore": 3, "remove_newest": 1, "wait": 1,
}  # fmt: skip
STEPS = [step for step, weight in WEIGHTS.items() for _ in range(weight)]
FOLDERS = ("d/", "e/", "")
NAMES = ("a", "b")
STAYS_S, IS_GONE_S = 14.5 * 60, 19 * 60
"""An emptied folder without a marker of a client stays shared for the first time, and has ended after the second."""


@dataclass(eq=False)
class File:
    contents: set[bytes] = field(default_factory=set)


@dataclass(eq=False)
class Folder(File):
    marker: str = ""
    """"real", "implied", or none."""
    empty_since_s: float | None = None


class Version(NamedTuple):
    file: File | None
    """None for a delete marker."""
    content: bytes = b""
    named: int = 0
    """Since which step its name has had a file."""


@dataclass(eq=False)
class Link:
    path: str
    name: str
    target: File
    made: int
    earlier: list[File] = field(default_factory=list)
    """What its target was before renames."""


def folder_of(key: str) -> str:
    return key[: key.rfind("/") + 1]


class Story:
    """Each step sends its requests, and notes what should have become of files and folders."""

    def __init__(self, box: Box, seed: int, has_versions: bool) -> None:
        self.box, self.rng, self.has_versions = box, random.Random(seed), has_versions
        self.history: dict[str, list[Version]] = {folder + name: [] for folder in FOLDERS for name in NAMES}
        self.folders: dict[str, Folder] = {}
        self.links: list[Link] = []
        self.number = count(1).__next__
        self.told: list[str] = []
        self.interrupted: set[File] = set()
        """The files that the running steps delete and bring back."""
        # What one device stores just after it has deleted that name is a save.
        self.deleter = box.key_of(box.ann)

    # --- the reference

    def current(self, key: str) -> Version | None:
        return next((one for one in self.history[key][-1:] if one.file), None)

    def files_in(self, folder: str) -> list[str]:
        return [folder + name for name in NAMES if self.current(folder + name)]

    def lives(self, link: Link) -> bool:
        if link.name.endswith("/"):
            return self.folders.get(link.name) is link.target
        return (self.current(link.name) or Version(None)).file is link.target

    def stored(self, key: str, content: bytes, file: File | None = None) -> None:
        old = self.current(key) or Version(File(), named=self.number())
        file = file or old.file
        self.history[key].append(Version(file, content, old.named))
        file.contents.add(content)
        if name := folder_of(key):
            folder = self.folders.setdefault(name, Folder())
            folder.contents.add(content)
            folder.empty_since_s = None

    def deleted(self, key: str, way: str = "s3") -> None:
        self.history[key].append(Version(None))
        folder = self.folders.get(name := folder_of(key))
        if not folder or self.files_in(name):
            return
        if way == "dav" or (way == "page" and folder.marker):
            folder.marker = "real"
        elif folder.marker == "implied":
            folder.empty_since_s = self.box.s3.loop.time()
        elif not folder.marker:
            del self.folders[name]

    def renamed(self, key: str, to_key: str, way: str, *, follows: bool = True) -> None:
        version = self.history[key].pop() if follows else self.history[key][-1]
        self.stored(to_key, version.content)
        self.deleted(key, way)
        for link in self.links if follows else ():
            if link.target is version.file:
                link.earlier.append(link.target)
                link.name, link.target = to_key, self.current(to_key).file

    # --- requests

    async def send(self, method: str, path: str, body: bytes = b"", **more):
        answer = await self.box.request(
            method, path, body, at=self.rng.randrange(len(self.box.ports)), **more
        )
        assert answer.status < 300, (method, path, answer)
        return answer

    async def api(self, method: str, path: str, body: object = None, content: bytes = b""):
        sent = content if body is None else json.dumps(body).encode()
        return await self.send(method, path, sent, authorization=f"Bearer {self.box.key}")

    async def s3(self, method: str, key: str, body: bytes = b"", **headers: str) -> None:
        await asyncio.sleep(self.rng.random() / 100)
        answer = await self.box.over_s3(method, f"/box/{key}", body, **headers)
        assert answer.status < 300, (method, key, answer)

    async def on_page(self, key: str, to_key: str | None, work) -> None:
        """The web UI's requests around a deletion or a rename."""
        body = {"bucket": "box", "steps": [{"key": key, "to_key": to_key}]}
        await self.api("POST", "/v1/shares/moves", body | {"stage": "begin"})
        await work
        if folder := folder_of(key.rstrip("/")):
            listed = json.loads((await self.api("GET", f"/v1/buckets/box/objects?prefix={folder}")).body)
            if [row["key"] for row in listed["objects"]] == [folder]:
                await self.api("PUT", f"/v1/buckets/box/objects/{folder}")
        await self.api("POST", "/v1/shares/moves", body | {"stage": "end"})

    async def version_id(self, key: str, at: int) -> str:
        page = await self.box.objects.versions("box", prefix=key.encode())
        heads = [entry.head for entry in page.entries if entry.key == key.encode()][::-1]
        assert [head.is_marker for head in heads] == [not one.file for one in self.history[key]]
        return heads[at].version

    def content(self) -> bytes:
        return b"content %d" % self.number()

    # --- steps; each gets a file's name, and one that is in another folder or the same

    async def put(self, key: str, _: str) -> None:
        content, has_parent = self.content(), folder_of(key) in ("", *self.folders)
        match self.rng.choice(["s3", "api", "dav"] if has_parent else ["s3", "api"]):
            case "s3":
                await self.s3("PUT", key, content)
            case "api":
                await self.api("PUT", f"/v1/buckets/box/objects/{key}", content=content)
            case "dav":
                await self.send("PUT", f"/dav/box/{key}", content)
        self.stored(key, content)

    async def share(self, key: str, _: str) -> None:
        name = (self.rng.random() < 0.6 and folder_of(key)) or key
        if not self.current(key):
            return
        answer = await self.api(
            "POST", "/v1/shares", {"bucket": "box", "key" if name == key else "prefix": name, "forever": True}
        )
        target = self.current(key).file if name == key else self.folders[name]
        if name != key:
            target.marker = target.marker or "implied"
        link = Link(urlsplit(json.loads(answer.body)["url"]).path, name, target, self.number())
        self.links = [*self.links[-4:], link]

    async def delete(self, key: str, _: str) -> None:
        if not self.current(key):
            return
        match way := self.rng.choice(["s3", "api", "dav", "page"]):
            case "s3":
                await self.s3("DELETE", key)
            case "api":
                await self.api("DELETE", f"/v1/buckets/box/objects/{key}")
            case "dav":
                await self.send("DELETE", f"/dav/box/{key}", key=self.deleter)
            case "page":
                await self.on_page(key, None, self.api("DELETE", f"/v1/buckets/box/objects/{key}"))
        self.deleted(key, way)

    async def save(self, key: str, _: str) -> None:
        if not (old := self.current(key)):
            return
        self.interrupted.add(old.file)
        content, path = self.content(), f"/dav/box/{key}"
        how = self.rng.choice(["put", "rename", "aside"])
        if how != "put":
            await self.send("PUT", f"{path}.tmp", content)
        if how == "aside":
            await self.send("MOVE", path, destination=f"{path}~")
        else:
            await self.send("DELETE", path)
        if how == "put":
            self.deleted(key, "dav")
            await self.send("PUT", path, content)
        else:
            self.history[key].append(Version(None))
            await self.send("MOVE", f"{path}.tmp", destination=path)
        if how == "aside":
            await self.send("DELETE", f"{path}~")
        self.stored(key, content, old.file)

    async def rename(self, key: str, to_key: str) -> None:
        if not self.current(key) or self.current(to_key):
            return
        way = self.rng.choice(
            ["dav", "page", "api"] if folder_of(to_key) in ("", *self.folders) else ["page"]
        )
        body = {"key": key, "to_key": to_key, "rename": way == "page"}
        if way == "dav":
            await self.send("MOVE", f"/dav/box/{key}", destination=f"/dav/box/{to_key}")
        elif way == "page":
            await self.on_page(key, to_key, self.api("POST", "/v1/buckets/box/move", body))
        else:
            await self.api("POST", "/v1/buckets/box/move", body)
        self.renamed(key, to_key, way, follows=way != "api")

    async def rename_folder(self, key: str, to_key: str) -> None:
        old, new = folder_of(key), folder_of(to_key)
        if not (old and new and self.files_in(old)) or new in self.folders:
            return
        await self.send("MOVE", f"/dav/box/{old}", destination=f"/dav/box/{new}")
        self.folders[new] = self.folders.pop(old)
        for moved in self.files_in(old):
            self.renamed(moved, new + moved.removeprefix(old), "dav")
        for link in self.links:
            link.name = new if link.target is self.folders[new] else link.name

    async def mirror(self, key: str, _: str) -> None:
        """Stores the folder's other name, and deletes this one before or meanwhile."""
        if not self.current(key):
            return
        new, content = folder_of(key) + NAMES[key.endswith(NAMES[0])], self.content()
        if pause_s := self.rng.choice([0, 1, 600, 800]):
            await self.s3("DELETE", key)
            self.deleted(key)
            await asyncio.sleep(pause_s)
            await self.s3("PUT", new, content)
            self.stored(new, content)
        else:
            await asyncio.gather(self.s3("DELETE", key), self.s3("PUT", new, content))
            self.stored(new, content)
            self.deleted(key)

    async def empty(self, key: str, _: str) -> None:
        keys = self.files_in(folder_of(key))
        await asyncio.gather(*(self.s3("DELETE", one) for one in keys))
        for one in keys:
            self.deleted(one)
        await asyncio.sleep(self.rng.choice([0, STAYS_S + 1]))

    async def delete_marker(self, key: str, _: str) -> None:
        """As `mc mirror --overwrite --remove` does, which may also overwrite every file."""
        folder = self.folders.get(name := folder_of(key))
        made = [link.made for link in self.links if link.target is folder]
        if made and any(self.current(one).named < min(made) for one in self.files_in(name)):
            contents = {one: self.content() for one in self.files_in(name) if self.rng.random() < 0.7}
            await asyncio.gather(self.s3("DELETE", name), *(self.s3("PUT", *new) for new in contents.items()))
            for new in contents.items():
                self.stored(*new)
            await asyncio.sleep(240)
            folder.marker = "implied"

    async def delete_folder(self, key: str, _: str) -> None:
        if not self.folders.pop(name := folder_of(key), None):
            return
        keys = self.files_in(name)
        body = {"objects": [{"key": one} for one in (name, *keys)]}
        match self.rng.choice(["s3", "api", "dav", "page"]):
            case "s3":
                await self.s3("DELETE", name)
                await asyncio.gather(*(self.s3("DELETE", one) for one in keys))
            case "api":
                await self.api("POST", "/v1/buckets/box/delete", body)
            case "dav":
                await self.send("DELETE", f"/dav/box/{name}", key=self.deleter)
            case "page":
                await self.on_page(name, None, self.api("POST", "/v1/buckets/box/delete", body))
        for one in keys:
            self.deleted(one)

    async def restore(self, key: str, _: str) -> None:
        choices = [at for at, one in enumerate(self.history[key][:-1]) if one.file]
        if not (self.has_versions and choices):
            return
        old = self.history[key][at := self.rng.choice(choices)]
        version = await self.version_id(key, at)
        if self.rng.random() < 0.5:
            await self.s3("PUT", key, x_amz_copy_source=f"/box/{key}?versionId={version}")
        else:
            await self.api("POST", "/v1/buckets/box/copy", {"key": key, "to_key": key, "version": version})
        self.stored(key, old.content, old.file)

    async def remove_newest(self, key: str, _: str) -> None:
        """Restores the version before it, of the same file. A deleted folder is not restored."""
        before, newest = [Version(None), Version(None), *self.history[key]][-2:]
        is_possible = self.has_versions and folder_of(key) in ("", *self.folders)
        if not (is_possible and before.file and newest.file in (None, before.file)):
            return
        if not newest.file and any(before.file in link.earlier for link in self.links):
            return
        await self.s3("DELETE", f"{key}?versionId={await self.version_id(key, -1)}")
        del self.history[key][-2:]
        self.stored(key, before.content, before.file)
        self.history[key][-1] = before

    async def wait(self, *_: str) -> None:
        await asyncio.sleep(self.rng.choice([2, 7, 20]) * 60)

    # --- the law

    async def answers(self, link: Link) -> dict[str, bytes | int]:
        """What a guest gets, by the name within the link."""
        got = {}
        for name in NAMES if link.name.endswith("/") else [""]:
            at = self.rng.randrange(len(self.box.ports))
            answer = await self.box.request("GET", f"{link.path}/{name}".rstrip("/"), key="", at=at)
            got[name] = answer.body if answer.status == 200 else answer.status
        return got

    async def take_steps(self) -> None:
        steps, busy = [], set()
        for _ in range(self.rng.choice([1, 3])):
            step, (key, to_key) = self.rng.choice(STEPS), self.rng.sample(list(self.history), 2)
            if step not in ("put", "restore", "remove_newest"):
                key = self.rng.choice(
                    [one for one in self.history if self.current(one) and one != to_key] or [key]
                )
            folders = {folder_of(key), folder_of(to_key if "rename" in step else key)}
            if not folders & busy:
                busy |= folders
                self.told.append(f"{'  and ' if steps else ''}{step} {key} {to_key}")
                steps.append(getattr(self, step)(key, to_key))
        living, seen = [link for link in self.links if self.lives(link)], []
        self.interrupted.clear()

        async def guest(link: Link) -> None:
            for _ in range(3):
                await asyncio.sleep(self.rng.random() / 50)
                seen.extend([(link, got) for got in (await self.answers(link)).values()])

        await asyncio.gather(*steps, *(guest(link) for link in self.links if self.rng.random() < 0.3))
        for link, got in seen:
            own = set().union(*(one.contents for one in (link.target, *link.earlier)))
            assert isinstance(got, int) or got in own, f"another's file: {link.name} showed {got}"
            has_lived = link in living and self.lives(link) and link.target not in self.interrupted
            assert not (has_lived and got == ENDED), f"ended: {link.name} during a step"

    async def end_emptied_folders(self) -> None:
        """Wait while it is open whether one has ended."""
        loop = asyncio.get_running_loop()
        for name, folder in sorted(self.folders.items(), key=lambda item: item[1].empty_since_s or 0):
            if folder.empty_since_s and loop.time() > folder.empty_since_s + STAYS_S:
                await asyncio.sleep(folder.empty_since_s + IS_GONE_S - loop.time())
                del self.folders[name]

    async def check(self, links: list[Link]) -> None:
        for link in links:
            got = await self.answers(link)
            shown = {name: self.current(link.name + name) for name in got}
            expected = {
                name: (one.content if one else 404) if self.lives(link) else ENDED
                for name, one in shown.items()
            }
            problem = "ended" if self.lives(link) else "another's file"
            assert got == expected, f"{problem}: {link.name} shows {got}, not {expected}"

    async def run(self, steps: int) -> None:
        for _ in range(steps):
            await self.take_steps()
            await self.end_emptied_folders()
            await self.check([link for link in self.links if self.rng.random() < 0.3])  # a use records an end
        await self.check(self.links)


def tell(seed: int, peers: int, steps: int) -> None:
    has_versions = seed % 3 > 0
    tokens = patch.object(
        secrets, "token_bytes", random.Random(seed).randbytes
    )  # they choose the owners of rows
    with tokens, closing(Box(has_versions, peers)) as box:
        story = Story(box, seed, has_versions)
        try:
            box.run(story.run(steps))
        except AssertionError as error:
            error.add_note("\n".join(story.told))
            raise
        markers = [name for name, folder in story.folders.items() if folder.marker]
        assert box.names() == sorted([*markers, *filter(story.current, story.history)])


@pytest.mark.parametrize("seed", only(range(3), range(3, 30)))
def test_a_link_shows_its_own_files_for_as_long_as_they_live(seed):
    tell(seed, peers=1, steps=80)


@pytest.mark.soak
@pytest.mark.parametrize("seed", seeds(6, 200, first=100))
def test_the_law_holds_on_more_peers_than_a_row_has_owners(seed):
    tell(seed, peers=5, steps=200)
