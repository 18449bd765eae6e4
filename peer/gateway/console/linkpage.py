"""The page that a share link opens for people: a file, a folder, a place to send files, the question for a password, or
why the link opens nothing.

It contains its style and scripts, so it also works where only the links can be reached. Only sending needs a script.
Every name in it is escaped.
"""

import base64
import hashlib
import re
import unicodedata
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from functools import cache
from html import escape
from importlib import resources
from typing import Final, NamedTuple
from urllib.parse import quote

from atoll.base.display import size_text
from peer.gateway.console.bidi import visible
from peer.gateway.console.previews.kinds import KINDS, Kind, kind_for, type_of

STYLES: Final = ("tokens", "base", "link")
SCRIPTS: Final = ("times", "send", "grid", "viewer")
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
WHOLE_BYTES: Final = 500_000
"""A larger picture is shown by its preview."""
LAST_S: Final = 253_402_300_799
"""The end of the year 9999."""
_DIGITS: Final = re.compile(r"([0-9]{1,100})")
_IMPORT: Final = re.compile(r'^import .* from "\.\./(.+)";$', re.MULTILINE)
_SYSTEM_FILE: Final = re.compile(
    r"\._.*|\.DS_Store|\.localized|Icon\r|(eh)?thumbs\.db|desktop\.ini|\.directory"
    r"|(__MACOSX|\.AppleDouble|\.Spotlight-V100|\.Trashes|\.fseventsd|\.TemporaryItems|\$RECYCLE\.BIN|@eaDir)/",
    re.IGNORECASE,
)


class Sender(NamedTuple):
    """Who made a link ("" for the root key), when it ends (0: never), and its downloads that are left (None: any)."""

    name: str = ""
    until_us: int = 0
    left: int | None = None
    is_moving: bool = False


class Place(NamedTuple):
    """Where a file stands among those of its folder, from 1 on. The others are addresses; "" where there is none."""

    number: int = 0
    total: int = 0
    before: str = ""
    after: str = ""
    folder: str = "./"


class File(NamedTuple):
    """A shared file. `text`: its beginning, which the page shows unless it is "". `place`: None unless its folder is
    shared, too."""

    name: str
    size: int
    changed_us: int
    content_type: str
    text: str = ""
    place: Place | None = None


class Entry(NamedTuple):
    """A file or folder in a shared folder. The name of a folder ends with a slash."""

    name: str
    size: int = 0
    content_type: str = ""
    needs_key: bool = False

    @property
    def is_folder(self) -> bool:
        return self.name.endswith("/")

    @property
    def is_system_file(self) -> bool:
        """Whether an operating system keeps it for itself, and hides it from people."""
        return bool(_SYSTEM_FILE.fullmatch(self.name))


class Folder(NamedTuple):
    """A shared folder. `here`: its address, to which names are added. `is_top`: whether the link shares no folder above
    it. A large one has several pages: this one begins after the name `after`, the next one after `next`."""

    name: str
    here: str
    entries: Sequence[Entry]
    is_top: bool
    after: str = ""
    next: str | None = None


def in_order(entries: Iterable[Entry]) -> list[Entry]:
    """Folders first, then as people count: `a9` before `a10`, whatever the capitals and accents."""

    def key(one: Entry) -> tuple[bool, list[str | int], str]:
        plain = one.name.removesuffix("/").casefold()
        if not plain.isascii():
            plain = "".join(c for c in unicodedata.normalize("NFKD", plain) if not unicodedata.combining(c))
        parts = _DIGITS.split(plain)
        return not one.is_folder, [int(part) if at % 2 else part for at, part in enumerate(parts)], one.name

    return sorted(entries, key=key)


def place_of(name: str, folder: Folder) -> Place:
    """The place of a file in this page of its folder."""
    names = [one.name for one in folder.entries if not one.is_folder]
    back = f"./{_after(folder.after)}"
    if name not in names:
        return Place(folder=back)
    at = names.index(name)

    def address(to: int) -> str:
        return folder.here + address_of(names[to]) + _after(folder.after) if 0 <= to < len(names) else ""

    return Place(at + 1, len(names), address(at - 1), address(at + 1), back)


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


def file_page(file: File, sender: Sender) -> str:
    """The HTML page of a shared file. If downloads are limited it has no preview, which would count as one."""
    facts = " · ".join((size_text(file.size), f"changed on {_day(file.changed_us)}"))
    look = _preview(file, loads=sender.left is None)
    return _page(
        file.name,
        f'{_steps(file.place) if file.place else ""}<div class="look">{look}</div>'
        f'<section class="facts"><h1>{_named(file.name)}</h1><p class="soft">{facts}</p>{_terms(sender)}'
        f'<form><button class="main" name="download" value="true">{icon("download")}Download</button></form></section>'
        f"{_script('viewer')}",
        "file",
    )


def folder_page(folder: Folder, sender: Sender) -> str:
    """The HTML page of a shared folder. Its files are a grid if at least half are pictures or videos, and one has a
    thumbnail."""
    files = [one for one in folder.entries if not one.is_folder]
    pictures = sum(type_of(one.name, one.content_type).startswith(("image/", "video/")) for one in files)
    installed = _installed()
    has_thumbnails = sender.left is None and any(_has_thumbnail(one, installed) for one in files)
    tiled = files if has_thumbnails and 2 * pictures >= len(files) else []
    rows = "".join(_row(folder, one) for one in folder.entries if one.is_folder or not tiled)
    tiles = "".join(_tile(folder, one, _has_thumbnail(one, installed)) for one in tiled)
    parts = [
        "" if folder.is_top else f'<a class="up" href="../">{icon("back")}Up</a>',
        f'<section class="facts"><h1>{_named(folder.name)}</h1>{_terms(sender)}',
        f'<form><button class="main" name="zip" value="true">{icon("download")}Download all</button></form>'
        if folder.entries or folder.next
        else "",
        "</section>",
        rows and f'<ul class="rows">{rows}</ul>',
        tiles and f'<ul class="tiles">{tiles}</ul>{_script("grid")}',
        "" if folder.entries or folder.next else '<p class="soft empty">Nothing is in this folder.</p>',
        f'<a class="button more" href="{_after(folder.next)}">More files</a>' if folder.next else "",
    ]
    return _page(folder.name, "".join(parts), "folder")


def receiving_page(left: int, sender: Sender) -> str:
    """The HTML page of a link that takes `left` more bytes. It tells neither the folder nor its owner's quota."""
    to = f" to <bdi>{_named(sender.name)}</bdi>" if sender.name else ""
    return _page(
        "Send files",
        f'<section class="facts"><h1>Send files{to}</h1><p class="soft">Others who have this link cannot see them.'
        f' The link takes up to <span id="left" data-bytes="{left}">{size_text(left)}</span> more,'
        " if the recipient has that much room.</p>"
        f"{_terms(sender._replace(name=''))}</section>"
        f'<div class="zone">{icon("upload")}<button class="main">Choose files</button>'
        '<p class="soft">or drop them here</p><input type="file" multiple hidden>'
        '<noscript><p class="wrong">Turn on JavaScript to send files.</p></noscript></div>'
        '<p role="status"></p><ul class="sending"></ul>'
        f"<template><li>{icon('file')}{icon('check')}{icon('warn')}<bdi></bdi><small></small>"
        '<span class="meter"><i></i></span><button>Try again</button></li></template>'
        f"{_script('send')}",
        "receiving",
    )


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
    web = resources.files("peer.gateway.console").joinpath("web/style")
    return "".join(web.joinpath(f"{name}.css").read_text() for name in STYLES)


@cache
def style_hash() -> str:
    """The SHA-256 of the style sheet in base64, for the Content-Security-Policy, which allows no other style."""
    return _hash(style())


@cache
def script_hashes() -> tuple[str, ...]:
    """As `style_hash`, for the scripts."""
    return tuple(_hash(_source(name)) for name in SCRIPTS)


def _hash(text: str) -> str:
    return base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()


@cache
def _source(name: str) -> str:
    """A script, with the modules that it imports in place of the imports."""
    web = resources.files("peer.gateway.console").joinpath("web")
    script = web.joinpath(f"guest/{name}.js").read_text("utf-8")
    return _IMPORT.sub(lambda line: web.joinpath(line[1]).read_text("utf-8"), script)


def _script(name: str) -> str:
    return f'<script type="module">{_source(name)}</script>'


@cache
def _icons() -> dict[str, str]:
    """The SVG path data of the icons in web/core/icons.js, keyed by name."""
    drawn = resources.files("peer.gateway.console").joinpath("web/core/icons.js").read_text()
    return dict(re.findall(r'^  (\w+):\s+"([^"]+)"', drawn, re.MULTILINE))


def _named(name: str) -> str:
    """A name escaped for HTML, with bidirectional control characters made visible."""
    return escape(visible(name))


def _steps(place: Place) -> str:
    """The links from a file to its folder and its neighbours."""

    def step(address: str, relation: str, name: str) -> str:
        if not address:
            return f'<span class="button {relation}">{icon("back")}</span>'
        marked = f'class="button {relation}" rel="{relation}" aria-label="{name}"'
        return f'<a {marked} href="{escape(address)}">{icon("back")}</a>'

    steps = f'<span class="soft">{place.number:,} of {place.total:,}</span>'
    steps += step(place.before, "prev", "Previous") + step(place.after, "next", "Next")
    up = f'<a class="up" href="{place.folder}">{icon("back")}All files</a>'
    return f'<nav aria-label="Files of the folder">{up}{steps if place.total > 1 else ""}</nav>'


def _preview(file: File, *, loads: bool) -> str:
    """The HTML that shows a file: its `text`; else, if the page `loads` it, a picture, player or PDF; else an icon."""
    shown, name = type_of(file.name, file.content_type), _named(file.name)
    kind = kind_of(shown)
    if file.text:
        return f'<pre tabindex="0">{escape(file.text)}</pre>'
    has_thumbnail = _has_thumbnail(file, _installed())
    is_heavy = kind != PICTURE or (file.size > WHOLE_BYTES and shown != "image/gif")
    if loads and is_heavy and kind != FILM and has_thumbnail:
        return f'<img src="?preview=large{"&amp;show=true" if kind == PICTURE else ""}" alt="{name}">'
    if kind not in (TEXT, "") and loads and file.size:
        address = "?show=true"
        if kind == PICTURE:
            return f'<img src="{address}" alt="{name}">'
        if kind == PAGE:
            return f'<iframe src="{address}" title="{name}"></iframe>'
        tag = "video" if kind == FILM else "audio"
        poster = ' poster="?preview=small"' if has_thumbnail else ""
        return (
            f'<{tag} src="{address}"{poster} controls playsinline preload="metadata" aria-label="{name}"></{tag}>'
            '<p id="unplayable" role="alert" hidden>This browser cannot play this file. Download it instead.</p>'
        )
    return icon(ICONS.get(kind, "file"))


def _installed() -> list[Kind]:
    """Looks at the disk, so call it once for a page."""
    return [kind for kind in KINDS if kind.is_installed()]


def _has_thumbnail(one: Entry | File, installed: list[Kind]) -> bool:
    if isinstance(one, Entry) and one.needs_key:
        return False
    kind = kind_for(one.name, one.content_type, "small")
    return kind is not None and 0 < one.size <= kind.most_bytes and kind in installed


def _sign(one: Entry) -> str:
    if one.needs_key:
        return icon("key")
    return icon(
        "folder" if one.is_folder else ICONS.get(kind_of(type_of(one.name, one.content_type)), "file")
    )


def _row(folder: Folder, one: Entry) -> str:
    told = "" if one.is_folder else f"<small>{size_text(one.size)}</small>"
    address = escape(folder.here + address_of(one.name)) + ("" if one.is_folder else _after(folder.after))
    name = _named(one.name.removesuffix("/"))
    return f'<li><a href="{address}">{_sign(one)}<span>{name}</span>{told}</a></li>'


def _tile(folder: Folder, one: Entry, has_thumbnail: bool) -> str:
    address, name = escape(folder.here + address_of(one.name)), _named(one.name)
    look = f'<img loading="lazy" src="{address}?preview=small" alt="">' if has_thumbnail else _sign(one)
    if has_thumbnail and kind_of(type_of(one.name, one.content_type)) == FILM:
        look += icon("film")
    return f'<li><a href="{address}{_after(folder.after)}" title="{name}"><i>{look}</i><span>{name}</span></a></li>'


def _after(name: str) -> str:
    return name and f"?after={quote(name, safe='')}"


def address_of(name: str) -> str:
    """Percent-encode a name as one segment of a URL's path. The slash at the end of a folder's name stays, except in
    `./` and `../`, which browsers would resolve as relative paths."""
    ends = name.endswith("/") and name not in ("./", "../")
    whole, slash = (name[:-1], "/") if ends else (name, "")
    return quote(whole, safe="") + slash


def _terms(sender: Sender) -> str:
    """The line that says who shares, and for how long."""
    terms = [f"Shared by <bdi>{_named(sender.name)}</bdi>." if sender.name else ""]
    if sender.until_us:
        terms.append(f"The link works until {_day(sender.until_us, ', %H:%M UTC')}.")
    if sender.left is not None:
        terms.append(f"{'One download is' if sender.left == 1 else f'{sender.left:,} downloads are'} left.")
    if sender.is_moving:
        terms.append("<strong>This folder is being moved or deleted, so files may be missing.</strong>")
    return f'<p class="soft">{" ".join(terms).strip()}</p>' if any(terms) else ""


def _day(at_us: int, hour: str = "") -> str:
    """A `<time>` element that shows the date in UTC of `at_us`, and its time in the format `hour`. A script
    changes them to the guest's zone."""
    then = datetime.fromtimestamp(min(at_us // 1_000_000, LAST_S), UTC)
    marked = f'datetime="{then:%Y-%m-%dT%H:%MZ}"{hour and " data-hour"}'
    return f"<time {marked}>{then.day} {then:%B %Y{hour}}</time>"


@cache
def _favicon() -> str:
    """As a `data:` address, because a proxy may pass on nothing but the links."""
    drawn = resources.files("peer.gateway.console").joinpath("web/style/atoll.svg").read_bytes()
    return f"data:image/svg+xml;base64,{base64.b64encode(drawn).decode()}"


def _page(title: str, content: str, kind: str) -> str:
    """A whole HTML document. `title` is escaped here; `content` must be safe HTML. `kind`: a CSS class of the body."""
    return (
        f'<!doctype html><html lang="en"><head><meta charset="utf-8"><title>{_named(title)}</title>'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f'<link rel="icon" href="{_favicon()}"><style>{style()}</style></head>'
        f'<body class="link-page {kind}"><header>{icon("atoll")}Atoll</header><main>{content}</main>'
        f"{_script('times')}</body></html>"
    )
