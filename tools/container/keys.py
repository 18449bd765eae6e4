"""The entry point of compose.yaml: makes cluster.key and root.json in a volume that all containers share, unless they are
there, and then becomes `atoll ARGUMENT...` with these keys.

    python -m tools.container.keys DIR ARGUMENT...

Keys alone found nothing: that takes the consent of all machines (peer/runtime/machine/enrollment.py).
"""

import fcntl
import json
import os
import secrets
import sys
from collections.abc import Mapping
from pathlib import Path

from atoll.errors import AtollError, Invalid
from peer.base.rootkey import new_root_key
from peer.base.system import exists
from peer.runtime.local_keys import plain_file
from peer.storage.datadir import KEY_FILE, PEER_FILE, ROOT_FILE
from peer.storage.durable import write_file
from tools.clikit.exits import USAGE
from tools.clikit.session import keys_in

_ROOT = ("ATOLL_ROOT_ACCESS_KEY", "ATOLL_ROOT_SECRET_KEY")


def share(shared: Path, environment: Mapping[str, str]) -> dict[str, str]:
    """Fill `shared` where it lacks a key, and return the variables that give its keys to `atoll`.

    The keys of the container's own volume, ATOLL_DATA, come first: they are those of a cluster that exists.
    """
    own, given = Path(environment["ATOLL_DATA"]), [environment.get(name, "") for name in _ROOT]
    if any(given) and not all(given):
        raise Invalid(f"{' and '.join(_ROOT)} belong together; give both, or neither for a random key")
    lock = os.open(shared, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for name in (ROOT_FILE, KEY_FILE):
            if exists(own / name) and not exists(shared / name):
                write_file(shared / name, plain_file(own / name, {"cluster_key_file": shared / KEY_FILE}))
        if not exists(shared / KEY_FILE):
            access, secret = given if all(given) else new_root_key()
            write_file(shared / ROOT_FILE, json.dumps({"access_key": access, "secret_key": secret}).encode())
            write_file(shared / KEY_FILE, secrets.token_hex(32).encode() + b"\n")
    finally:
        os.close(lock)
    # Only founding needs the shared root key. The user's comes first, or the second start would see a changed key.
    is_needed = exists(shared / ROOT_FILE) and not (any(given) or exists(own / PEER_FILE))
    found = keys_in(shared / ROOT_FILE) if is_needed else ()
    return {"ATOLL_CLUSTER_KEY_FILE": str(shared / KEY_FILE), **dict(zip(_ROOT, found, strict=False))}


def main() -> int:
    try:
        variables = share(Path(sys.argv[1]), os.environ)
    except (AtollError, OSError) as problem:
        print(f"atoll: {problem}", file=sys.stderr)
        return USAGE
    os.execvpe("atoll", ["atoll", *sys.argv[2:]], os.environ | variables)


if __name__ == "__main__":
    raise SystemExit(main())
