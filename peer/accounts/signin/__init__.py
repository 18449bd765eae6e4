"""How people sign in. Start at `flow`.

flow           signing in and out, and changing the own password
sessions       what a user has after signing in
passwords      which passwords are allowed, and their hashes
factors        second factors
proofs         codes that work once, and the rows behind them
throttles      limits on guessing passwords and codes
registration   accounts that people make for themselves
first          the first operator of a new cluster
"""
