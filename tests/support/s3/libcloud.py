"""`python -I tests/support/s3/libcloud.py WORK DRIVER BUCKET FOLDER` runs work with Libcloud, which is installed in
`.venv-clients`.

DRIVER is "s3" or "minio". Endpoint and keys come from the environment, as `atoll env` prints them.
"""

import os
import sys
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit


def driver(name: str) -> Any:
    from libcloud.storage.providers import get_driver

    url = urlsplit(os.environ["AWS_ENDPOINT_URL"])
    key = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
    return get_driver(name)(*key, host=url.hostname, port=url.port, secure=url.scheme == "https")


def upload(storage: Any, bucket: str, tree: Path) -> None:
    """Make the bucket, and store each file twice: at once under `whole/`, and as a stream in parts under `parts/`."""
    container = storage.create_container(bucket)
    extra = {"content_type": "text/plain", "meta_data": {"color": "red"}}
    for path in filter(Path.is_file, tree.rglob("*")):
        name = path.relative_to(tree)
        container.upload_object(str(path), f"whole/{name}", extra=extra)
        with path.open("rb") as file:
            container.upload_object_via_stream(file, f"parts/{name}", extra=extra)


def download(storage: Any, bucket: str, folder: Path) -> None:
    """Copy all objects into the folder, and check their metadata and a range of each."""
    assert bucket in [container.name for container in storage.list_containers()]
    for listed in storage.get_container(bucket).list_objects():
        path = folder / listed.name
        path.parent.mkdir(parents=True, exist_ok=True)
        assert listed.download(str(path))
        found = storage.get_object(bucket, listed.name)
        assert (found.hash, found.meta_data) == (listed.hash, {"color": "red"})
        if listed.size:
            assert b"".join(found.range_as_stream(3, 9)) == path.read_bytes()[3:9]


def remove(storage: Any, bucket: str, _: Path) -> None:
    """Remove the unfinished uploads, and the objects under `whole/`."""
    container = storage.get_container(bucket)
    storage.ex_cleanup_all_multipart_uploads(container)
    for listed in container.list_objects(prefix="whole/"):
        assert listed.delete()


WORKS = {work.__name__: work for work in (upload, download, remove)}

if __name__ == "__main__":
    WORKS[sys.argv[1]](driver(sys.argv[2]), sys.argv[3], Path(sys.argv[4]))
