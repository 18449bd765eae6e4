"""Page 5: repair and the other workers. Start at `repair`."""
