"""Parses Markdown into a tree in JSON, of which the page makes elements (`web/drive/preview/markdown.js`).

The tree is a list of nodes. A node is a text, or `[tag, attributes, children]`. Of HTML in the source only the text, the
line breaks and the pictures are kept. Addresses are as the author wrote them: the page judges them.
"""

import codecs
import contextlib
import json
import re
from collections.abc import Sequence
from html.parser import HTMLParser
from typing import Any, Final

from markdown_it import MarkdownIt
from markdown_it.token import Token

from peer.gateway.console.previews.kinds import Size, TooLarge

type Nodes = list[Any]

MOST_NODES: Final = 100_000
_FRONT_MATTER: Final = re.compile(r"---\r?\n([\w-]+:.*?\n)---\r?\n", re.DOTALL)
_TASK: Final = re.compile(r"\[([ xX])\] ")
_CODECS: Final = {
    name: codecs.lookup(name) for name in ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "cp1252")
}


class _Parser(MarkdownIt):
    def normalizeLink(self, url: str) -> str:  # noqa: N802
        return url

    def normalizeLinkText(self, link: str) -> str:  # noqa: N802
        return link


_PARSER: Final = _Parser("commonmark", {"html": True}).enable(["table", "strikethrough"])


def make(data: bytes, size: Size) -> bytes:
    text = _decoded(data)
    if front := _FRONT_MATTER.match(text):
        text = text[front.end() :]
    tokens = _PARSER.parse(text)
    if sum(1 + len(token.children or ()) for token in tokens) > MOST_NODES:
        raise TooLarge
    before = [["pre", {}, [front[1]]]] if front else []
    return json.dumps(before + _nodes(tokens), ensure_ascii=False, separators=(",", ":")).encode(
        errors="replace"
    )


def _decoded(data: bytes) -> str:
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return _CODECS["utf-16"].decode(data, "replace")[0]
    if 0 in (sample := data[:4096]):
        little = sample[1::2].count(0) > sample[::2].count(0)
        return _CODECS["utf-16-le" if little else "utf-16-be"].decode(data, "replace")[0]
    with contextlib.suppress(UnicodeDecodeError):
        return _CODECS["utf-8-sig"].decode(data)[0]
    return _CODECS["cp1252"].decode(data, "replace")[0]


def _nodes(tokens: Sequence[Token]) -> Nodes:
    opened: list[Nodes] = [[]]
    for at, token in enumerate(tokens):
        if token.hidden:  # a paragraph in a tight list
            continue
        if token.nesting > 0:
            children: Nodes = []
            opened[-1].append([token.tag, _attributes(token), children])
            opened.append(children)
        elif token.nesting < 0:
            opened.pop()
        else:
            leaves = _leaves(token)
            begins_item = token.type == "inline" and at >= 2 and tokens[at - 2].type == "list_item_open"
            if begins_item and leaves and isinstance(leaves[0], str) and (task := _TASK.match(leaves[0])):
                leaves[:1] = [
                    ["task", {"done": task[1] != " "}, []],
                    *filter(None, [leaves[0][task.end() :]]),
                ]
            opened[-1] += leaves
    return opened[0]


def _attributes(token: Token) -> dict[str, Any]:
    told = dict(token.attrs)
    if style := told.pop("style", ""):
        told["align"] = str(style).removeprefix("text-align:")
    return told


def _leaves(token: Token) -> Nodes:
    match token.type:
        case "inline":
            return _nodes(token.children or ())
        case "softbreak":
            return ["\n"]
        case "hardbreak" | "hr":
            return [[token.tag, {}, []]]
        case "code_inline":
            return [["code", {}, [token.content]]]
        case "fence" | "code_block":
            return [["pre", {}, [token.content]]]
        case "image":
            return [["img", {"src": token.attrs["src"], "alt": token.content}, []]]
        case "html_inline":
            return _Html(token.content).nodes
        case "html_block":
            nodes = _Html(token.content).nodes
            return [["p", {}, nodes]] if any(not isinstance(one, str) or one.strip() for one in nodes) else []
    return [token.content] if token.content else []


class _Html(HTMLParser):
    """What a reader would see of a piece of HTML."""

    def __init__(self, source: str) -> None:
        super().__init__()
        self.nodes: Nodes = []
        self._unseen = False
        self.feed(source)
        self.close()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._unseen = tag in ("script", "style")
        if tag == "img":
            self.nodes.append(["img", {name: dict(attrs).get(name) or "" for name in ("src", "alt")}, []])
        elif tag == "br" or (
            tag in ("p", "div", "li", "tr") and any(str(one).strip() for one in self.nodes[-2:])
        ):
            self.nodes.append(["br", {}, []])
        elif tag in ("td", "th"):
            self.nodes.append(" ")

    def handle_endtag(self, tag: str) -> None:
        self._unseen = False

    def handle_data(self, data: str) -> None:
        if not self._unseen:
            self.nodes.append(data)
