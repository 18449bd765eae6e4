"""Page 7: buckets, objects and downloads. Start at `objects`."""
