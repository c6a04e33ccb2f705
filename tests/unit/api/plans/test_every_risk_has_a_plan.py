"""Each operation that changes something has a plan, or a reason here why it needs none."""

import re

from quorate.api.operations.all import all_operations

GUEST = "/nodes/{node}/(qemu|lxc)/{vmid}"
NODE = "/nodes/{node}"

WITHOUT_PLAN = {
    "It only reads, checks, or logs in.": [
        "POST /access/(ticket|vncticket|openid/.*)",
        "(POST|PUT) /access/domains/{realm}/login-test",
        "POST /cluster/config/(check|probe)",
        "POST /cluster/(health/refresh|notifications/targets/{name}/test|ha/fencing/test)",
        f"POST ({NODE}|{GUEST})/(termproxy|vncproxy|vncshell)",
        f"PUT {NODE}/aplinfo",
        f"POST {NODE}/(apt/update|vzdump/(verify|restore-test)|ceph/osd/{{osdid}}/scrub)",
    ],
    "It only adds or starts something, and refuses to replace what exists.": [
        "POST /access/(domains|groups|roles|users|tfa/{userid}|users/{userid}/token/{tokenid})",
        "POST /(pools|storage)",
        "POST /cluster/(acme/(account|plugins)|backup|replication|jobs/realm-sync/{id}|mapping/\\w+)",
        "POST /cluster/metrics/server/{id}",
        "POST /cluster/notifications/(endpoints/\\w+|matchers)",
        "POST /cluster/config(/(nodes/{node}|qdevice(/request)?|tokens(/{token})?))?",
        "POST /cluster/ha/(fencing/devices|groups|protect)",
        "POST /cluster/sites/(invite|join)",
        f"POST {NODE}/sites/rehearse",
        "POST /cluster/bulk-action/guest/start",
        f"POST {GUEST}/(clone|snapshot|status/(start|resume))",
        f"PUT {GUEST}/resize",
        f"POST {NODE}/(aplinfo|startall|wakeonlan|services/{{service}}/start)",
        f"POST {NODE}/replication/{{id}}/schedule_now",
        f"POST {NODE}/ceph/(init|start|pool|osd|osd/{{osdid}}/in|(fs|mds|mgr|mon)/{{\\w+}})",
        f"POST {NODE}/storage/{{storage}}/(content(/{{volume}})?|build-template)",
        f"POST {NODE}/storage/{{storage}}/(download-url|oci-registry-pull|upload)",
    ],
    "It changes only the settings that it is given, nothing depends on them, and it can be undone.": [
        "PUT /access/(groups/{groupid}|users/{userid}/unlock-tfa|password)",
        "PUT /cluster/(acme/.*|jobs/realm-sync/{id}|notifications/.*|options|pool-limits|confinement)",
        "PUT /cluster/(metrics/server/{id}|sites/peers/{name})",
        "(POST|DELETE) /cluster/health/mutes",
        "POST /cluster/history/dismiss",
        f"PUT {GUEST}/(cloudinit|confinement|snapshot/{{snapname}}/config)",
        f"PUT {NODE}/(config|dns|time|storage/{{storage}}/content/{{volume}})",
        f"(POST|PUT) {NODE}/certificates/.*",
    ],
    "The guest or its monitor carries it out, so the node cannot know what it does.": [
        f"POST {GUEST}/(agent(/.*)?|monitor)",
        f"PUT {GUEST}/sendkey",
    ],
    "Nodes call it on each other, within an operation that has a plan.": [
        f"POST {NODE}/(readdressed|renamed)",
        "(PUT|DELETE) /cluster/sites/incoming/{vmid}",
    ],
    "The firewall simulates each change, and defers or rolls back one that locks out the caller.": [
        ".*/firewall/.*",
    ],
    # Nodes and the cluster
    "It changes only the pending network configuration, or keeps one that a plan has applied.": [
        f"(POST|DELETE) {NODE}/network",
        f"POST {NODE}/network-confirm",
    ],
    "It changes only the pending SDN configuration or its lock, or adds an address. The apply has a plan.": [
        "POST /cluster/sdn/vnets/{vnet}/ips",
        r"\w+ /cluster/sdn/(lock|zones(/{zone})?|vnets(/{vnet}(/subnets(/{subnet})?)?)?)",
    ],
    "It keeps the node's addresses, shows its change with GET, and rolls back if that cuts the node off.": [
        f"POST {NODE}/management-bridge",
    ],
    "The service keeps running.": [f"POST {NODE}/services/{{service}}/reload"],
    "It only starts the QDevice's daemon where it is missing.": ["PUT /cluster/config/qdevice"],
    "It only starts the guests that a shutdown has stopped.": ["DELETE /cluster/shutdown"],
    "It makes the plan of a rolling update, or steers one within that plan.": ["POST /cluster/upgrade/.*"],
    "It removes only the object that it names, and nothing else changes.": [
        "(PUT|DELETE) /access/tfa/.*",
        "DELETE /cluster/((jobs/realm-sync|metrics/server)/{id}|config/tokens/{token})",
        f"DELETE {NODE}/certificates/.*",
    ],
    "It refuses while the object or disk is in use.": [
        "DELETE /cluster/(notifications/endpoints/.*|ha/groups/{group})",
        f"POST {NODE}/disks/.*",
    ],
    "The task that it interrupts undoes its own work.": [f"DELETE {NODE}/tasks/{{upid}}"],
    "It only gives an unreferenced volume back to a guest.": [f"POST {NODE}/lost-writes"],
    "It frees only data that no backup uses, as the scheduler does every day.": [
        f"POST {NODE}/storage/{{storage}}/maintenance",
    ],
    "It only lengthens the timers, for a limited time.": ["POST /cluster/ha/status/pause-fast-failover"],
}
PATTERNS = [pattern for patterns in WITHOUT_PLAN.values() for pattern in patterns]


def unplanned():
    changes = [each for each in all_operations() if each.method != "GET"]
    return [f"{each.method} {each.path}" for each in changes if not each.planned]


def test_every_change_has_a_plan_or_a_reason():
    assert [name for name in unplanned() if not any(re.fullmatch(each, name) for each in PATTERNS)] == []


def test_no_reason_is_left_over():
    names = unplanned()
    assert [each for each in PATTERNS if not any(re.fullmatch(each, name) for name in names)] == []
