"""Which parameters of the API are secrets, independently of the product's rule, which goes by names."""

import re

from quorate.schema import Array, String

DESCRIBED_AS_SECRET = re.compile(r"(?i)password|secret|private key|credential|keyring|ticket")
NO_SECRETS = {"ciuser", "path"}
"""Their descriptions only mention one."""
OTHER_SECRETS = {"token", "totp", "value", "keys", "key", "data", "env", "header", "input-data", "client-key"}


def secret_parameters(operation):
    return {
        name
        for name, each in operation.parameters.items()
        if isinstance(each, String | Array) and not getattr(each, "enum", None)
        if name in OTHER_SECRETS or DESCRIBED_AS_SECRET.search(each.description)
    } - NO_SECRETS
