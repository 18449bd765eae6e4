"""The fuzzers of `tests.support.fuzz`."""
