"""The recipes of docs/sso.md, run as they are written against a real Keycloak."""

import html
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from tests import ROOT
from tests.support.accounts.provider import Browser
from tests.support.cluster.world import ClusterWorld
from tests.support.documents import fences
from tests.support.ports import free_port
from tests.support.s3.programs import CLIENTS
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.outside, pytest.mark.xdist_group("keycloak")]

PEOPLE = {"ada": "/admins", "sam": "/staff", "lia": "/staff/lab", "gus": "/guests/admins", "tom": "/admins"}
REALM = {
    "realm": "company", "enabled": True,
    "groups": [
        {"name": "admins"}, {"name": "staff", "subGroups": [{"name": "lab"}]},
        {"name": "guests", "subGroups": [{"name": "admins"}]},
    ],
    "users": [
        {
            "id": name, "username": name, "enabled": True, "groups": [group], "email": f"{name}@example.org",
            "firstName": name, "lastName": name, "credentials": [{"type": "password", "value": "words"}],
        }
        for name, group in PEOPLE.items()
    ],
}  # fmt: skip
SHELL = """
kcadm.sh() { "$DIST/bin/kcadm.sh" "$@" --config kcadm.json; }
atoll() {
    if [ "$1 $2" = "provider set" ]; then set -- "$@" --local; fi
    "$PYTHON" -m tools.cli "$@" || [ "$1 $?" = "doctor 10" ]
}
"""
"""All that differs from the manual: kcadm keeps its token here, Keycloak is on loopback, and the doctor may warn."""


@dataclass
class KeycloakSso:
    world: ClusterWorld
    home: Path
    url: str

    def run(self, lines: str) -> str:
        assert "https://" not in lines
        access, secret = self.world.credentials
        told = {
            "KEYCLOAK": self.url, "ATOLL": self.world.api_url(), "KC_CLI_PASSWORD": "admin", "PYTHON": sys.executable,
            "DIST": str(CLIENTS / "keycloak"), "ATOLL_ENDPOINT": self.world.api_url(), "ATOLL_ACCESS_KEY": access,
            "ATOLL_SECRET_KEY": secret, "ATOLL_CONFIG_HOME": str(self.home), "PATH": os.environ["PATH"],
        }  # fmt: skip
        done = subprocess.run(
            ["bash", "-ec", SHELL + lines],
            cwd=self.home,
            env=told,
            capture_output=True,
            text=True,
            timeout=600,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def sign_in(self, name: str) -> str:
        """The session's token; "" if either side refuses."""
        browser = Browser()
        place, page = f"{self.world.api_url()}/v1/auth/sso?provider=company", b""
        while place.startswith("http"):
            place, page = browser.ask(place)
            if form := re.search(r'id="kc-form-login".*?action="(.*?)"', page.decode(), re.DOTALL):
                place, _ = browser.ask(
                    html.unescape(form[1]), urlencode({"username": name, "password": "words"})
                )
        return next((one for key, one in browser.cookies.items() if re.match("atoll(?!-sso)", key)), "")

    def me(self, token: str) -> Any:
        return self.world.call("GET", "/v1/auth/me", headers={"Authorization": f"Bearer {token}"})

    def problems(self) -> list[str]:
        return list(self.world.json_of("/v1/providers?check=true")["providers"][0]["problems"])


def recipe(*marks: str) -> str:
    blocks = fences(ROOT / "docs" / "sso.md", "sh")
    return "".join(next(one for one in blocks if mark in one) for mark in marks)


@pytest.fixture(scope="module")
def keycloak(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    if not (CLIENTS / "keycloak" / "bin").exists() or not shutil.which("java"):
        pytest.skip("Keycloak is missing; with Java and Maven, make clients installs it")
    home = shutil.copytree(
        CLIENTS / "keycloak", tmp_path_factory.mktemp("keycloak") / "dist"
    )  # it writes there
    admin = {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": "admin"}
    port = free_port()
    with (home / "log").open("w") as log:
        command = [home / "bin" / "kc.sh", "start-dev", "--http-host=127.0.0.1", f"--http-port={port}"]
        server = subprocess.Popen(
            command, env=os.environ | admin, stdout=log, stderr=log, start_new_session=True
        )

        def answers() -> bool:
            assert server.poll() is None, (home / "log").read_text()
            with suppress(OSError):
                return b"public_key" in Browser().ask(f"http://127.0.0.1:{port}/realms/master")[1]
            return False

        try:
            wait_until(answers, "Keycloak answers", 900)
            yield f"http://127.0.0.1:{port}"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
            server.wait()
            shutil.rmtree(home)


@pytest.fixture(scope="module")
def site(keycloak: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[KeycloakSso]:
    with ClusterWorld(tmp_path_factory.mktemp("sso"), 1, replicas=1) as world:
        site = KeycloakSso(world, tmp_path_factory.mktemp("desk"), keycloak)
        (site.home / "realm.json").write_text(json.dumps(REALM))
        site.run(recipe("config credentials").splitlines()[0] + "\nkcadm.sh create realms -f realm.json")
        assert "fits its settings" in site.run(recipe("config credentials", "atoll doctor"))
        yield site


def test_groups_and_subgroups_get_their_rights(site: KeycloakSso) -> None:
    for name, rights in {
        "ada": ("operators", "operator"),
        "sam": ("team", "user"),
        "lia": ("team", "user"),
    }.items():
        assert site.sign_in(name)
        user = site.world.json_of(f"/v1/users/{name}")
        assert (user["tenant"], user["role"]) == rights
    assert not site.sign_in("gus")


def test_a_scope_groups_that_the_client_lacks_keeps_nobody_out(site: KeycloakSso) -> None:
    site.run("kcadm.sh create client-scopes -r company -s name=groups -s protocol=openid-connect")
    assert site.sign_in("sam") and not site.problems()
    site.run("atoll provider set company --scope profile")
    assert site.sign_in("sam") and not site.problems()
    site.run("atoll provider set company --scope groups")
    assert not site.sign_in("sam") and "refuses one of the scopes" in site.problems()[0]
    site.run("atoll provider set company --scope ''")


def test_a_service_account_gets_a_temporary_key(site: KeycloakSso) -> None:
    site.run(recipe("clientId=nightly"))
    secret = (site.home / "nightly.txt").read_text().strip()
    form = urlencode({"grant_type": "client_credentials", "client_id": "nightly", "client_secret": secret})
    token = json.loads(Browser().ask(f"{site.url}/realms/company/protocol/openid-connect/token", form)[1])
    asked = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "RoleSessionName": "job"}
    form = urlencode(asked | {"WebIdentityToken": token["access_token"]})
    assert b"<SessionToken>" in Browser().ask(f"{site.world.place(0).s3_url}/", form)[1]


def test_the_key_of_a_person_whom_keycloak_has_disabled_lapses(site: KeycloakSso) -> None:
    session = site.sign_in("tom")
    made = site.world.call("POST", "/v1/keys", b"{}", {"Authorization": f"Bearer {session}"}).json
    key = f"{made['access_key']}:{made['secret_key']}"
    site.run("kcadm.sh update users/tom -r company -s enabled=false")
    assert not site.sign_in("tom") and site.me(key).status == 200
    site.run("atoll provider set company --lapse 1m")
    wait_until(lambda: site.me(key).status == 403, "the key lapses", 120)
    assert site.me(session).status == 401
    site.run("atoll provider delete company --yes")
    assert site.me(key).status == 403
    site.run("kcadm.sh update users/tom -r company -s enabled=true")
    site.run(recipe("atoll doctor").partition("\n")[2] + "atoll provider set company --lapse 1m")
    assert site.me(key).status == 403
    assert site.sign_in("tom") and site.me(key).status == 200
    site.run("atoll provider set company --lapse 7d")
