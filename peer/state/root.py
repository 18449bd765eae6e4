"""What DIR/root.json says while there is no root key."""

from typing import Final

ROOT_OFF: Final = "(off)"
"""Both of its fields. No key can have this id."""
