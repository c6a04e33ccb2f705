"""``ha/fence.cfg``, the fence devices and the nodes that they switch, and the file with their secrets.

    device NAME AGENT KEY=VALUE ...
    connect NAME node=NODE KEY=VALUE ...

Words are quoted as in a shell. Messages never repeat a value, which may be a password.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import field
from typing import Final, TypeAlias

from quorate.base.dataclass import dataclass
from quorate.base.json_text import parse_json
from quorate.config.availability.ha_model import Problem
from quorate.config.lines import line_end, split_lines, split_mark

FENCE_FILE: Final = "ha/fence.cfg"
SECRETS_FILE: Final = "priv/ha-fence.json"
POWERED_OFF_DIR: Final = "ha/powered-off"
LEAVING_FILE: Final = "ha_leaving"
"""In a node's directory while it stops Corosync or the cluster file system on purpose."""

DEVICE_NAME: Final = r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}(:[0-9]{1,4})?"
AGENT_NAME: Final = r"fence_[a-z0-9_]{1,64}"
WHOLE_DEVICE: Final = ""
"""In the place of a node: the secrets that apply to all of a device's nodes."""

Options: TypeAlias = Mapping[str, str]
Secrets: TypeAlias = dict[str, dict[str, dict[str, str]]]
"""By device, then by node or `WHOLE_DEVICE`, then by option."""

_KEY: Final = re.compile(r"[a-z][a-z0-9_]{0,63}")
_NODE: Final = re.compile(r"(?:^|\s)node=[\"']?([A-Za-z0-9][A-Za-z0-9-]*)[\"']?(?=\s|$)")
_SECRET: Final = re.compile(r".*(passwd|password|secret|secret_key|token|community|api_?key|_kg|access_key)")
_WORD: Final = re.compile(r"""(?:[^\s"'\\]|\\.|"(?:[^"\\]|\\.)*"|'[^']*')+|\S""")


@dataclass(frozen=True, slots=True)
class Device:
    name: str
    agent: str
    options: Options
    line: int = 0


@dataclass(frozen=True, slots=True)
class Connection:
    """A node's outlet on a device. Its options override those of the device."""

    device: str
    node: str
    options: Options
    line: int = 0


@dataclass(frozen=True, slots=True)
class FenceConfig:
    devices: Mapping[str, Device] = field(default_factory=dict)
    connections: Sequence[Connection] = ()
    problems: Sequence[Problem] = ()
    broken: Mapping[str | None, Problem] = field(default_factory=dict)
    """The nodes that a broken line may describe; None stands for all."""

    def connections_of(self, node: str) -> list[Connection]:
        return [connection for connection in self.connections if connection.node == node]

    def blocker(self, node: str) -> Problem | None:
        """Return the broken line that may be one of the node's power feeds; the others then prove nothing."""
        return self.broken.get(node) or self.broken.get(None)


def parse_fence_config(text: str, members: Collection[str] = ()) -> FenceConfig:
    """Parse the file. Broken lines are returned as problems, and with ``members`` also unknown nodes."""
    devices: dict[str, Device] = {}
    repeated: set[str] = set()
    connections: list[Connection] = []
    problems: list[Problem] = []
    broken: dict[str | None, Problem] = {}

    def reject(number: int, cause: str, *nodes: str | None) -> None:
        problems.append(Problem(file=FENCE_FILE, line=number, cause=cause))
        for node in nodes:
            broken.setdefault(node if node in members or not members else None, problems[-1])

    for number, line in enumerate(split_lines(split_mark(text)[1]), 1):
        try:
            entry = _parse_line(line, number)
        except ValueError as err:
            is_device = line.lower().split()[:1] == ["device"]
            reject(number, str(err), *(_NODE.findall(line) or ([] if is_device else [None])))
            continue
        if isinstance(entry, Connection):
            connections.append(entry)
        elif entry is not None and devices.setdefault(entry.name, entry) is not entry:
            repeated.add(entry.name)
            reject(number, f"device '{entry.name}' is already defined in line {devices[entry.name].line}")
    for connection in connections:
        if connection.device not in devices:
            reject(connection.line, f"there is no valid device '{connection.device}'", connection.node)
        elif connection.device in repeated:
            reject(connection.line, f"device '{connection.device}' is defined twice", connection.node)
        if members and connection.node not in members:
            reject(connection.line, f"the cluster has no node '{connection.node}'", connection.node)
    usable = [connection for connection in connections if connection.device in devices]
    return FenceConfig(devices, usable, sorted(problems, key=lambda problem: problem.line), broken)


def parse_options(words: Sequence[str]) -> dict[str, str]:
    """Parse ``KEY=VALUE`` words; a bare key is a flag. Raises ValueError."""
    options: dict[str, str] = {}
    for position, word in enumerate(words, 1):
        name, equals, value = word.partition("=")
        key = option_name(name)
        if not _KEY.fullmatch(key):
            raise ValueError(f"option {position} is not of the form KEY=VALUE")
        if key in options:
            raise ValueError(f"option '{key}' is given twice")
        if not value.isprintable():
            raise ValueError(f"the value of '{key}' contains a line break or another control character")
        options[key] = value if equals else "1"
    return options


def option_name(name: str) -> str:
    """Return an option's name as agents read it on standard input: ``--ssl-insecure`` is ``ssl_insecure``."""
    return name.removeprefix("--").replace("-", "_").lower()


def is_secret(key: str) -> bool:
    return _SECRET.fullmatch(key) is not None


def format_entry(entry: Device | Connection) -> str:
    """Return the line of a device or connection, without its end."""
    head = (
        f"device {entry.name} {entry.agent}"
        if isinstance(entry, Device)
        else f"connect {entry.device} node={entry.node}"
    )
    return " ".join([head, *(f"{key}={shlex.quote(value)}" for key, value in entry.options.items())])


def edit_lines(
    text: str, replaced: Mapping[int, Device | Connection | None], added: Sequence[Device | Connection] = ()
) -> str:
    """Replace or remove lines by number, and append new ones. Other lines and all comments stay."""
    mark, body = split_mark(text)
    end = line_end(body)
    lines = []
    for number, line in enumerate(split_lines(body), 1):
        if number not in replaced:
            lines.append(line.rstrip("\r\n"))
        elif (entry := replaced[number]) is not None:
            lines.append(f"{format_entry(entry)} {_split_comment(line)[1]}".rstrip())
    return mark + "".join(line + end for line in [*lines, *map(format_entry, added)])


def replace_node(text: str, old: str, new: str | None) -> str:
    """Rename a node in all connections, or remove them if ``new`` is None."""
    replaced: dict[int, Device | Connection | None] = {}
    for number, line in enumerate(split_lines(split_mark(text)[1]), 1):
        try:
            entry = _parse_line(line, number)
        except ValueError:
            continue
        if isinstance(entry, Connection) and entry.node == old:
            replaced[number] = None if new is None else Connection(entry.device, new, entry.options)
    return edit_lines(text, replaced) if replaced else text


def parse_secrets(content: bytes) -> Secrets:
    """Parse the secrets file; an empty one has none. Raises ValueError."""
    try:
        secrets: Secrets = {
            device: {
                node: parse_options([f"{key}={value}" for key, value in options.items()])
                for node, options in nodes.items()
            }
            for device, nodes in parse_json(content or b"{}").items()
        }
    except (ValueError, AttributeError):
        raise ValueError(f"'{SECRETS_FILE}' is damaged: remove it and set the passwords again") from None
    return secrets


def dump_secrets(secrets: Secrets) -> bytes:
    stored = {
        device: {node: options for node, options in nodes.items() if options}
        for device, nodes in secrets.items()
        if any(nodes.values())
    }
    return json.dumps(stored, indent=2, sort_keys=True).encode() + b"\n"


def _parse_line(line: str, number: int) -> Device | Connection | None:
    try:
        words = shlex.split(" ".join(_split_comment(line)[0]))
    except ValueError:
        raise ValueError("a quotation mark is not closed, or the line ends with a backslash") from None
    if not words:
        return None
    keyword = words[0].lower()
    if keyword not in ("device", "connect"):
        raise ValueError("expected 'device NAME AGENT OPTIONS' or 'connect NAME node=NODE OPTIONS'")
    if len(words) < 2 or not re.fullmatch(DEVICE_NAME, words[1]):
        raise ValueError(f"'{keyword}' must be followed by a name of letters, digits, '_', '.' and '-'")
    if keyword == "device":
        if len(words) < 3 or not re.fullmatch(AGENT_NAME, words[2]):
            raise ValueError("the device's name must be followed by an agent, such as fence_ipmilan")
        if _NODE.search(line) and any(word.endswith("connect") for word in words[2:]):
            raise ValueError("'connect' must start a line of its own")
        return Device(words[1], words[2], parse_options(words[3:]), number)
    options = parse_options(words[2:])
    node = options.pop("node", "")
    if not any(word.lower().startswith("node=") for word in words[2:]) or not _NODE.fullmatch(f"node={node}"):
        raise ValueError("a connection needs node=NODE with the name of one node")
    return Connection(words[1], node, options, number)


def _split_comment(line: str) -> tuple[list[str], str]:
    """Return the words, still quoted, and the comment. A ``#`` inside a word belongs to the word."""
    words: list[str] = []
    for word in _WORD.finditer(line):
        if word[0].startswith("#"):
            return words, line[word.start() :].rstrip()
        words.append(word[0])
    return words, ""
