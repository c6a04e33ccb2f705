"""An API client that sends requests as the Go clients do, and the checks that their replays share."""

from __future__ import annotations

import copy
import json
from urllib.parse import quote, urlencode

from lab import wait_for
from tests.lab.cluster.support_network import ask, outside

TASK_SECONDS = 180.0
NODE = "/nodes/n1"
BOUNDARY = "2f1c9d0b7a"


class Client:
    """``encoding``: ``form`` (both Terraform providers, Packer) or ``json`` (CSI plugin, Cluster API)."""

    def __init__(self, lab, token, encoding):
        self.lab, self.encoding = lab, encoding
        self.headers = {"Authorization": f"PVEAPIToken={token}"}

    def logged_in(self, user, password):
        """Return a client that uses a ticket of this user instead of the token."""
        client = copy.copy(self)
        client.headers = {}
        login = client.post("/access/ticket", {"username": user, "password": password})
        client.headers = {
            "Cookie": f"PVEAuthCookie={login['ticket']}",
            "CSRFPreventionToken": login["CSRFPreventionToken"],
        }
        return client

    def send(self, method, path, parameters=None):
        """Return the response, whatever its status."""
        if not parameters:
            return self._request(method, path, {}, None)
        if method in ("GET", "DELETE"):
            return self._request(method, f"{path}?{urlencode(parameters)}", {}, None)
        if self.encoding == "json":
            kind, body = "application/json", json.dumps(parameters)
        else:
            kind, body = "application/x-www-form-urlencoded", urlencode(parameters)
        return self._request(method, path, {"Content-Type": kind}, body.encode())

    def get(self, path, parameters=None):
        return self.send("GET", path, parameters).data

    def put(self, path, parameters=None):
        return self.send("PUT", path, parameters).data

    def post(self, path, parameters=None):
        return self.send("POST", path, parameters).data

    def task(self, method, path, parameters=None, *, warnings=False):
        """Call an operation that returns a task, and wait for its success."""
        self.wait(self.send(method, path, parameters).data, warnings=warnings)

    def wait(self, upid, *, warnings=False):
        """``warnings``: whether the client takes a task with warnings as a success."""
        task = f"{NODE}/tasks/{quote(upid)}"
        wait_for(lambda: self.get(f"{task}/status")["status"] == "stopped", timeout=TASK_SECONDS, what=upid)
        result = self.get(f"{task}/status")["exitstatus"]
        log = "\n".join(line["t"] for line in self.get(f"{task}/log"))
        assert result == "OK" or (warnings and result.startswith("WARNINGS")), log

    def upload(self, storage, name, content):
        """Upload an ISO image, and return its volume ID."""
        head = f'--{BOUNDARY}\r\nContent-Disposition: form-data; name="content"\r\n\r\niso\r\n'
        head += f'--{BOUNDARY}\r\nContent-Disposition: form-data; name="filename"; filename="{name}"\r\n'
        head += "Content-Type: application/octet-stream\r\n\r\n"
        body = head.encode() + content + f"\r\n--{BOUNDARY}--\r\n".encode()
        kind = {"Content-Type": f"multipart/form-data; boundary={BOUNDARY}"}
        self.wait(self._request("POST", f"{NODE}/storage/{storage}/upload", kind, body).data)
        return f"{storage}:iso/{name}"

    def resource(self, vmid):
        """Return the VM's entry in the cluster's resources, by which the clients find its node."""
        return next((vm for vm in self.get("/cluster/resources", {"type": "vm"}) if vm["vmid"] == vmid), None)

    def volumes(self, vmid):
        return [entry["volid"] for entry in self.get(f"{NODE}/storage/local/content", {"vmid": vmid})]

    def _request(self, method, path, headers, body):
        responses = []
        url, node = f"/api2/json{path}", self.lab.node("n1")
        outside(self.lab, lambda: responses.append(ask(node, method, url, self.headers | headers, body)))
        return responses[0]


def sub_keys(value):
    """Split a property string as the clients do; the value without a key is under ``""``."""
    return {key: text for key, _, text in (part.rpartition("=") for part in value.split(",") if part)}


def differences(sent, config):
    """Return what a client would report as changed outside of it: {key: (sent, read back)}.

    Types count: the clients decode numbers and strings strictly. A drive's volume, size and format, and a
    NIC's MAC address, are the server's to choose.
    """
    found = {}
    for key, value in sent.items():
        wanted, stored = value, config.get(key)
        if key in ("vmid", "delete", "cipassword"):
            continue
        if key.rstrip("0123456789") in ("ide", "sata", "scsi", "virtio", "efidisk", "tpmstate"):
            wanted, stored = (
                _settings(text, "", "file", "format", "import-from", "size") for text in (value, stored)
            )
        elif key.startswith("net"):
            wanted, stored = (_settings(text, "", "model", "virtio") for text in (value, stored))
        elif key == "memory":
            wanted = str(value)
        elif value == "":
            wanted = None
        if wanted != stored:
            found[key] = (value, config.get(key))
    return found


def _settings(value, *chosen):
    return (
        None if value is None else {key: text for key, text in sub_keys(value).items() if key not in chosen}
    )
