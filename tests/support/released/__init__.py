"""Released versions: their code, their interface, and the makers of their fixtures."""
