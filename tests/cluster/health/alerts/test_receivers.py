"""The option `--alert`, and what its webhooks get. A webhook's URL is shown nowhere."""

import asyncio
import ipaddress
import json
from pathlib import Path

import pytest

from atoll.errors import StartupError
from peer.health.alerts.message import Message
from peer.health.alerts.receivers import Receiver, addresses_in, body_of
from peer.network.outgoing import guard
from peer.runtime.settings import PEER_FILE, PeerConfig, remembered
from tests.support.api.webhook_world import Hook
from tests.support.cli.runner import Atoll, started_peers
from tests.support.ports import free_port

URL = "http://127.0.0.1:1/SECRET"


def sent(url: str, message: Message) -> str:
    return asyncio.run(Receiver(url, None, "nas").send(message, 1))


def test_receivers_are_separated_by_commas_or_lines_and_may_be_in_a_file(tmp_path: Path) -> None:
    (tmp_path / "to").write_text(f"ann@example.org\n{URL}\n")
    for option in (f"ann@example.org,{URL}, ann@example.org", str(tmp_path / "to")):
        assert addresses_in(option, mails=True) == ["ann@example.org", URL]
    assert addresses_in("off", mails=False) == addresses_in("", mails=False) == []


@pytest.mark.parametrize(
    "option",
    [
        *(
            "SECRET",
            "localhost/SECRET",
            "ftp://localhost/SECRET",
            "http://me:SECRET@localhost/",
            f"{URL},SECRET",
        ),
        *("http://[SECRET", "/no/such/SECRET", "/dev/null", ",", "SECRET@example.org"),
        ",".join(f"{URL}{number}" for number in range(17)),
    ],
)
def test_a_wrong_option_is_refused_without_being_quoted(option: str) -> None:
    with pytest.raises(StartupError, match="--alert") as raised:
        addresses_in(option, mails=False)
    assert "SECRET" not in str(raised.value)


def test_a_file_may_have_comments_and_come_from_windows(tmp_path: Path) -> None:
    file, text = (
        tmp_path / "to",
        f"# on call: Zoë, Bo\r\n#ann@example.org\r\n{URL} # chat\r\nb#o@example.org,#x",
    )
    file.write_text(text, "utf-8-sig")
    assert addresses_in(str(file), mails=True) == [URL, "b#o@example.org"]
    file.write_text(text, "utf-16")
    with pytest.raises(StartupError, match="save it as UTF-8"):
        addresses_in(str(file), mails=True)


def test_an_address_may_keep_the_quotes_that_the_manual_gives_it(tmp_path: Path) -> None:
    file, ntfy = tmp_path / "to", "https://example.org/topic?tpl=yes&t={{.title}}"
    file.write_text(f"'{ntfy}'\n\"{URL}\",o'neill@example.org")
    assert addresses_in(str(file), mails=True) == [ntfy, URL, "o'neill@example.org"]


def test_flag_variable_and_file_name_the_same_receivers_which_are_not_printed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    atoll, started = Atoll(tmp_path, monkeypatch), started_peers(monkeypatch)
    line, both = ("peer", "--data", str(tmp_path / "new"), "--found"), f"ann@example.org,{URL}"
    (tmp_path / "atoll.toml").write_text(f'[peer]\nalert = ["ann@example.org", "{URL}"]')
    atoll(*line, "--alert", "ann@example.org", "--alert", URL)
    atoll("--config", str(tmp_path / "atoll.toml"), *line)
    monkeypatch.setenv("ATOLL_ALERT", both)
    atoll(*line)
    assert [config.alert for config in started] == [both] * 3
    assert "SECRET" not in atoll(*line, "--print-config").out + repr(started)


def test_the_option_is_remembered_and_not_quoted_if_that_is_damaged(tmp_path: Path) -> None:
    (tmp_path / PEER_FILE).write_text(json.dumps(PeerConfig(data=tmp_path, alert=URL).to_json()))
    assert remembered(tmp_path)["alert"] == URL
    (tmp_path / PEER_FILE).write_text(json.dumps({"alert": [URL]}))
    with pytest.raises(StartupError) as raised:
        remembered(tmp_path)
    assert "SECRET" not in str(raised.value)


def test_names_stay_text_and_a_long_message_is_cut_for_ntfy() -> None:
    message = Message("<!channel>\r\nBcc: x", ["/mnt/a&b\x1b[2J\udcff", *["ü" * 100] * 100], ["down a"])
    with Hook() as hook:
        assert sent(hook.url, message) == ""
    body = hook.got[0].body
    assert body["title"] == r"Atoll at nas: <!channel>\r\nBcc: x" and body["begun"] == ["down a"]
    assert body["text"].startswith("Atoll at nas: &lt;!channel&gt;") and "a&amp;b" in body["text"]
    assert body["message"].startswith(r"/mnt/a&b\x1b[2J\xff") and len(body["message"].encode()) <= 4096


def test_slack_gets_only_the_fields_that_it_documents() -> None:
    """Nothing is sent."""
    body = body_of("https://hooks.slack.com/services/T0/B0/X", "a", "b > c", Message("a", []))
    assert json.loads(body) == {"text": "a\nb &gt; c", "mrkdwn": False}


def test_a_failure_is_reported_without_the_url_and_the_guard_applies(monkeypatch: pytest.MonkeyPatch) -> None:
    with Hook() as hook:
        hook.refuses = True
        problems = [
            sent(f"{url}/SECRET", Message("a", [])) for url in (hook.url, f"http://127.0.0.1:{free_port()}")
        ]
        monkeypatch.setattr(guard, "METADATA", {ipaddress.ip_address("127.0.0.1")})
        problems.append(sent(f"{hook.url}/SECRET", Message("a", [])))
    assert all(problems) and "SECRET" not in str(problems) and "metadata" in problems[2] and hook.refused == 1
