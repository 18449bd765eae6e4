"""The manual's recipe "Without Atoll" gives what the cluster has now, from an encrypted backup."""

import subprocess

import pytest

from tests.support.backup.drills import Target, backed_up, s3_of, site, succeed
from tests.support.backup.recipe import fetch_by_the_manual, folders_by_the_manual

STORIES = {
    "overwritten": ("put put", b"1"),
    "emptied": ("put empty", b""),
    "removed-newest": ("put put remove", b"0"),
    "removed-and-put": ("put put remove put", b"3"),
    "removed-all": ("put remove", None),
    "marker": ("put delete", None),
    "removed-marker": ("put put delete remove", b"1"),
    "oldest-tagged": ("put put tag", b"1"),
    "null": ("plain plain", b"1"),
    "null-deleted": ("plain unlink", None),
    "null-below": ("plain put", b"1"),
    "null-again": ("plain put remove", b"0"),
    "null-above": ("put plain", b"1"),
    "null-marker": ("put unlink", None),
    "renamed-from": ("put rename", None),
    "renamed-to": ("put arrive", b"1"),
    "renamed-to-and-removed": ("put arrive remove", b"0"),
}
"""By key, what happens in each step, and the content that is left. A put writes the number of its step.

`plain` and `unlink` put and delete while versioning is suspended. `remove` takes the newest version or marker."""


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Target:
    home = tmp_path_factory.mktemp("recipe")
    target = Target.folder(home / "target")
    with site(home / "site") as world, world.client() as client:
        s3, versions = s3_of(world), {key: list[str]() for key in STORIES}

        def perform(action: str, key: str, body: bytes) -> None:
            place = {"Bucket": "photos", "Key": key}
            match action:
                case "put" | "plain":
                    versions[key].append(s3.put_object(**place, Body=body).get("VersionId", "null"))
                case "empty":
                    perform("put", key, b"")
                case "delete" | "unlink":
                    versions[key].append(s3.delete_object(**place).get("VersionId", "null"))
                case "remove":
                    s3.delete_object(**place, VersionId=versions[key].pop())
                case "tag":
                    client.set_tags("photos", key, {"a": "b"}, version=versions[key][0])
                case "rename":
                    client.move("photos", key, "photos", "elsewhere", rename=True)
                case "arrive":
                    client.put("photos", "former", body)
                    backed_up(world)
                    client.move("photos", "former", "photos", key, rename=True)
                    versions[key].append(s3.head_object(**place)["VersionId"])

        client.create_bucket("photos", shards=1)
        succeed(world, *target.add)
        for number in range(4):
            for status in ("Suspended", "Enabled"):
                s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": status})
                for key, (story, _) in STORIES.items():
                    for action in story.split()[number : number + 1]:
                        if (action in ("plain", "unlink")) == (status == "Suspended"):
                            perform(action, key, b"%d" % number)
            backed_up(world)
        current = {entry.key: client.get("photos", entry.key).read() for entry in client.list("photos")}
    expected = {key: left for key, (_, left) in STORIES.items() if left is not None}
    assert current == {"elsewhere": b"0"} | expected
    for key in STORIES:
        (target.path(f"photos/{key}@") / ".DS_Store").touch()
    return target


@pytest.fixture(scope="module")
def folders(target: Target) -> dict[str, str]:
    return folders_by_the_manual(target)


@pytest.mark.parametrize("key", STORIES)
def test_the_recipe_gives_the_current_version_or_says_that_there_is_none(
    target: Target, folders: dict[str, str], key: str
) -> None:
    if (left := STORIES[key][1]) is not None:
        assert fetch_by_the_manual(target, folders[key]) == left
        return
    with pytest.raises(subprocess.CalledProcessError) as failed:
        fetch_by_the_manual(target, folders[key])
    assert b"deleted" in failed.value.stderr and not (target.home / "a.jpg").exists()


def test_the_recipe_does_not_claim_that_a_mistyped_folder_was_deleted(target: Target) -> None:
    with pytest.raises(subprocess.CalledProcessError) as failed:
        fetch_by_the_manual(target, f"{target.address}/photos/mistyped@")
    assert b"wrong folder" in failed.value.stderr and not (target.home / "a.jpg").exists()
