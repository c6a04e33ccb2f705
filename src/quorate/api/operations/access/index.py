"""``/access`` and ``/pools``: all operations of access control."""

from __future__ import annotations

from typing import Final

from quorate.api.operations.access import (
    consent,
    groups as access_groups,
    login as access_login,
    openid as access_openid,
    pools,
    realms as access_realms,
    tfa,
    tokens as access_tokens,
    users as access_users,
)
from quorate.schema import Operation

OPERATIONS: Final[list[Operation]] = [
    *access_login.OPERATIONS,
    *consent.OPERATIONS,
    *access_realms.OPERATIONS,
    *access_openid.OPERATIONS,
    *access_users.OPERATIONS,
    *access_tokens.OPERATIONS,
    *tfa.OPERATIONS,
    *access_groups.OPERATIONS,
    *pools.OPERATIONS,
]
