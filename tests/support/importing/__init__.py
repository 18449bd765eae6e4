"""Other stores, and imports from them."""
