"""Page 1, the overview. Start at `overview`."""
