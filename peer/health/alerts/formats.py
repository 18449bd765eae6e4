"""Builds the HTTP request for an alert in the format of the service behind a webhook, which is recognised by its URL.

ALERT-5  No text in a message becomes markup or a mention.
ALERT-6  No alert counts as a successful ping at Healthchecks, where it would hide a missing heartbeat.
"""

import html
import re
from typing import Final
from urllib.parse import SplitResult, parse_qsl, urlencode, urlsplit

from atoll.errors import Invalid
from peer.health.alerts.message import Message

Body = dict[str, object]
MAX_TEXT_BYTES: Final = 3800
"""ntfy accepts 4,096 bytes, and Telegram as many characters."""
MAX_DISCORD_BYTES: Final = 1900
"""Discord accepts 2,000 characters."""
_HEALTHCHECKS_URL: Final = re.compile(
    r"(?:hc-ping\.com|.+/ping)/(?:[0-9a-f-]{36}|[\w-]{22}/[\w-]+)(?P<signal>/(?:fail|log|start|\d+))?"
)
_REFUSALS: Final = {
    rb"OK \(not found\)": "it knows no check with this URL; copy the ping URL again",  # healthchecks.io
    rb"OK \(rate limited\)": "it ignored the message, as it gets too many",
    rb"Webhook message delivery failed|Microsoft Teams endpoint returned": "Teams did not deliver the message",
    rb'\s*\{\s*"ok"\s*:\s*false': 'it answered "ok": false',  # the APIs of Slack and Telegram
}
"""Patterns for the start of a response body that reports a failure despite status 2xx, each with the problem to show."""


def refusal_in(answer: bytes) -> str:
    """The problem that a 2xx response reports, or "". The response is never quoted, as it may repeat the secret URL."""
    return next((problem for pattern, problem in _REFUSALS.items() if re.match(pattern, answer)), "")


def truncate(text: str, max_bytes: int = MAX_TEXT_BYTES) -> str:
    """A truncated text ends with a note, which takes another 32 bytes."""
    if len(text.encode()) <= max_bytes:
        return text
    return text.encode()[:max_bytes].decode(errors="ignore") + "…\n`atoll status` has the rest."


def request_for(url: str, title: str, text: str, message: Message) -> tuple[str, Body]:
    """Return the URL to post to, and the JSON body. Raises Invalid if `url` lacks what its service needs."""
    parts, full_text = urlsplit(url), f"{title}\n{text}"
    host, path, query = parts.hostname or "", parts.path.rstrip("/"), dict(parse_qsl(parts.query))
    slack: Body = {"text": html.escape(full_text, quote=False), "mrkdwn": False}
    generic = slack | {"title": title, "message": text, "begun": message.begun, "over": message.over}
    if host == "hooks.slack.com":
        return url, slack
    if host == "chat.googleapis.com":
        return url, {"text": _code_block(full_text)}
    if re.fullmatch(r"(\w+\.)?discord(app)?\.com/api(/v\d+)?/webhooks/\d+/[\w-]+", host + path):
        # Without `wait`, Discord also confirms a message that it drops.
        body: Body = {"content": _code_block(full_text, MAX_DISCORD_BYTES), "allowed_mentions": {"parse": []}}
        return _with_query(parts, query | {"wait": "true"}), body
    if re.fullmatch(r"/bot\d+:[\w-]+/sendmessage", path.lower()):
        return _with_query(parts, {}), _telegram_body(query, truncate(full_text))
    # The following URLs might also belong to the operator's own program, so they get the generic fields, too.
    if path.endswith("/triggers/manual/paths/invoke"):  # Teams Workflows
        return url, generic | _teams_body(full_text)
    if re.search(r"/hooks/[a-z0-9]{26}$", path):  # Mattermost
        return url, generic | {"text": _code_block(full_text)}
    if check := _HEALTHCHECKS_URL.fullmatch(host + path):
        path = path.removesuffix(check["signal"] or "") + ("/fail" if message.begun else "/log")  # ALERT-6
        return parts._replace(path=path).geturl(), generic
    if host == "ntfy.sh" and query.keys().isdisjoint({"tpl", "template", "x-template"}):
        # A template makes ntfy show the title and message instead of the raw JSON.
        return _with_query(parts, {"tpl": "yes", "t": "{{.title}}", "m": "{{.message}}"} | query), generic
    return url, generic


def _with_query(parts: SplitResult, query: dict[str, str]) -> str:
    return parts._replace(query=urlencode(query)).geturl()


def _code_block(text: str, max_bytes: int = MAX_TEXT_BYTES) -> str:
    """Backticks would end the block, and some services expand `<...>` even inside of one (ALERT-5)."""
    inside = truncate(text.replace("<", "\N{FULLWIDTH LESS-THAN SIGN}"), max_bytes).replace("`", "'")
    return f"```\n{inside}\n```"


def _telegram_body(query: dict[str, str], text: str) -> Body:
    """Telegram finds mentions even in plain text, but not inside `pre` (ALERT-5)."""
    if "chat_id" not in query:
        raise Invalid("its URL names no chat; append ?chat_id= and the chat's number")
    options = {name: value for name, value in query.items() if name != "parse_mode"}
    block = {"type": "pre", "offset": 0, "length": len(text.encode("utf-16-le")) // 2}
    return {**options, "text": text, "entities": [block]}


def _teams_body(text: str) -> Body:
    """An Adaptive Card. Unlike a TextBlock, a TextRun has no Markdown (ALERT-5)."""
    runs = [{"type": "TextRun", "text": line} for line in text.splitlines() if line]
    blocks = [{"type": "RichTextBlock", "inlines": [run]} for run in runs]
    card = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": blocks,
    }
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return {"type": "message", "attachments": [attachment]}
