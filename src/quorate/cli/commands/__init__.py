"""The commands for administrators. A large one is a package, whose ``main`` is the entry point."""
