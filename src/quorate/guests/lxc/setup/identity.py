"""Gives a new container its own password, keys, machine ID and cron times. Pure."""

from __future__ import annotations

import random
import re
from typing import Final

from quorate.guests.lxc.setup.files import Kind, Tree, split_lines
from quorate.guests.lxc.setup.gettys import enable_unit, has_systemd
from quorate.guests.lxc.setup.inputs import Identity

_DBUS_ID: Final = "/var/lib/dbus/machine-id"
_SNAKEOIL_KEY: Final = "/etc/ssl/private/ssl-cert-snakeoil.key"
_SNAKEOIL_UNIT: Final = "regenerate-snakeoil.service"
_ROOT_JOB: Final = re.compile(r"\s*[0-9]{1,2}(?P<rest>(?:\s+\S+){4}\s+root\s.*)")


def clear_machine_id(tree: Tree, *, clone: bool) -> None:
    """A clone gets an empty file: without one, systemd would apply its presets as on a first boot."""
    if not clone:
        tree.remove("/etc/machine-id")
    elif has_systemd(tree):
        tree.write("/etc/machine-id", "")
    if has_systemd(tree) and tree.files.kind(_DBUS_ID, follow=False) is Kind.FILE:
        tree.remove(_DBUS_ID)


def set_root_password(tree: Tree, identity: Identity) -> None:
    if tree.is_protected("/etc/shadow"):
        return
    if tree.read("/etc/shadow") is None:
        is_set = _set_root_fields(tree, "/etc/passwd", [identity.password_hash])
    else:
        is_set = _set_root_fields(tree, "/etc/passwd", ["x"])
        fields = [identity.password_hash, str(identity.day)]
        if not _set_root_fields(tree, "/etc/shadow", fields):
            tree.write_lines(
                "/etc/shadow", [":".join(["root", *fields, "0:99999:7:::"]), *tree.lines("/etc/shadow")]
            )
    if not is_set and identity.password_hash != "*" and not tree.is_protected("/etc/passwd"):
        tree.warnings.append("the password has no effect: the container's /etc/passwd has no user root")


def authorize_keys(tree: Tree, identity: Identity) -> None:
    if not identity.authorized_keys:
        return
    users = (line.split(":") for line in split_lines(tree.read("/etc/passwd") or ""))
    home = next((user[5] for user in users if user[0] == "root" and len(user) > 5), "")
    directory = f"{home.rstrip('/') if home.startswith('/') else '/root'}/.ssh"
    tree.make_directory(directory, 0o700)
    tree.set_block(f"{directory}/authorized_keys", list(identity.authorized_keys), mode=0o600)


def replace_host_keys(tree: Tree, identity: Identity) -> None:
    if not identity.host_keys or not tree.is_directory("/etc/ssh"):
        return
    # Keys of other types are shared by all containers of the template.
    for name in sorted({*identity.host_keys, *tree.files.names("/etc/ssh")}):
        private = f"/etc/ssh/{name.removesuffix('.pub')}"
        if not re.fullmatch(r"ssh_host_\w+_key(?:\.pub)?", name) or tree.is_protected(private):
            continue
        if name in identity.host_keys:
            tree.write(
                f"/etc/ssh/{name}", identity.host_keys[name], 0o644 if name.endswith(".pub") else 0o600
            )
        else:
            tree.remove(f"/etc/ssh/{name}")


def spread_cron_jobs(tree: Tree, identity: Identity) -> None:
    """Keep all containers of one template from running their jobs in the same minute."""
    minutes = random.Random(identity.seed)
    for path in ("/etc/crontab", *(f"/etc/cron.d/{name}" for name in tree.files.names("/etc/cron.d"))):
        old = tree.lines(path)
        new = [
            f"{minutes.randrange(60)}{job['rest']}" if (job := _ROOT_JOB.fullmatch(line)) else line
            for line in old
        ]
        if new != old:
            tree.write_lines(path, new)


def renew_snakeoil_key(tree: Tree) -> None:
    """Remove the template's self-signed TLS key, and have systemd generate one at the first boot."""
    if not tree.exists(_SNAKEOIL_KEY) or tree.is_protected(_SNAKEOIL_KEY):
        return
    command = "/usr/sbin/make-ssl-cert generate-default-snakeoil --force-overwrite"
    tree.remove(_SNAKEOIL_KEY)
    if not has_systemd(tree):
        tree.warnings.append(f"removed the template's '{_SNAKEOIL_KEY}': run '{command}' in the container")
        return
    unit = [
        "[Unit]",
        "Description=Generate this container's self-signed TLS certificate",
        f"ConditionPathExists=!{_SNAKEOIL_KEY}",
        "DefaultDependencies=no",
        "After=local-fs.target",
        "Before=sysinit.target",
        "",
        "[Service]",
        "Type=oneshot",
        f"ExecStart={command}",
        "",
        "[Install]",
        "WantedBy=sysinit.target",
    ]
    tree.write_lines(f"/etc/systemd/system/{_SNAKEOIL_UNIT}", unit)
    enable_unit(tree, "sysinit.target", _SNAKEOIL_UNIT, f"/etc/systemd/system/{_SNAKEOIL_UNIT}")


def _set_root_fields(tree: Tree, path: str, values: list[str]) -> bool:
    """Replace the fields after root's name; return False if the file has no such line."""
    lines = tree.lines(path)
    for number, line in enumerate(lines):
        if line.startswith("root:"):
            lines[number] = ":".join(["root", *values, *line.split(":")[1 + len(values) :]])
            tree.write_lines(path, lines)
            return True
    return False
