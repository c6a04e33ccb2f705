"""The QEMU guest agent."""
