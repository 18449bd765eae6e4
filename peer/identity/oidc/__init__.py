"""OpenID Connect: people sign in through a provider, and programs show its tokens.

service   what the ports call: start here
flow      a sign-in, from the button to the session
people    the account of an issuer and subject
tokens    checks a token's signature and claims
remote    asks a provider, and caches its addresses and keys
settings  checks what an operator sets
checkup   finds out why a provider would not work
"""
