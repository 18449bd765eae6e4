"""The faults that status reports, and their wording.

texts   the wording of every health code
advice  what an operator should do, and its sentences
"""
