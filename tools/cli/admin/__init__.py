"""Commands for accounts, keys, policies and signing in."""
