"""The XML of S3: what answers write, and what request bodies may say.

An answer is written like this:

    document("ListBucketResult", element("Name", bucket), element("KeyCount", 3))

A request body is read like this:

    delete = read(body, "Delete")
    delete.only("Object", "Quiet")
    keys = [entry.need("Key") for entry in delete.all("Object")]
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from xml.etree import ElementTree
from xml.parsers import expat

from peer.base.documents import MAX_DEPTH
from peer.errors import Invalid
from peer.s3.harmless import ROOTS, is_harmless

XML_TYPE = "application/xml"
NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"
MAX_BYTES = 2 << 20
"""The longest XML in a request. A thousand keys to delete fit, each escaped to twice its 1,024 bytes."""
MAX_TAGS = 200_000
"""The most tags in it. Ten thousand parts with their checksums have half as many. Reading this many takes a tenth of a
second."""
MAX_CHILDREN = 10_000
"""The most elements directly within another: the parts of an upload."""

# --- writing


class Xml(str):
    """Text that is XML already."""

    __slots__ = ()


_SPECIAL = re.compile('[&<>"\r\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]')
_ESCAPED = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "\r": "&#13;"}


def _escape(match: re.Match[str]) -> str:
    """The XML escape of the matched character; U+FFFD if XML cannot contain it."""
    return _ESCAPED.get(match[0], "\ufffd")


def escaped(text: str) -> str:
    """Escape a text for XML 1.0. Characters that XML cannot contain, not even escaped, become U+FFFD, so that one such
    key does not make a listing unreadable. Clients that need such keys ask for `encoding-type=url`."""
    if text.isascii() and text.isprintable():  # nearly always; a listing has thousands
        return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;").replace('"', "&quot;")
    return _SPECIAL.sub(_escape, text)


def element(name: str, *content: str | int | bool | None, attributes: Mapping[str, str] | None = None) -> Xml:
    """Return an element with this content. `Xml` is inserted as it is, other text is escaped, and None is skipped. If
    the only content is None, return "" instead of an element."""
    if len(content) == 1:
        one = content[0]
        if one is None:
            return Xml()
        inner = one if type(one) is Xml else escaped(one) if type(one) is str else _text(one)
    else:
        inner = "".join([one if type(one) is Xml else _text(one) for one in content if one is not None])
    if attributes is None:
        return Xml(f"<{name}>{inner}</{name}>")
    listed = "".join(f' {key}="{escaped(value)}"' for key, value in attributes.items())
    return Xml(f"<{name}{listed}>{inner}</{name}>")


def _text(one: str | int | bool) -> str:
    """A value that is not `Xml` as XML content. Text is escaped; a boolean becomes `true` or `false`."""
    if isinstance(one, str):
        return escaped(one)
    return str(one).lower()  # true and false


def document(name: str, *content: str | int | bool | None, namespace: str = NAMESPACE) -> bytes:
    """The XML document of an answer, in UTF-8, whose root has this name. With `namespace` "", the root declares none."""
    root = element(name, *(content or ("",)), attributes={"xmlns": namespace} if namespace else None)
    return b'<?xml version="1.0" encoding="UTF-8"?>\n' + root.encode()


# --- reading


def read(body: bytes, root: str) -> Node:
    """Parse the XML of a request, and return its root element. Raises Invalid (MalformedXML), also if the root is not
    named `root`, or if the XML exceeds MAX_BYTES, MAX_TAGS, MAX_CHILDREN or MAX_DEPTH.

    It must be UTF-8 without a document type, so only the five entities of XML exist. Namespaces are ignored, because half
    of the clients send none.
    """
    try:
        text = body.decode()
    except UnicodeDecodeError:
        raise malformed("it is not UTF-8") from None
    if "\0" in text:  # expat would read it as UTF-16, in which the checks below find nothing
        raise malformed("it is not UTF-8")
    if "<!DOCTYPE" in text:
        raise malformed("it must not have a document type")
    if len(body) > MAX_BYTES or text.count("<") > MAX_TAGS:
        raise malformed(f"it is too long; {MAX_BYTES} bytes and {MAX_TAGS} tags are read")
    found = Node(_tree(text))
    if ROOTS.get(found.name, found.name) != root:
        raise malformed(f"its root must be {root}, not {found.name[:80]}")
    return found


def _tree(text: str) -> ElementTree.Element:
    # ElementTree's own parser copies the namespace, which may have a megabyte, into the name of every element.
    builder, parser = ElementTree.TreeBuilder(), expat.ParserCreate()
    parser.buffer_text = True
    parser.StartElementHandler, parser.EndElementHandler = builder.start, builder.end
    parser.CharacterDataHandler = builder.data
    try:
        parser.Parse(text, True)
    except (expat.ExpatError, ValueError, LookupError) as error:
        raise malformed(f"{error}") from None
    level = [root := builder.close()]
    for _ in range(MAX_DEPTH):
        if len(widest := max(level, key=len)) > MAX_CHILDREN:
            raise malformed(f"{_local(widest)[:80]} has more than {MAX_CHILDREN} elements")
        if not (level := [child for parent in level for child in parent]):
            return root
    raise malformed(f"it is nested too deeply; it may have {MAX_DEPTH} levels")


def malformed(why: str) -> Invalid:
    """The error (MalformedXML) for a request's XML. `why` ends its message."""
    return Invalid(f"the XML of the request is not what S3 expects: {why}", code="MalformedXML")


class Node:
    """An element of a request's XML, without its harmless members (HARMLESS-1). Its methods raise Invalid (MalformedXML) if
    the element is not as they expect."""

    __slots__ = ("_children", "_element")

    def __init__(self, found: ElementTree.Element) -> None:
        self._element = found
        self._children: dict[str, list[ElementTree.Element]] = {}
        parent = _local(found) if len(found) else ""
        for child in found:
            name, text = _local(child), None if len(child) else (child.text or "").strip()
            if not is_harmless(f"{parent}/{name}", text):
                self._children.setdefault(name, []).append(child)

    @property
    def name(self) -> str:
        """The name without its namespace."""
        return _local(self._element)

    @property
    def text(self) -> str:
        """The element's text, not trimmed. Raises Invalid if the element has children."""
        if len(self._element):
            raise malformed(f"{self.name[:80]} must have only text")
        return self._element.text or ""

    def only(self, *names: str) -> None:
        """Raise Invalid if the element has a child whose name is not among these, or text beside its children.
        `<Filter>logs/</Filter>` must not pass for an empty filter, which matches everything."""
        if any(text and text.strip() for text in (self._element.text, *(one.tail for one in self._element))):
            raise malformed(f"{self.name[:80]} must not have text; it takes {', '.join(names)}")
        for name in self._children:
            if name not in names:
                raise malformed(
                    f"{self.name[:80]} must not have an element {name[:80]}; it takes {', '.join(names) or 'none'}"
                )

    def all(self, name: str) -> list[Node]:
        """The direct children with this name, in their order."""
        return [Node(child) for child in self._children.get(name, ())]

    def one(self, name: str) -> Node | None:
        """The only child with this name; None if there is none. Raises Invalid if there are several."""
        found = self.all(name)
        if len(found) > 1:
            raise malformed(f"{self.name[:80]} must not have {name} twice")
        return found[0] if found else None

    def get(self, name: str) -> str | None:
        """The text of the child with this name; None if there is none. Raises Invalid if there are several, or if it
        has children."""
        found = self.one(name)
        return None if found is None else found.text

    def need(self, name: str) -> str:
        """The text of the child with this name. Raises Invalid if there is none or several, or if it has children."""
        found = self.get(name)
        if found is None:
            raise malformed(f"{self.name[:80]} lacks {name}")
        return found


def _local(found: ElementTree.Element) -> str:
    """The name of an element without its namespace."""
    return found.tag.rpartition("}")[2].rpartition(":")[2]
