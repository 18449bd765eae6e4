"""Page 3: the map of partitions, and where a key is stored. Start at `ring`."""
