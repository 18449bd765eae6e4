"""Signing in; users, their keys, rights and usage.

auth       /v1/auth: making an account, signing in and out
sso        /v1/auth/sso: signing in through a provider
providers  /v1/providers
users      /v1/users
tenants    /v1/tenants
policies   /v1/policies, /v1/groups
keys       /v1/keys, /v1/buckets/{bucket}/keys
checks     /v1/keys/{key}/check: whether an access key may take an action
applied    /v1/applied: which entries of `atoll apply` files were applied
usage      /v1/usage
console    the web UI: its static files, its session, and signed download URLs
"""
