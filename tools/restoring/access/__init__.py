"""Keeps a restore from exposing files unasked.

grants       withholds recent grants, and finds the changed users and policies that a restore takes back
ended        withholds the keys, links and rights of buckets that were ended after the restored time
readers      reports who can read the restored files
object_acls  withholds the ACLs that would make objects public again
shares       prints the commands that recreate the shares of a removed bucket
"""
