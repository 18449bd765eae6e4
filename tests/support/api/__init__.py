"""The JSON API: requests, its description, and stand-ins."""
