"""The VMA archive format (backup spec 5): a header, then extents of disk data. Pure."""
