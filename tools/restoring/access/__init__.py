"""Keeps a restore from exposing files unasked.

grants       withholds recent grants, and finds revoked access that a restore brings back
readers      reports who can read the restored files
object_acls  finds the objects whose own ACL would make them public again
shares       prints the commands that recreate the shares of a removed bucket
"""
