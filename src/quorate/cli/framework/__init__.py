"""What all commands share: parsing, help, completion and output."""
