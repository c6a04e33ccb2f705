"""Build cluster requests from validated API and pvecm parameters."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from quorate.cluster.create import DEFAULT_TOKEN_COEFFICIENT, CreateRequest
from quorate.cluster.joining.join import JoinRequest
from quorate.corosync.conf_edit import Link, NewNode


def links_of(params: Mapping[str, Any]) -> dict[int, Link]:
    """The ``linkN`` among checked parameters."""
    links = {}
    for key, value in params.items():
        match = re.fullmatch(r"link([0-7])", key)
        if match:
            links[int(match[1])] = Link(value["address"], value.get("priority"))
    return links


def create_request(params: Mapping[str, Any]) -> CreateRequest:
    return CreateRequest(
        cluster_name=params["clustername"],
        links=links_of(params),
        nodeid=params.get("nodeid"),
        votes=params.get("votes"),
        token_coefficient=params.get("token_coefficient", DEFAULT_TOKEN_COEFFICIENT),
    )


def join_request(hostname: str, params: Mapping[str, Any]) -> JoinRequest:
    return JoinRequest(
        hostname=hostname,
        links=links_of(params),
        nodeid=params.get("nodeid"),
        votes=params.get("votes"),
        force=params.get("force", False),
    )


def new_node(params: Mapping[str, Any]) -> NewNode:
    return NewNode(
        name=params["node"],
        links=links_of(params),
        nodeid=params.get("nodeid"),
        votes=params.get("votes"),
        fallback_ip=params.get("new_node_ip"),
        api_version=params.get("apiversion", 0),
        force=params.get("force", False),
    )
