"""The encryption of a realm whose options do not name any: STARTTLS with a verified certificate. Pure.

That is stored like a chosen value, so that nodes of any version obey it. The option `IMPLIED` marks it, so
that API clients read back only what they wrote. A realm of an older version has neither, and negotiates.
"""

from __future__ import annotations

from dataclasses import replace

from quorate.access.domains import IMPLIED, Realm
from quorate.access.ldap.options import TYPES
from quorate.schema import parse_boolean
from quorate.schema.formats import split_list


def chosen_options(realm: Realm) -> dict[str, str]:
    """Return the options without the implied ones."""
    implied = split_list(realm.options.get(IMPLIED, ""))
    return {
        key: text for key, text in realm.options.items() if key != IMPLIED and f"{key}={text}" not in implied
    }


def secure_defaults(realm: Realm) -> dict[str, str]:
    """Return the values for the options that the realm lacks. Terraform always sends ``secure=0``."""
    defaults = {"mode": "ldap+starttls", "verify": "1"} if realm.type in TYPES else {}
    if parse_boolean(realm.options.get("secure", "")):
        defaults.pop("mode", None)
    return {key: text for key, text in defaults.items() if not realm.options.get(key, "").strip()}


def with_implied(realm: Realm, values: dict[str, str]) -> Realm:
    marks = [*split_list(realm.options.get(IMPLIED, "")), *(f"{key}={text}" for key, text in values.items())]
    return replace(realm, options=realm.options | values | {IMPLIED: ",".join(marks)}) if values else realm


def negotiable(realm: Realm) -> list[dict[str, str]]:
    """Return the values to try for the options that the realm lacks, the safest first."""
    defaults = secure_defaults(realm)
    unverified = {key: text for key, text in defaults.items() if key != "verify"}
    choices = [defaults, unverified, {}]
    return [values for number, values in enumerate(choices) if values not in choices[:number]]
