"""``pending``: a guest's options, with the changes that apply from its next start."""

from __future__ import annotations

from quorate.api.operations.nodes.guest.common import GuestApi
from quorate.schema import AnyValue, Array, Handler, Integer, Object, Operation, String


def pending_operation(api: GuestApi, handler: Handler, delete: str) -> Operation:
    """``delete``: the description of that property."""
    properties = {
        "key": String(description="Name of the option."),
        "value": AnyValue(description="Current value, in the type of its option.", optional=True),
        "pending": AnyValue(description="Value from the next start.", optional=True),
        "delete": Integer(description=delete, enum=(1, 2), optional=True),
    }
    description = "All options, with the changes that apply from the next start."
    return api.declare("vm_pending", description, handler, returns=Array(items=Object(properties=properties)))
