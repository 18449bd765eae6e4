"""Accounts, rights and providers of identity."""
