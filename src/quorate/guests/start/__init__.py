"""Whether a guest would start on a node: `prediction` here, `remote` and `published` for the others."""
