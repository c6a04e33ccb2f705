"""One package for each family of storage types; `quorate.storage.traits` names their drivers."""
