"""`atoll apply`: makes buckets and accounts what a file says. Start at `command`."""
