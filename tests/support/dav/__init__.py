"""WebDAV clients for tests."""
