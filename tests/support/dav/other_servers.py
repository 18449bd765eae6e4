"""Apache's mod_dav, wsgidav and `rclone serve webdav`. Each serves an empty folder at /dav/, without a password."""

import json
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.dav.client import Dav
from tests.support.dav.programs import PATH, shell_with
from tests.support.ports import free_base
from tests.support.s3.programs import CLIENTS
from tests.support.waiting import wait_until


def apache(home: Path, port: int) -> list[str]:
    modules = "mpm_event", "authz_core", "dav", "dav_fs"
    (home / "conf").write_text(
        "".join(f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so\n" for name in modules)
        + f"""
        ServerName 127.0.0.1
        Listen 127.0.0.1:{port}
        User nobody
        Group nogroup
        PidFile pid
        ErrorLog errors
        DocumentRoot {home}
        DavLockDB {home}/locks
        DavDepthInfinity On
        FileETag INode MTime Size
        <Directory {home}/dav>
            Dav On
        </Directory>
        """
    )
    return ["apache2", "-d", str(home), "-f", "conf", "-DFOREGROUND"]


def wsgidav(home: Path, port: int) -> list[str]:
    settings = {
        "provider_mapping": {"/dav": f"{home}/dav"},
        "simple_dc": {"user_mapping": {"*": True}},
        "property_manager": True,
        "verbose": 1,
    }
    (home / "conf.json").write_text(json.dumps(settings))
    return ["wsgidav", "--host=127.0.0.1", f"--port={port}", f"--config={home}/conf.json"]


def rclone(home: Path, port: int) -> list[str]:
    return ["rclone", "serve", "webdav", str(home), f"--addr=127.0.0.1:{port}", "--log-file=/dev/null"]


@contextmanager
def serving(command: Callable[[Path, int], list[str]]) -> Iterator[Dav]:
    with shell_with() as shell:
        for folder in (shell.home, shell.home / "dav"):
            folder.mkdir(exist_ok=True)
            folder.chmod(0o777)  # Apache does not serve as root
        name, *arguments = command(shell.home, port := free_base(1))
        if not (program := shutil.which(name, path=f"{CLIENTS}/bin:{PATH}")):
            pytest.skip(f"{name} is missing; make test-deps clients installs it")
        dav = Dav(f"http://127.0.0.1:{port}", "")

        def answers() -> bool:
            assert server.poll() is None, f"{name} has ended"
            with suppress(OSError):
                return dav.ask("OPTIONS", "").status == 200
            return False

        # Apache signals its whole process group when it stops.
        with subprocess.Popen([program, *arguments], env=shell.environment, start_new_session=True) as server:
            try:
                wait_until(answers, f"the start of {name}")
                yield dav
            finally:
                server.terminate()
