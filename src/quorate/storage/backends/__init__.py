"""One package for each family of storage types; `table` lists their drivers."""
