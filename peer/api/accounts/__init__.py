"""Signing in; users, their keys, rights and usage.

auth       /v1/auth: making an account, signing in and out
sso        /v1/auth/sso: signing in through a provider
providers  /v1/providers
users      /v1/users
tenants    /v1/tenants
policies   /v1/policies, /v1/groups
keys       /v1/keys
checks     /v1/keys/{key}/check
applied    /v1/applied
usage      /v1/usage
console    the console's page, who is signed in, addresses for downloads
"""
