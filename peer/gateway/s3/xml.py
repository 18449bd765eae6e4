"""Writes the XML of S3 responses, and parses that of requests.

An answer is written like this:

    document("ListBucketResult", element("Name", bucket), element("KeyCount", 3))

A request body is read like this:

    delete = read(body, "Delete")
    delete.only("Object", "Quiet")
    keys = [entry.need("Key") for entry in delete.all("Object")]
"""

import re
from collections.abc import Mapping
from xml.etree import ElementTree
from xml.parsers import expat

from atoll.base.documents import MAX_DEPTH
from atoll.errors import Invalid
from peer.gateway.s3.harmless import ROOTS, is_harmless

XML_TYPE = "application/xml"
NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"
MAX_BYTES = 2 << 20
"""The longest XML in a request. A thousand keys to delete fit, each escaped to twice its 1,024 bytes."""
MAX_TAGS = 200_000
"""The limit on tags in a request. Ten thousand parts with checksums have half as many. Parsing this many takes 0.1 s."""
MAX_CHILDREN = 10_000
"""The limit on an element's direct children: enough for the parts of an upload."""

# --- writing


class Xml(str):
    """Text that is XML already."""

    __slots__ = ()


_SPECIAL = re.compile('[&<>"\r\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]')
_ESCAPED = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "\r": "&#13;"}


def _escape(match: re.Match[str]) -> str:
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
        item = content[0]
        if item is None:
            return Xml()
        inner = item if type(item) is Xml else escaped(item) if type(item) is str else _text(item)
    else:
        inner = "".join([item if type(item) is Xml else _text(item) for item in content if item is not None])
    if attributes is None:
        return Xml(f"<{name}>{inner}</{name}>")
    listed = "".join(f' {key}="{escaped(value)}"' for key, value in attributes.items())
    return Xml(f"<{name}{listed}>{inner}</{name}>")


def _text(value: str | int | bool) -> str:
    if isinstance(value, str):
        return escaped(value)
    return str(value).lower()  # true and false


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
    node = Node(_tree(text))
    if ROOTS.get(node.name, node.name) != root:
        raise malformed(f"its root must be {root}, not {node.name[:80]}")
    return node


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
            raise malformed(f"{_local_name(widest)[:80]} has more than {MAX_CHILDREN} elements")
        if not (level := [child for parent in level for child in parent]):
            return root
    raise malformed(f"it is nested too deeply; it may have {MAX_DEPTH} levels")


def malformed(reason: str) -> Invalid:
    return Invalid(f"the XML of the request is not what S3 expects: {reason}", code="MalformedXML")


class Node:
    """An element of a request's XML, without its ignored members (HARMLESS-1). Methods raise Invalid (MalformedXML)."""

    __slots__ = ("_children", "_element")

    def __init__(self, source: ElementTree.Element) -> None:
        self._element = source
        self._children: dict[str, list[ElementTree.Element]] = {}
        parent = _local_name(source) if len(source) else ""
        for child in source:
            name, text = _local_name(child), None if len(child) else (child.text or "").strip()
            if not is_harmless(f"{parent}/{name}", text):
                self._children.setdefault(name, []).append(child)

    @property
    def name(self) -> str:
        """The name without its namespace."""
        return _local_name(self._element)

    @property
    def text(self) -> str:
        """The element's text, not trimmed. Raises Invalid if the element has children."""
        if len(self._element):
            raise malformed(f"{self.name[:80]} must have only text")
        return self._element.text or ""

    def only(self, *names: str) -> None:
        """Raise Invalid if the element has a child whose name is not among these, or text beside its children.
        `<Filter>logs/</Filter>` must not pass for an empty filter, which matches everything."""
        if any(
            text and text.strip() for text in (self._element.text, *(child.tail for child in self._element))
        ):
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
        children = self.all(name)
        if len(children) > 1:
            raise malformed(f"{self.name[:80]} must not have {name} twice")
        return children[0] if children else None

    def get(self, name: str) -> str | None:
        """The text of the only child with this name; None if there is none. Raises Invalid unless it is plain text."""
        child = self.one(name)
        return None if child is None else child.text

    def need(self, name: str) -> str:
        """Like `get`, but raises Invalid if the child is missing."""
        text = self.get(name)
        if text is None:
            raise malformed(f"{self.name[:80]} lacks {name}")
        return text


def _local_name(node: ElementTree.Element) -> str:
    return node.tag.rpartition("}")[2].rpartition(":")[2]
