"""Tracks which clusters a replicated VM has written since each replicated state, across stop and start."""
