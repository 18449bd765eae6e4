"""Runs ceph/s3-tests against a cluster, and compares the results with what is expected.

run            starts the cluster, runs the suite, compares: `make s3-tests SUITE=DIR`
relay          spreads the requests of the suite over the peers
expected.txt   tests that pass
later.txt      tests of what Atoll does not implement yet
excluded.txt   tests that are not run, each with the reason
"""
