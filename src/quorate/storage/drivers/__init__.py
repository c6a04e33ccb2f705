"""One module per storage type; `table` says which."""
