"""Pages 2 and 4: the peers, and which of them see each other. Start at `peers`."""
