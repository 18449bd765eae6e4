"""Who sends a request, and whether it is allowed. Every request is authorized in `access.gate`.

accounts/  users, access keys, sessions and quotas
access/    policies, shares, and the gate that applies them
oidc/      signs people in through providers, and checks their tokens
"""
