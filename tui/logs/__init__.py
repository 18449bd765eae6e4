"""Page 6: the journals of all peers. Start at `log`."""
