"""The commands of ./dev, which `lab.cli` dispatches to."""
