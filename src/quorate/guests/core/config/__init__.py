"""A guest's config: storing, comparing and showing it, and the values that both types have."""
