"""How people sign in. Start at `flow`.

flow           signing in and out, and changing one's password
sessions       creates, expires and ends sessions
passwords      password rules and hashing
factors        second factors
proofs         one-time codes
throttles      rate limits on guessing passwords and codes
registration   self-registration
first          the first operator of a new cluster
"""
