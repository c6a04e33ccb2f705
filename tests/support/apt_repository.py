"""Publish a small apt repository."""

from __future__ import annotations

import hashlib


def stanza(name, version, **more):
    fields = {"Package": name, "Version": version, "Architecture": "all", "Maintainer": "nobody", **more}
    fields |= {
        "Section": "admin",
        "Priority": "optional",
        "Description": f"the {name}\n First.\n .\n Second.",
    }
    return "".join(f"{key}: {value}\n" for key, value in fields.items()) + "\n"


def publish(settings, *packages, **fields):
    """Write the repository's indexes; ``packages``: name, version, dependencies; ``fields``: by name."""
    directory = settings.at("/repo")
    index = "".join(
        stanza(
            name,
            version,
            Filename=f"./{name}.deb",
            Size=1,
            **({"Depends": needs} if needs else {}),
            **fields.get(name, {}),
        )
        for name, version, needs in packages
    ).encode()
    (directory / "Packages").write_bytes(index)
    (directory / "Release").write_text(
        f"Origin: Example\nLabel: Updates\nDate: Sat, 01 Jan 2022 00:00:00 UTC\n"
        f"Changelogs: copy:{directory}/changelogs/@CHANGEPATH@\n"
        f"SHA256:\n {hashlib.sha256(index).hexdigest()} {len(index)} Packages\n"
    )
    for cached in settings.at("/var/lib/apt/lists").glob("*_*"):
        cached.unlink()  # APT compares times in seconds
