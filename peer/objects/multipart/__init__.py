"""Multipart uploads. Start at `uploads`.

uploads      creates, lists and aborts uploads, and stores their parts
parts        the rows of uploads and parts
part_copy    stores a range of an object as a part
completion   creates the object of an upload, exactly once
settlement   decides what became of an interrupted completion
"""
