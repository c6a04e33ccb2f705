"""The replicated state machine of a CPG group. No I/O."""
