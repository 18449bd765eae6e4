"""One peer's disk."""
