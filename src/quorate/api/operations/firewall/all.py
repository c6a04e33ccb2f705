"""Applies the declarations to each level."""

from __future__ import annotations

from typing import Final

from quorate.api.operations.firewall import aliases, groups, ipsets, options, rules, runtime, trials
from quorate.api.operations.firewall.scope import CLUSTER, GUESTS, HOST

OPERATIONS: Final = [
    *(
        op
        for scope in (CLUSTER, HOST, *GUESTS)
        for module in (options, rules)
        for op in module.operations(scope)
    ),
    *(op for scope in (CLUSTER, *GUESTS) for module in (aliases, ipsets) for op in module.operations(scope)),
    *(op for scope in (CLUSTER, HOST) for op in trials.operations(scope)),
    *(op for scope in (HOST, *GUESTS) for op in runtime.operations(scope)),
    *groups.OPERATIONS,
]
