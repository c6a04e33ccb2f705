"""The QDevice: its state, setup and removal."""
