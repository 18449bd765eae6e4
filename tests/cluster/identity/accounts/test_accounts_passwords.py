"""Passwords may have any characters, and a session alone is not enough to change second factors."""

import asyncio
import json
import secrets

import pytest

from atoll.errors import Invalid
from peer.identity.accounts.signin.passwords import MAX_PASSWORD_BYTES, Argon2, check_password
from tests.support.cluster.world import Answer, ClusterWorld

PASSWORD = "correct horse"


def test_every_character_of_a_password_counts_up_to_the_length_limit() -> None:
    """Goal: every character of a password counts, up to MAX_PASSWORD_BYTES. An accent typed as a character of its own
    makes no difference."""

    async def scenario() -> None:
        hasher = Argon2()
        long = "Zoë 馬 🐎 " + "x" * (MAX_PASSWORD_BYTES - 21)
        assert len(long.encode()) > MAX_PASSWORD_BYTES - 10 and check_password(long) == long
        hashed = await hasher.hash(long)
        assert hashed.startswith("$argon2id$") and "m=19456,t=2,p=1" in hashed
        assert await hasher.matches(hashed, long.replace("ë", "e\u0308"))
        for other in (long[:-1], long + "x", long.lower(), ""):
            assert not await hasher.matches(hashed, other)

    asyncio.run(scenario())
    for allowed in ("        ", "aaaaaaaa", "\u0000" * 8):
        assert check_password(allowed) == allowed
    for wrong in ("seven 7", "x" * (MAX_PASSWORD_BYTES + 1)):
        with pytest.raises(Invalid):
            check_password(wrong)


def test_adding_or_removing_a_second_factor_needs_the_password(cluster: ClusterWorld) -> None:
    """Goal: adding or removing a second factor needs the password as well as a session."""

    def post(path: str, body: dict[str, str], token: str = "") -> Answer:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return cluster.call("POST", f"/v1/auth/{path}", json.dumps(body).encode(), headers, authorised=False)

    account = {"user": f"fay-{secrets.token_hex(4)}", "password": PASSWORD}
    assert post("register", account).status == 201
    token = post("login", account).json["token"]
    for verb in ("begin", "remove"):
        refused = post(f"factors/{verb}", {"kind": "totp", "password": "wrong"}, token)
        assert (refused.status, refused.code) == (403, "InvalidCredentials")
    assert post("factors/begin", {"kind": "totp", "password": PASSWORD}, token).status == 200
