"""`atoll backup` and its subcommands."""
