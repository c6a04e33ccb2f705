"""The node's Debian packages: available updates, installed versions and configured repositories."""
