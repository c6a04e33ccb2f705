"""Rewrites a shared file as Proxmox VE 9 does: it keeps only what its recorded API declares."""

import json
from functools import cache
from pathlib import Path

OPERATIONS = {
    "datacenter.cfg": "PUT /cluster/options",
    "jobs.cfg": "POST /cluster/backup",
    "replication.cfg": "POST /cluster/replication",
    "storage.cfg": "POST /storage",
}


@cache
def parameters(path):
    recorded = json.loads((Path(__file__).parents[2] / "vectors/api-surface.json").read_text())["operations"]
    entry = next(entry for entry in recorded if f"{entry['method']} {entry['path']}" == OPERATIONS[path])
    return {key: value for key, value in entry["parameters"].items() if key != "maxfiles"}  # 9.2 drops it


def rewritten(path, text):
    known = parameters(path)
    if path == "datacenter.cfg":
        lines = [line for line in text.splitlines() if line[:1] == "#" or _accepts(known, line, ": ")]
        return "".join(f"{line}\n" for line in sorted(lines))
    result = ""
    text = "\n".join(line for line in text.splitlines() if not line.lstrip().startswith("#"))
    for head, *lines in (block.strip().splitlines() for block in text.split("\n\n") if block.strip()):
        if path != "storage.cfg" or head.partition(":")[0] in known["type"]["enum"]:
            kept = sorted(line for line in lines if line[0].isspace() and _accepts(known, line.strip(), " "))
            result += "\n".join([head, *kept, "", ""])
    return result


def _accepts(known, line, separator):
    key, _, value = line.partition(separator)
    if key not in known or value not in known[key].get("enum", [value]):
        return False
    if key == "prune-backups" and " " in value:
        return False
    if not (keys := known[key].get("keys")):
        return True
    default = next((name for name in keys if keys[name].get("default_key")), "")
    return all(_accepts(keys, part if "=" in part else f"{default}={part}", "=") for part in value.split(","))
