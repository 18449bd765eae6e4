"""Accounts: who sends a request, and what the sender may do. All records are registers, so every peer can serve every
account.

principal     the sender of a request, and what it may do: start here
builtin       the policies that every tenant has
credentials   finds the principal of a header, access key or token
fresh         caches records of accounts for a few seconds
tenants       the owners of buckets
users         the people who can sign in
keys          access keys, for programs
policies      the policies of tenants, and the layers that they make for a sender
groups        users who share policies
shelf         what policies and groups have in common
providers     the issuers of OpenID Connect, and their rules
applied       what the cluster has applied of the files of `atoll apply`
sessions      what a user has after signing in
removal       deletes tenants, and users with their own tenants
machine       the pass by which a peer's machine acts as the root key
tokens        the keys of sessions and links by their tokens
links         share links, for people without an account
first         the first operator of a new cluster
sweep         the worker that removes expired records
names         names and e-mail addresses, each of which belongs to one owner
finding       finds users and tenants by a part of their names
signin        signing in and out, and changing the own password
registration  accounts that people make for themselves
counting      the worker that counts what this peer's rows hold
usage         what buckets and users hold, added up over all peers
quotas        keeps buckets, tenants and users within their limits
reports       usage with names and limits, for display
audit         the log of who changed what, and from where
throttles     limits on guessing passwords and codes
factors       second factors
proofs        codes that work once, and the rows behind them
outbox        sends mails and codes in the background
mails         the texts of mails
smtp          sends mails through a mail server
hook          a command or URL of the operators that sends codes
networks      the network from which a request comes
passes        short-lived credentials, for pages and downloads
temporary     temporary keys, which no peer stores
passwords     which passwords are allowed, and their hashes
sealing       encrypts secrets that peers must be able to read again
records       what is stored
tables        where it is stored
service       creates all of this for one peer
"""
