"""The in-memory file tree and its operations."""
