"""The installed fence agents, and the validation of options against their metadata.

Agents run as root and put some values into command lines unquoted. Users other than root@pam are therefore
limited to agents that talk to a device directly, to known options and to plain values.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

from quorate.base.dataclass import dataclass
from quorate.base.process.commands import CommandError, run_command
from quorate.base.settings import Settings
from quorate.config.availability.fence import AGENT_NAME, Options, is_secret, option_name
from quorate.ha.fencing.errors import FenceError
from quorate.schema import FALSE_WORDS, TRUE_WORDS

AGENT_DIRS: Final = ("/usr/local/sbin", "/usr/sbin")
METADATA_SECONDS: Final = 10.0
"""The agents for cloud providers import large libraries first."""

TIMING_OPTIONS: Final = frozenset(
    {"delay", "ipmitool_timeout", "login_timeout", "power_timeout", "power_wait", "retry_on", "shell_timeout"}
)
_UNRESTRICTED: Final = TIMING_OPTIONS | {
    "auth", "cipher", "community", "hexadecimal_kg", "inet4_only", "inet6_only", "ip", "ipport", "lanplus",
    "notls", "password", "plug", "privlvl", "redfish_uri", "snmp_auth_prot", "snmp_priv_passwd",
    "snmp_priv_prot", "snmp_sec_level", "snmp_version", "ssl", "ssl_insecure", "ssl_secure", "switch",
    "systems_uri", "target", "username",
}  # fmt: skip
"""Options that neither run a program, nor name a file, nor change what counts as off."""
_REFUSED: Final = {
    "action": "the cluster chooses the action",
    **dict.fromkeys(("help", "version"), "the agent would report success without fencing"),
    **dict.fromkeys(("verbose", "verbose_level", "debug_file"), "some agents would log their passwords"),
}
_PLAIN_VALUE: Final = re.compile(r"[A-Za-z0-9_/\[][A-Za-z0-9_.:/@,+%\[\]-]*")
_NOT_POWER: Final = frozenset({"fence_ack_manual", "fence_compute", "fence_evacuate", "fence_sbd"})
"""Their metadata looks like that of a power switch, but their success does not mean that the node is off."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentOption:
    name: str
    type: str
    description: str
    required: bool = False
    default: str | None = None
    choices: tuple[str, ...] = ()

    @property
    def root_only(self) -> bool:
        return self.name not in _UNRESTRICTED


@dataclass(frozen=True, slots=True, kw_only=True)
class Agent:
    name: str
    path: Path
    description: str
    options: Mapping[str, AgentOption]
    aliases: Mapping[str, str]
    """The current names of deprecated options."""

    @property
    def root_only(self) -> bool:
        """Whether it acts on this node, or can log in somewhere with root's SSH key."""
        return "ip" not in self.options or bool({"ssh", "identity_file"} & self.options.keys())

    def validate(self, options: Options) -> dict[str, str]:
        """Return the options under their current names. Raises FenceError."""
        valid: dict[str, str] = {}
        for key, value in options.items():
            name = self.aliases.get(key, key)
            if name in _REFUSED:
                raise FenceError(f"option '{key}' is not allowed: {_REFUSED[name]}")
            if name not in self.options:
                raise FenceError(
                    f"{self.name} has no option '{key}'; see 'ha-manager fence options {self.name}'"
                )
            if name in valid:
                raise FenceError(f"option '{name}' is given twice, once under its former name")
            valid[name] = _checked_value(self.options[name], value)
        return valid

    def without_false_flags(self, options: Options) -> dict[str, str]:
        """Omit booleans that are 0 and off by default: most agents only test whether a flag is present."""
        flags = {
            name
            for name, option in self.options.items()
            if option.type == "boolean" and (option.default or "").lower() not in TRUE_WORDS
        }
        return {name: value for name, value in options.items() if name not in flags or value != "0"}

    def require_complete(self, options: Options) -> None:
        """Raise FenceError if a required option is missing."""
        required = {name for name, option in self.options.items() if option.required and not option.default}
        if "port_as_ip" in self.options and options.get("port_as_ip", "0") == "0":
            required.add("ip")
        if missing := sorted(required - options.keys()):
            raise FenceError(f"{self.name} needs the option {', '.join(map(repr, missing))}")

    def require_unrestricted(self, options: Options) -> None:
        """Raise FenceError unless a user other than root@pam may run the agent with these options."""
        if self.root_only:
            raise FenceError(f"only root@pam can configure {self.name}")
        for name, value in options.items():
            if name not in _UNRESTRICTED:
                raise FenceError(f"only root@pam can configure a device with the option '{name}'")
            if name != "password" and not _PLAIN_VALUE.fullmatch(value):
                raise FenceError(f"only root@pam can use spaces or special characters in '{name}'")


def installed_agents(settings: Settings) -> dict[str, Path]:
    """Return the programs of all installed agents by name, sorted."""
    agents: dict[str, Path] = {}
    for directory in AGENT_DIRS:
        for path in settings.at(directory).glob("fence_*"):
            if re.fullmatch(AGENT_NAME, path.name) and path.is_file() and os.access(path, os.X_OK):
                agents.setdefault(path.name, path)
    return {name: agents[name] for name in sorted(agents.keys() - _NOT_POWER)}


def load_agent(settings: Settings, name: str) -> Agent:
    """Run an agent for its metadata. Raises FenceError, also if it does not switch power."""
    no_power = FenceError(f"{name} does not switch a node's power, so it cannot prove that a node is off")
    if name in _NOT_POWER:
        raise no_power
    path = installed_agents(settings).get(name)
    if path is None:
        raise FenceError(f"{name} is not installed; install the package fence-agents on every node")
    try:
        output = run_command([str(path)], stdin="action=metadata\n", timeout=METADATA_SECONDS).stdout
        root = ElementTree.fromstring(output.strip())
    except (CommandError, ElementTree.ParseError) as err:
        raise FenceError(f"unable to read the metadata of {name}: {str(err).splitlines()[-1]}") from err
    actions = {action.get("name") for action in root.iterfind("actions/action")}
    # Agents that only cut a node off from its storage cannot reboot it.
    if not {"off", "reboot", "status"} <= actions:
        raise no_power
    parameters = root.findall("parameters/parameter")
    aliases = {
        option_name(old): option_name(parameter.get("name", ""))
        for parameter in parameters
        if (old := parameter.get("obsoletes"))
    }
    aliases = {old: new for old, new in aliases.items() if old != new}
    options = {option.name: option for option in map(_parse_option, parameters)}
    return Agent(
        name=name,
        path=path,
        description=root.get("shortdesc", ""),
        options={key: option for key, option in options.items() if key not in (*aliases, *_REFUSED)},
        aliases=aliases,
    )


def _parse_option(parameter: ElementTree.Element) -> AgentOption:
    content = parameter.find("content")
    attributes = {} if content is None else content.attrib
    kind = attributes.get("type", "string")
    name = option_name(parameter.get("name", ""))
    return AgentOption(
        name=name,
        type={"second": "integer"}.get(kind, kind if kind in ("boolean", "integer", "select") else "string"),
        description=" ".join(parameter.findtext("shortdesc", "").split()),
        required=parameter.get("required") == "1",
        default=attributes.get("default") or None,
        choices=tuple(choice.get("value", "") for choice in parameter.iterfind("content/option")),
    )


def _checked_value(option: AgentOption, value: str) -> str:
    if option.type == "boolean":
        if value.lower() not in (*TRUE_WORDS, *FALSE_WORDS):
            raise FenceError(f"option '{option.name}' must be 0 or 1")
        return "1" if value.lower() in TRUE_WORDS else "0"
    if option.type == "integer" and not re.fullmatch(r"[0-9]{1,9}", value):
        raise FenceError(f"option '{option.name}' must be a whole number")
    if option.choices and value.lower() not in map(str.lower, option.choices):
        raise FenceError(f"option '{option.name}' must be one of {', '.join(option.choices)}")
    if not value and not is_secret(option.name):
        raise FenceError(f"option '{option.name}' needs a value")
    return value
