"""Whether a standby may have, and would keep, the user IDs that its container has at the other site. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from quorate.config.guest import is_true
from quorate.config.sites.records import Link, Site
from quorate.guests.lxc.config.idmap import RAW_KEYS
from quorate.sites.errors import SiteError

ID_MAP_GAP: Final = (
    "its ID map, so its files would get other owners: copy its 'lxc.idmap' lines into the standby's config"
)


def check_privileged(site: Site | None, link: Link | None, conf: Mapping[str, str]) -> None:
    """Raise SiteError unless this site may receive, and run, the guest as a privileged container.

    ``conf``: its config here. It may return to its first site if it is privileged there. A site that was
    removed sends nothing more, and had the consent until then.
    """
    is_returning = link is not None and link.is_home and not is_true(conf.get("unprivileged"))
    if site is not None and not site.allows_privileged and not is_returning:
        raise SiteError(
            "a privileged container could take over its node: to accept such containers, run"
            f" 'pvesr site set {site.name} --privileged 1' at the standby's site"
        )


def has_id_map(keys: Collection[str]) -> bool:
    return any(key in keys for key in RAW_KEYS)
