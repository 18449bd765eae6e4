"""No message repeats the secret in a URL, and files with secrets may come from Windows."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest

from atoll.client.protocol.peers import normal_url
from atoll.errors import AtollError, StartupError
from peer.identity.accounts.mail.hook import CodeHook
from peer.identity.oidc.remote import refusal_of
from peer.network.outgoing.guard import Resolver, check_target, check_url
from peer.network.outgoing.webhook import problem_of
from peer.runtime import masterkeys
from peer.runtime.preflight import refuse_options
from peer.runtime.settings import PeerConfig
from tests.support.cli.runner import Atoll


def refusal(call: Any, *arguments: Any, **options: Any) -> str:
    with pytest.raises((AtollError, StartupError)) as raised:
        call(*arguments, **options)
    return str(raised.value)


@pytest.mark.parametrize(
    "password", ["SECRET", "SECRET/SECRET", "1#SECRET", "a?SECRET", "@SECRET", "[SECRET", "SECRET\r"]
)
def test_a_url_with_a_password_is_refused_without_it(tmp_path: Path, password: str) -> None:
    rest = f"://ann:{password}@localhost"
    said = [
        refusal(lambda: refuse_options(PeerConfig(data=tmp_path, smtp=f"smtp{rest}"))),
        refusal(PeerConfig, data=tmp_path, public_url=f"http{rest}"),
        refusal(check_url, f"http{rest}"),
        refusal(normal_url, f"http{rest}"),
        refusal_of(f"http{rest}", False),
    ]
    assert "SECRET" not in str(said)


def test_the_path_of_a_webhook_is_not_shown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    user: Any = SimpleNamespace(name="ann", phone="")
    url = "http://127.0.0.1:port/SECRET@SECRET"
    options = ("--code-hook", url, "--smtp", "smtp://ann:a/SECRET@localhost", "--print-config")
    said = [
        refusal(check_url, url),
        refusal(asyncio.run, check_target("http://127.0.0.1/SECRET", False, Resolver())),
        refusal(asyncio.run, CodeHook(url).send(user, "0")),
        refusal(CodeHook, f"send '{url}"),
        *(refusal(PeerConfig, data=tmp_path, **{name: f"{url}\0"}) for name in ("code_hook", "alert")),
        problem_of(aiohttp.ClientOSError(32, f"Can not write request body for {url}")),
        Atoll(tmp_path, monkeypatch)("peer", "--data", str(tmp_path / "new"), "--found", *options).out,
    ]
    assert all(said) and "SECRET" not in str(said)


def test_master_keys_may_be_saved_on_windows(tmp_path: Path) -> None:
    file, text = tmp_path / "key", f"# Zoë's\r\n{'ab' * 32}\r\n"
    for source in ({"encryption_key_file": file}, {"encryption_key_command": f"cat {file}"}):
        config = PeerConfig(data=tmp_path / "data", **source)
        file.write_text(text, "utf-8-sig")
        assert masterkeys.read(config) == [b"\xab" * 32]
        file.write_text(text, "utf-16")
        assert "save it as UTF-8" in refusal(masterkeys.read, config)
