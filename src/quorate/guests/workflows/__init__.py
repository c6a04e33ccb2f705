"""The two `Guest` classes, and the operations that are written once for both."""
