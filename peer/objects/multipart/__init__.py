"""Uploads in parts. Start at `uploads`.

uploads      uploads in parts: begins them, takes parts, lists and aborts them
parts        the rows of uploads in parts
part_copy    stores a range of an object as a part of an upload
completion   makes the object of an upload, exactly once
"""
