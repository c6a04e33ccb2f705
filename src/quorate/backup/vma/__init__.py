"""The VMA archive format: a header, then extents of disk data. Pure."""
