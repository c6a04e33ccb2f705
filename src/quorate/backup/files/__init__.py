"""Single-file restore: browsing a backup in a repository, and downloading from it."""
