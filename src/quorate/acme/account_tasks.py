"""Registers, updates and deactivates accounts, as the work of tasks. Raises AcmeError and CfsError."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.acme.accounts import Account, add_account, retire_account, store_details
from quorate.acme.authority import Authority, new_key
from quorate.acme.domains import account_name, plugins_named, read_configs
from quorate.acme.files import AcmeError, read_proxy
from quorate.node.host import Host
from quorate.tasks import warn


def register(
    host: Host,
    name: str,
    emails: Sequence[str],
    directory: str,
    tos: str | None,
    binding: tuple[str, str] | None,
) -> None:
    """``tos``: the URL of the terms of service that the caller accepts."""
    host.cfs.require_quorate()  # or the key could not be stored
    key = new_key()
    authority = Authority(directory, read_proxy(host.cfs), key)
    meta = authority.meta()
    if (terms := meta.get("termsOfService")) and not tos:
        raise AcmeError(f"the terms of service must be accepted: read them, and pass 'tos_url' as {terms}")
    if meta.get("externalAccountRequired") and binding is None:
        raise AcmeError(
            "this certificate authority needs an external account: pass 'eab-kid' and 'eab-hmac-key'"
        )
    location, details = authority.register(emails, agrees=bool(tos), binding=binding)
    values = {"key": key, "location": location, "account": details, "directory": directory}
    add_account(host.cfs, Account(name, {**values, "tos": tos} if tos else values))
    print(f"registered ACME account '{name}' as {location}")


def update(host: Host, account: Account, emails: Sequence[str] | None) -> None:
    host.cfs.require_quorate()
    store_details(host.cfs, account, Authority.of(account, read_proxy(host.cfs)).update(emails))
    print(f"updated ACME account '{account.name}'")


def deactivate(host: Host, account: Account, *, force: bool) -> None:
    host.cfs.require_quorate()
    try:
        Authority.of(account, read_proxy(host.cfs)).deactivate()
    except AcmeError as err:
        if not force:
            raise AcmeError(f"{err}; 'force' removes the account from this cluster anyway") from err
        warn(str(err))
    print(f"removed ACME account '{account.name}'; its key is in '{retire_account(host.cfs, account)}'")
    for node, config in read_configs(host).items():
        if account_name(config) == account.name and plugins_named(config):
            warn(f"node '{node}' cannot renew its certificate until it has another account")
