"""Schemathesis makes requests from the description, valid ones and others. Each gets an answer, none with the
status 500 but for `AS_IN_VAULT`, and no field that is described is reported as unknown. Each answer with the status 200 fits the description.

Usage: openapi_fuzz.py [EXAMPLES [PATTERN]]     so many of each kind, for each operation whose method and path match

The node connects to addresses that it is sent. So all runs in a network namespace that has only loopback, with an empty /run.
"""

import fcntl
import os
import re
import socket
import struct
import subprocess
import sys
from collections import Counter
from typing import Any

import hypothesis
import requests
import schemathesis
from hypothesis import strategies
from openapi_node import NOWHERE, Node, running
from openapi_replies import Replies
from schemathesis import GenerationMode

INSIDE = "--inside"
LEFT_OUT = {
    # They end the node's service, or the token.
    "POST /sys/seal",
    "POST /sys/cluster/leave",
    "POST /auth/token/revoke-self",
    # Their answers have no end.
    "GET /sys/monitor",
    "GET /sys/events/subscribe/{path}",
    # They name files and Unix sockets, which a network namespace does not hide.
    "POST /sys/audit/{id}",
    "POST /sys/storage/raft/snapshot-auto/config/{name}",
}
# Vault answers these refusals with 500, and its clients depend on that (`Error::Unresolved`). Matched against the path and the answer.
AS_IN_VAULT = re.compile(
    r"unable to find PKI (issuer|key) for reference|no default (issuer|key) currently configured"
    r"|^/\{transit_mount_path\}/(backup|restore)\S* .*(not found|base64-encoded|not a backup of a key)"
)
AWS = dict.fromkeys(["iam_endpoint", "sts_endpoint"], f"http://{NOWHERE}")
# Fields that replace the generated ones.
FIXED = {
    # It could name a Unix socket too.
    "POST /{database_mount_path}/config/{name}": {"connection_url": f"postgresql://{NOWHERE}/x", "host": None, "connection_details": None},
    # Empty ones would mean AWS itself.
    "POST /{aws_mount_path}/config/root": AWS,
    "POST /auth/{aws_mount_path}/config/client": AWS,
    "POST /auth/{github_mount_path}/config": {"base_url": f"http://{NOWHERE}"},
    "POST /auth/{ldap_mount_path}/config": {"url": f"ldap://{NOWHERE}"},
    # A quota for all paths would refuse the requests that follow.
    "POST /sys/quotas/rate-limit/{name}": {"path": "secret/"},
    "POST /sys/quotas/lease-count/{name}": {"path": "secret/"},
}
# Generated names find nothing. So most requests are about these records, which all have one name.
NAME = "x"
RECORDS: dict[str, dict[str, Any]] = {
    "kv_v1/x": {"a": "b"},
    "kv_v2/data/x": {"data": {"a": "b"}},
    "transit/keys/x": {"type": "rsa-2048", "exportable": True, "allow_plaintext_backup": True},
    "totp/keys/x": {"generate": True, "issuer": NAME, "account_name": NAME},
    "pki/root/generate/exported": {"common_name": NAME, "key_type": "ec"},
    "pki/roles/x": {"allow_any_name": True, "enforce_hostnames": False, "require_cn": False, "key_type": "ec", "ttl": "1h"},
    "pki/config/cluster": {"path": f"http://{NOWHERE}/v1/pki"},
    "pki/config/acme": {"enabled": True},
    "ssh/config/ca": {"key_type": "ed25519"},
    "ssh/roles/x": {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "default_user": NAME},
    "database/roles/x": {"db_name": NAME},
    "aws/roles/x": {"credential_type": "session_token"},
    "kubernetes/roles/x": {"allowed_kubernetes_namespaces": "*", "service_account_name": NAME},
    "auth/aws/config/client": AWS,
    "auth/gcp/config": {"custom_endpoint": {"api": f"http://{NOWHERE}"}},
    "auth/approle/role/x": {},
    "auth/userpass/users/x": {"password": NAME},
    "auth/gcp/role/x": {"type": "iam", "bound_service_accounts": "x@example.com"},
    "auth/azure/role/x": {"bound_group_ids": NAME},
    "auth/kubernetes/role/x": {"bound_service_account_names": NAME, "bound_service_account_namespaces": NAME},
    "auth/oidc/role/x": {"user_claim": "sub", "allowed_redirect_uris": f"http://{NOWHERE}/"},
    "auth/token/roles/x": {},
    "identity/entity/name/x": {},
    "identity/group/name/x": {},
    "sys/projects/x": {"environments": [NAME]},
}
# One bad field hides all others, so few generated bodies get far. Each field is also sent with each extreme of its type, in a
# body that is otherwise that of the record, or has these values.
USUAL = {"common_name": NAME, "key_type": "ed25519", "plaintext": "eA==", "input": "eA==", "policy": "#"}
EXTREMES: dict[str, list[Any]] = {
    "integer": [-(2**63), 2**32 - 1, 2**63 - 1],
    "number": [1e-300, 1e300],
    "duration": ["-1", "2562047h", str(2**63 - 1)],
    "time": ["1970-01-01T00:00:00Z", "9999-12-31T23:59:59Z"],
    "string": ["", "x" + "é" * 300],
    "boolean": [True],
    "list of strings": [["", "é"]],
}


def isolate() -> None:
    """Starts this script again in namespaces of its own, and returns only there."""
    if INSIDE not in sys.argv:
        # The sockets of the machine's name services are in /run.
        unshare = ["unshare", "--map-root-user", "--net", "--mount", "sh", "-c", 'mount -t tmpfs none /run && exec "$@"', "sh"]
        if subprocess.run([*unshare, "true"], check=False).returncode != 0:
            print("SKIPPED: schemathesis needs namespaces of its own, which this machine does not allow")
            sys.exit()
        os.execvp(unshare[0], [*unshare, sys.executable, *sys.argv, INSIDE])
    sys.argv.remove(INSIDE)
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "there is more than loopback"
    set_flags, up = 0x8914, 1
    with socket.socket() as handle:
        fcntl.ioctl(handle, set_flags, struct.pack("16sH22x", b"lo", up))


def prepare(node: Node, document: dict[str, Any]) -> None:
    """Mounts each engine and login method under the name of its type."""
    for is_login, name in sorted(set(re.findall(r"/(auth/)?\{(\w+)_mount_path", " ".join(document["paths"])))):
        settings = {"type": "kv", "options": {"version": name[-1]}} if name.startswith("kv_") else {"type": name}
        node.ask(f"sys/{'auth' if is_login else 'mounts'}/{name}", settings)
    for path, body in RECORDS.items():
        node.ask(path, body)
    USUAL["csr"] = node.ask("pki/intermediate/generate/internal", {"common_name": NAME, "key_type": "ec"})["data"]["csr"]


def fuzz(node: Node, replies: Replies, operation: Any, fields: dict[str, Any], examples: int, statuses: Counter[int]) -> list[str]:
    faults = []
    mount = {part.name: part.name.removesuffix("_mount_path") for part in operation.path_parameters if part.name.endswith("_mount_path")}
    names = {part.name: part.definition["schema"].get("enum", [NAME])[0] for part in operation.path_parameters} | mount
    # Requests rename issuers and keys.
    names |= {name: "default" for name in names if name.endswith("_ref")}

    def send(case: Any, has_own_names: bool) -> None:
        case.path_parameters = (case.path_parameters or {}) | (mount if has_own_names else names)
        if operation.label in FIXED and isinstance(case.body, dict):
            case.body = {name: value for name, value in (case.body | FIXED[operation.label]).items() if value is not None}
        sent = case.as_transport_kwargs(base_url=node.url, headers={"X-Vault-Token": node.token})
        shown = f"{case.method} {sent['url']} {case.query!a} {case.body!a}"
        try:
            answer = requests.request(**sent, timeout=120, allow_redirects=False)
        except (requests.ConnectionError, requests.Timeout) as error:
            faults.append(f"{error}: {shown}")
            return
        statuses[answer.status_code] += 1
        unknown = re.search(r"unrecognized parameters: \[(.*?)\]", answer.text)
        # At these paths, it depends on the request which fields count.
        is_disowned = unknown and fields.keys() & unknown[1].split() and not operation.path.endswith(("{field}", "/rotation/{path}"))
        if (answer.status_code == 500 and not AS_IN_VAULT.search(f"{operation.path} {answer.text}")) or is_disowned:
            faults.append(f"{answer.text.strip()}: {shown}")
        # A generated name, such as one with a slash, may lead to another route.
        is_described = answer.status_code == 200 and not has_own_names and answer.headers.get("Content-Type") == "application/json"
        if is_described and (fault := replies.fault(case.method, operation.path, answer.json())):
            faults.append(f"{fault}: {shown}")

    usual = {name: USUAL[name] for name in USUAL if name in fields} | RECORDS.get(operation.path[1:].format(**names), {})
    for name, field in fields.items():
        for value in field.get("enum") or EXTREMES.get(field["x-conclave-type"], []):
            send(operation.Case(body=usual | {name: value}, media_type="application/json"), has_own_names=False)
    # Where all is text or bytes, no request is invalid.
    has_types = any(body.definition["schema"].get("format") != "binary" for body in operation.body)
    has_types |= any(one.definition["schema"]["type"] != "string" for one in operation.query)
    for mode in GenerationMode if has_types else [GenerationMode.POSITIVE]:
        test = hypothesis.given(operation.as_strategy(generation_mode=mode), strategies.sampled_from([False, False, True]))(send)
        checks, phases = list(hypothesis.HealthCheck), [hypothesis.Phase.generate]
        hypothesis.settings(max_examples=examples, derandomize=True, deadline=None, phases=phases, suppress_health_check=checks)(test)()
    return faults


def posted_fields(document: dict[str, Any], label: str) -> dict[str, Any]:
    method, path = label.split()
    body = document["paths"][path][method.lower()].get("requestBody", {}).get("content", {}).get("application/json")
    return document["components"]["schemas"][body["schema"]["$ref"].rpartition("/")[2]].get("properties", {}) if body else {}


def main() -> None:
    isolate()
    examples, pattern = int((sys.argv[1:] or [5])[0]), "".join(sys.argv[2:])
    schemathesis.openapi.format("go-duration", strategies.sampled_from(["0", "1s", "1h30m", *EXTREMES["duration"]]))
    schemathesis.serializer.alias(["application/ocsp-request", "application/jose+json"], "application/octet-stream")
    faults, statuses = [], Counter[int]()
    with running() as node:
        # Hypothesis keeps files in the working directory.
        os.chdir(node.folder)
        document = node.description(by_type=True)
        prepare(node, document)
        replies = Replies(document)
        schema = schemathesis.openapi.from_dict(document)
        schema.config.generation.update(with_security_parameters=False)
        operations = {found.ok().label: found.ok() for found in schema.get_all_operations()}
        assert LEFT_OUT | FIXED.keys() <= operations.keys(), "an operation that needs care has another path now"
        chosen = [label for label in operations if label not in LEFT_OUT and re.search(pattern, label)]
        # What takes records away, or changes the rules for others, comes late.
        late = ["^DELETE", " /sys/", "/revoke$", "config", r"(/roles?/\{\w+|_ref)\}$"]
        for label in sorted(chosen, key=lambda label: ([bool(re.search(sign, label)) for sign in late], label)):
            faults += fuzz(node, replies, operations[label], posted_fields(document, label), examples, statuses)[:3]
            # Else all further requests would pass by being refused.
            node.ask("auth/token/lookup-self")
    print(f"{len(chosen)} operations, {statuses.total()} requests, by status: {sorted(statuses.items())}")
    assert not faults, "\n".join(faults)
    assert statuses[200] + statuses[204] > statuses.total() / 10, "too few requests have reached a handler"


if __name__ == "__main__":
    main()
