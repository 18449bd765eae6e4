"""The request that a webhook gets for an alert. A service is recognised by its URL. Pure.

ALERT-5  No text in a message becomes markup or a mention.
ALERT-6  No alert counts as a sign of life at Healthchecks.
"""

from __future__ import annotations

import html
import re
from typing import Final
from urllib.parse import SplitResult, parse_qsl, urlencode, urlsplit

from peer.alerts.message import Message
from peer.errors import Invalid

Body = dict[str, object]
MAX_TEXT_BYTES: Final = 3800
"""ntfy takes 4,096 bytes, Telegram as many characters."""
MAX_DISCORD_BYTES: Final = 1900
"""Discord takes 2,000 characters."""
_CHECK: Final = re.compile(
    r"(?:hc-ping\.com|.+/ping)/(?:[0-9a-f-]{36}|[\w-]{22}/[\w-]+)(?P<signal>/(?:fail|log|start|\d+))?"
)
_REFUSALS: Final = {
    rb"OK \(not found\)": "it knows no check with this URL; copy the ping URL again",  # healthchecks.io
    rb"OK \(rate limited\)": "it ignored the message, as it gets too many",
    rb"Webhook message delivery failed|Microsoft Teams endpoint returned": "Teams did not deliver the message",
    rb'\s*\{\s*"ok"\s*:\s*false': 'it answered "ok": false',  # the APIs of Slack and Telegram
}


def refusal_in(answer: bytes) -> str:
    """The problem that a service tells in spite of status 2xx, or "". It quotes nothing, as answers may repeat the URL."""
    return next((problem for start, problem in _REFUSALS.items() if re.match(start, answer)), "")


def cut(text: str, max_bytes: int = MAX_TEXT_BYTES) -> str:
    """The start of a long text, followed by a note of 32 bytes."""
    if len(text.encode()) <= max_bytes:
        return text
    return text.encode()[:max_bytes].decode(errors="ignore") + "…\n`atoll status` has the rest."


def request_for(url: str, title: str, text: str, message: Message) -> tuple[str, Body]:
    """The URL to post to, and the JSON. Raises Invalid if `url` lacks what its service needs."""
    parts, both = urlsplit(url), f"{title}\n{text}"
    host, path, query = parts.hostname or "", parts.path.rstrip("/"), dict(parse_qsl(parts.query))
    slack: Body = {"text": html.escape(both, quote=False), "mrkdwn": False}
    general = slack | {"title": title, "message": text, "begun": message.begun, "over": message.over}
    if host == "hooks.slack.com":
        return url, slack
    if host == "chat.googleapis.com":
        return url, {"text": _code_block(both)}
    if re.fullmatch(r"(\w+\.)?discord(app)?\.com/api(/v\d+)?/webhooks/\d+/[\w-]+", host + path):
        # Without `wait`, Discord also confirms a message that it drops.
        body: Body = {"content": _code_block(both, MAX_DISCORD_BYTES), "allowed_mentions": {"parse": []}}
        return _with_query(parts, query | {"wait": "true"}), body
    if re.fullmatch(r"/bot\d+:[\w-]+/sendmessage", path.lower()):
        return _with_query(parts, {}), _telegram(query, cut(both))
    # These paths could be those of the operator's own program, so the general fields stay.
    if path.endswith("/triggers/manual/paths/invoke"):
        return url, general | _teams(both)
    if re.search(r"/hooks/[a-z0-9]{26}$", path):  # Mattermost
        return url, general | {"text": _code_block(both)}
    if check := _CHECK.fullmatch(host + path):
        path = path.removesuffix(check["signal"] or "") + ("/fail" if message.begun else "/log")  # ALERT-6
        return parts._replace(path=path).geturl(), general
    if host == "ntfy.sh" and query.keys().isdisjoint({"tpl", "template", "x-template"}):
        return _with_query(parts, {"tpl": "yes", "t": "{{.title}}", "m": "{{.message}}"} | query), general
    return url, general


def _with_query(parts: SplitResult, query: dict[str, str]) -> str:
    return parts._replace(query=urlencode(query)).geturl()


def _code_block(text: str, max_bytes: int = MAX_TEXT_BYTES) -> str:
    """Backticks would end the block, and some services replace `<...>` before they look for blocks (ALERT-5)."""
    inside = cut(text.replace("<", "\N{FULLWIDTH LESS-THAN SIGN}"), max_bytes).replace("`", "'")
    return f"```\n{inside}\n```"


def _telegram(query: dict[str, str], text: str) -> Body:
    """Telegram finds mentions even in plain text, but not inside `pre` (ALERT-5)."""
    if "chat_id" not in query:
        raise Invalid("its URL names no chat; append ?chat_id= and the chat's number")
    options = {name: value for name, value in query.items() if name != "parse_mode"}
    block = {"type": "pre", "offset": 0, "length": len(text.encode("utf-16-le")) // 2}
    return {**options, "text": text, "entities": [block]}


def _teams(text: str) -> Body:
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
