"""Released functions that quorate itself does not call. `quorate.released` maps their old names here."""
