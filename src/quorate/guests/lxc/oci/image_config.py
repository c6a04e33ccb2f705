"""Translates an OCI image's ``config`` into a container's options and raw LXC keys. Pure."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Mapping
from typing import Final, NamedTuple

from quorate.config.keyvalue import KeyValues
from quorate.guests.lxc.config import options
from quorate.guests.lxc.config.options import DEFAULT_ENTRYPOINT

MAX_TEXT: Final = 1 << 16
"""Characters that an image may add to the container's config."""
MAX_VOLUMES: Final = 256

_SIGNAL: Final = re.compile(r"(?:SIG)?([A-Z][A-Z0-9]{1,8}(?:[+-][0-9]{1,2})?)|([0-9]{1,2})")
_ID: Final = re.compile(r"[0-9]{1,10}")


class ImageSettings(NamedTuple):
    values: dict[str, str]
    raw: dict[str, str]
    directories: list[str]
    """To create: the working directory and the image's volumes."""
    warnings: list[str]


def image_settings(config: Mapping[str, object], passwd: str, group: str) -> ImageSettings:
    """``passwd``, ``group``: the image's files. Raises ValueError."""
    values: dict[str, str] = {}
    raw, warnings = {}, []
    argv = [*_texts(config, "Entrypoint"), *_texts(config, "Cmd")]
    is_application = bool(argv) and argv != [DEFAULT_ENTRYPOINT]
    if is_application:
        values |= {"entrypoint": shlex.join(argv), "cmode": "console"}
    variables = []
    for variable in _texts(config, "Env"):
        if re.match(r"(?a)\w+=", variable):
            variables.append(variable)
        else:
            warnings.append(
                f"ignoring the image's variable {variable.partition('=')[0][:80]!a}: invalid name"
            )
    if variables:
        values["env"] = "\0".join(variables)
    if len(volumes := _texts(config, "Volumes")) > MAX_VOLUMES:
        raise ValueError(f"the image has more than {MAX_VOLUMES} volumes")
    directories = [_absolute(volume) for volume in volumes]
    if directory := _text(config, "WorkingDir"):
        raw["lxc.init.cwd"] = _absolute(directory)
        directories.append(_absolute(directory))
    if user := _text(config, "User"):
        raw |= _user_keys(user, passwd, group)
    # An init system takes SIGTERM as a request to reload or reboot.
    if name := _text(config, "StopSignal") or ("SIGTERM" if is_application else ""):
        if (match := _SIGNAL.fullmatch(name.upper())) is None:
            raise ValueError(f"the image's StopSignal {name[:40]!a} is not a signal")
        raw["lxc.signal.halt"] = match[2] or f"SIG{match[1]}"
    if sum(map(len, (*values.values(), *raw.values()))) > MAX_TEXT:
        raise ValueError(f"the image's command and environment exceed {MAX_TEXT >> 10} KiB")
    return ImageSettings(values, raw, directories, warnings)


def adopt_settings(section: KeyValues, wanted: ImageSettings, arch: str | None) -> None:
    """Add an image's options to a new config. Given options win, in ``env`` variable by variable."""
    given = options.section_values(section)
    values = {**wanted.values, **({"arch": arch} if arch else {}), **given}
    variables = filter(None, f"{wanted.values.get('env', '')}\0{given.get('env', '')}".split("\0"))
    values["env"] = "\0".join({variable.partition("=")[0]: variable for variable in variables}.values())
    is_application = values.get("entrypoint", DEFAULT_ENTRYPOINT) != DEFAULT_ENTRYPOINT
    for nic in options.nics(given):
        # Without an init system, nothing inside would read the network files.
        if is_application and "host-managed" not in nic.options:
            values[nic.key] = nic.with_options(**{"host-managed": "1"}).to_text()
    for key, value in values.items():
        if value and value != given.get(key):
            options.set_value(section, key, value)
    for key, value in wanted.raw.items():
        options.add_raw_entry(section, key, value)


def _user_keys(user: str, passwd: str, group: str) -> dict[str, str]:
    """``user``: ``USER[:GROUP]``, each a name or an ID. Without GROUP, the user's own groups apply."""
    name, _, group_name = user.partition(":")
    users, groups = _records(passwd, ids=2), _records(group, ids=1)
    record = next((fields for fields in users if fields[2 if _ID.fullmatch(name) else 0] == name), None)
    if record is None and not _ID.fullmatch(name):
        if name not in ("", "root"):
            raise ValueError(f"the image's user {name[:40]!a} is not in its /etc/passwd")
        name = "0"
    keys = {"lxc.init.uid": record[2] if record else name, "lxc.init.gid": record[3] if record else "0"}
    if group_name:
        named = (fields[2] for fields in groups if fields[0] == group_name)
        if (gid := group_name if _ID.fullmatch(group_name) else next(named, None)) is None:
            raise ValueError(f"the image's group {group_name[:40]!a} is not in its /etc/group")
        keys["lxc.init.gid"] = gid
    elif record and (others := [fields[2] for fields in groups if record[0] in fields[3].split(",")]):
        keys["lxc.init.groups"] = ",".join(others)
    return keys


def _records(text: str, ids: int) -> list[list[str]]:
    """Return the well-formed lines of passwd or group, which have ``ids`` numbers after two fields."""
    records = (line.split(":") for line in text.splitlines())
    return [fields for fields in records if len(fields) >= 4 and all(map(_ID.fullmatch, fields[2 : 2 + ids]))]


def _absolute(path: str) -> str:
    return posixpath.normpath(f"/{path.lstrip('/')}")


def _texts(config: Mapping[str, object], key: str) -> list[str]:
    values = config.get(key) or []
    if not isinstance(values, list | dict):
        raise ValueError(f"the image's {key} is not a list")
    return [_checked(key, value) for value in values]


def _text(config: Mapping[str, object], key: str) -> str:
    return _checked(key, config.get(key) or "")


def _checked(key: str, value: object) -> str:
    if not isinstance(value, str):
        raise ValueError(f"the image's {key} is not text")
    if re.search(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]", value):
        raise ValueError(
            f"the image's {key} has a line break or control character, which a container's configuration"
            " cannot hold"
        )
    return value
