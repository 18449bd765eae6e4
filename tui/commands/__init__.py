"""Actions on peers, and the command palette. Start at `actions`."""
