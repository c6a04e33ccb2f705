"""The API operations: their declarations and handlers."""
