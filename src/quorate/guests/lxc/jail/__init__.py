"""Works on a container's files without trusting them."""
