"""Authentication: signatures and temporary keys.

signature  checks signatures of versions 4 and 2
senders    finds the holder of the access key that signed a request
sts        temporary keys: AssumeRole, AssumeRoleWithWebIdentity, GetCallerIdentity
"""
