"""The page that a share link opens for people: a file, a folder, the question for a password, or why the link opens
nothing.

It has no script and loads nothing from another address, so it also works where only the links can be reached. Every name
in it is escaped.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import cache
from html import escape
from importlib import resources
from typing import Final, NamedTuple
from urllib.parse import quote

from peer.console.bidi import visible

STYLES: Final = ("tokens", "base", "link")
PICTURE, FILM, SOUND, PAGE, TEXT = "picture", "film", "sound", "page", "text"
ICONS: Final = {PICTURE: "image", FILM: "film", SOUND: "music", TEXT: "text"}
PICTURES: Final = frozenset(
    f"image/{one}" for one in ("png", "jpeg", "gif", "webp", "avif", "bmp", "svg+xml")
)
READABLE: Final = frozenset(
    (
        "application/json",
        "application/xml",
        "application/x-yaml",
        "application/toml",
        "application/javascript",
    )
)
UNITS: Final = ("B", "KB", "MB", "GB", "TB", "PB")


class File(NamedTuple):
    """A shared file. `text`: its beginning, which the page shows unless it is "". `previews`: whether the page may load
    the file for a preview, which would count as a download if these are limited. `left`: the downloads that are left;
    None: no limit. `in_folder`: whether the folder around it is shared, too."""

    name: str
    size: int
    modified_us: int
    content_type: str
    text: str = ""
    previews: bool = True
    left: int | None = None
    in_folder: bool = False


class Entry(NamedTuple):
    """A file or folder in a shared folder. The name of a folder ends with a slash."""

    name: str
    size: int = 0
    modified_us: int = 0
    content_type: str = ""


class Folder(NamedTuple):
    """A shared folder. `here`: its address, to which names are added. `is_top`: whether the link shares no folder above
    it. `next`: the name after which the next page of entries begins. `left`: the downloads that are left; None: no
    limit."""

    name: str
    here: str
    entries: Sequence[Entry]
    is_top: bool
    next: str | None = None
    left: int | None = None


def kind_of(content_type: str) -> str:
    """The kind of preview for a content type: PICTURE, FILM, SOUND, PAGE (a PDF) or TEXT; "" if there is none."""
    plain = content_type.partition(";")[0].strip().lower()
    if plain in PICTURES:
        return PICTURE
    if plain.startswith("video/"):
        return FILM
    if plain.startswith("audio/"):
        return SOUND
    if plain == "application/pdf":
        return PAGE
    return TEXT if plain.startswith("text/") or plain in READABLE else ""


def file_page(file: File) -> str:
    """The HTML page of a shared file, with a preview or an icon (`_preview`), and a download button."""
    facts = " · ".join((size_text(file.size), f"changed on {_day(file.modified_us)}"))
    up = f'<a class="up" href="./">{icon("back")}All files</a>' if file.in_folder else ""
    return _page(
        file.name,
        f'{up}<div class="look">{_preview(file)}</div>'
        f'<section class="facts"><h1>{_named(file.name)}</h1><p class="soft">{facts}</p>{_left(file.left)}'
        f'<form><button class="main" name="download" value="true">{icon("download")}Download</button></form></section>',
        "file",
    )


def folder_page(folder: Folder) -> str:
    """The HTML page that lists `folder.entries`, with a link to the next page if there is one. If there are entries, it
    has a button that downloads the folder as a zip file."""
    rows = [] if folder.is_top else [f'<li><a href="../">{icon("back")}<span>Up</span></a></li>']
    rows += [_row(folder.here, one) for one in folder.entries]
    if folder.next is not None:
        rows.append(
            f'<li><a href="?after={quote(folder.next, safe="")}">{icon("more")}<span>More</span></a></li>'
        )
    whole = (
        f'<form><button class="main" name="zip" value="true">{icon("download")}Download all</button></form>'
    )
    listed = f"<ul>{''.join(rows)}</ul>" if rows else ""
    empty = "" if folder.entries else '<p class="soft empty">Nothing is in this folder.</p>'
    facts = f"<h1>{_named(folder.name)}</h1>{_left(folder.left)}{whole if folder.entries else ''}"
    return _page(folder.name, f'<section class="facts">{facts}</section>{listed}{empty}', "folder")


def password_page(wrong: bool) -> str:
    """The page that asks for the password of a link. With `wrong` it says that the entered one was wrong."""
    told = '<p class="wrong" role="alert">That is not the password of this link.</p>' if wrong else ""
    return _page(
        "Password",
        f'<section class="facts">{icon("key")}<h1>This link needs a password</h1>'
        '<p class="soft">Ask the person who sent you the link.</p>'
        '<form method="post"><label for="password">Password</label>'
        '<input id="password" name="password" type="password" required autofocus autocomplete="off">'
        f'{told}<button class="main">Open</button></form></section>',
        "ended",
    )


def ended_page(title: str, words: str) -> str:
    """The HTML error page of a link. `words` say why it opens nothing, and what to do. Both arguments are plain
    text."""
    return _page(
        title,
        f'<section class="facts">{icon("link")}<h1>{escape(title)}</h1><p class="soft">{escape(words)}</p></section>',
        "ended",
    )


def icon(name: str) -> str:
    """The icon of this name in web/core/icons.js, as inline SVG. Raises KeyError if there is none."""
    return f'<svg class="icon icon-{name}" viewBox="0 0 20 20" aria-hidden="true"><path d="{_icons()[name]}"/></svg>'


@cache
def style() -> str:
    """The style sheet, which the page contains."""
    web = resources.files("peer.console").joinpath("web/style")
    return "".join(web.joinpath(f"{name}.css").read_text() for name in STYLES)


@cache
def style_hash() -> str:
    """The SHA-256 of the style sheet in base64, for the Content-Security-Policy, which allows no other style."""
    return base64.b64encode(hashlib.sha256(style().encode()).digest()).decode()


def size_text(size: float) -> str:
    """A number of bytes as the console shows it, rounded and in powers of 1,000: `4.2 GB`."""
    unit = 0
    while size >= 999.5 and unit < len(UNITS) - 1:
        size, unit = size / 1000, unit + 1
    return f"{size:.1f} {UNITS[unit]}" if unit and size < 9.95 else f"{round(size)} {UNITS[unit]}"


@cache
def _icons() -> dict[str, str]:
    """The SVG path data of the icons in web/core/icons.js, keyed by name."""
    drawn = resources.files("peer.console").joinpath("web/core/icons.js").read_text()
    return dict(re.findall(r'^  (\w+):\s+"([^"]+)"', drawn, re.MULTILINE))


def _named(name: str) -> str:
    """A name escaped for HTML, with bidirectional control characters made visible."""
    return escape(visible(name))


def _preview(file: File) -> str:
    """The HTML that shows a file: its `text`, if it has any. Else a picture, player or PDF frame, if the file has such a
    type, is not empty and allows `previews`. Else an icon."""
    kind, name = kind_of(file.content_type), _named(file.name)
    if file.text:
        return f'<pre tabindex="0">{escape(file.text)}</pre>'
    if kind not in (TEXT, "") and file.previews and file.size:
        address = "?show=true"
        if kind == PICTURE:
            return f'<img src="{address}" alt="{name}">'
        if kind == PAGE:
            return f'<iframe src="{address}" title="{name}"></iframe>'
        tag = "video" if kind == FILM else "audio"
        return f'<{tag} src="{address}" controls preload="metadata" aria-label="{name}"></{tag}>'
    return icon(ICONS.get(kind, "file"))


def _row(here: str, one: Entry) -> str:
    """The HTML list item that links to one file or folder. `here`: the address of the folder that is listed."""
    is_folder = one.name.endswith("/")
    sign = "folder" if is_folder else ICONS.get(kind_of(one.content_type), "file")
    told = "" if is_folder else f"<small>{size_text(one.size)}</small>"
    address = escape(here + address_of(one.name))
    name = _named(one.name.removesuffix("/"))
    return f'<li><a href="{address}">{icon(sign)}<span>{name}</span>{told}</a></li>'


def address_of(name: str) -> str:
    """Percent-encode a name as one segment of a URL's path. The slash at the end of a folder's name stays, except in
    `./` and `../`, which browsers would resolve as relative paths."""
    ends = name.endswith("/") and name not in ("./", "../")
    whole, slash = (name[:-1], "/") if ends else (name, "")
    return quote(whole, safe="") + slash


def _left(left: int | None) -> str:
    """The line that says how many downloads are left; "" without a limit."""
    if left is None:
        return ""
    return f'<p class="soft">{"One download is" if left == 1 else f"{left:,} downloads are"} left.</p>'


def _day(at_us: int) -> str:
    """A `<time>` element that shows the date in UTC of `at_us`, in µs since 1970."""
    then = datetime.fromtimestamp(at_us / 1_000_000, UTC)
    return f'<time datetime="{then:%Y-%m-%dT%H:%MZ}">{then.day} {then:%B %Y}</time>'


def _page(title: str, content: str, kind: str) -> str:
    """A whole HTML document. `title` is escaped here; `content` must be safe HTML. `kind`: a CSS class of the body."""
    return (
        f'<!doctype html><html lang="en"><head><meta charset="utf-8"><title>{_named(title)}</title>'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<style>{style()}</style></head>"
        f'<body class="link-page {kind}"><header>{icon("atoll")}Atoll</header><main>{content}</main></body></html>'
    )
