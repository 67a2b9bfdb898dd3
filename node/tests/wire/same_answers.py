"""Sends the same requests to OpenBao and to Conclave: status and body must be the same, except for the listed differences.

OpenBao runs here as one real node with integrated storage. Values that differ from run to run are compared by kind;
an intended difference is listed in DIFFERENT with its reason, and the script fails once it no longer differs.
"""

import json
import os
import subprocess
import tempfile
import time

from login_requests import LOGIN_DIFFERENT, LOGIN_OWN_WORDS, LOGINS
from wire import BAO, NODES, TOKEN, check, free_port, keep_connections, request

WRAP = {"X-Vault-Wrap-TTL": "60"}
MERGE = {"Content-Type": "application/merge-patch+json"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
KV2 = {"type": "kv", "options": {"version": "2"}}

# Method, path, body, headers. They run in order against both, so that each starts from the same state.
REQUESTS = [
    ("GET", "/v1/sys/init"), ("DELETE", "/v1/sys/init"), ("PUT", "/v1/sys/init", {"secret_shares": 1, "secret_threshold": 1}),
    ("GET", "/v1/sys/health"), ("HEAD", "/v1/sys/health"), ("POST", "/v1/sys/health"), ("GET", "/v1/sys/health?activecode=299"),
    ("GET", "/v1/sys/health?activecode=abc"), ("POST", "/v1/sys/seal-status"), ("PUT", "/v1/sys/unseal", {}),
    ("PUT", "/v1/sys/unseal", {"key": "zz!!"}), ("GET", "/v1/sys/unseal"), ("PUT", "/v1/sys/unseal", "{bad"),
    ("POST", "/v1/sys/leader"),
    ("POST", "/v1/sys/mounts/same", KV2), ("POST", "/v1/sys/mounts/same", KV2), ("POST", "/v1/sys/mounts/same/below", KV2),
    ("POST", "/v1/sys/mounts/deep/er/kv", {"type": "kv"}), ("POST", "/v1/sys/mounts/deep", {"type": "kv"}),
    ("POST", "/v1/sys/mounts/same/", KV2), ("POST", "/v1/sys/mounts/x1", {"type": "nope"}), ("POST", "/v1/sys/mounts/x2", {}),
    ("POST", "/v1/sys/mounts/sys", KV2), ("POST", "/v1/sys/mounts/auth/x", KV2), ("POST", "/v1/sys/mounts/cubbyhole", KV2),
    ("GET", "/v1/sys/mounts/nomount"), ("GET", "/v1/sys/mounts/nomount/tune"), ("DELETE", "/v1/sys/mounts/nomount"),
    ("GET", "/v1/sys/mounts/same/tune"), ("POST", "/v1/sys/mounts/same/tune", {"description": "d", "default_lease_ttl": "30m"}),
    ("GET", "/v1/sys/mounts/same/tune"), ("GET", "/v1/sys/mounts/sys"), ("GET", "/v1/sys/mounts/sys/tune"), ("GET", "/v1/sys/internal/ui/mounts/sys/health"),
    ("POST", "/v1/sys/mounts/sys/tune", {"description": "x"}), ("POST", "/v1/sys/mounts/sys/tune", {"default_lease_ttl": "1h"}), ("DELETE", "/v1/sys/mounts/sys"),
    ("POST", "/v1/sys/remount", {"from": "sys", "to": "x"}),
    ("POST", "/v1/sys/remount", {}), ("POST", "/v1/sys/remount", {"from": "nomount", "to": "x"}),
    ("POST", "/v1/sys/remount", {"from": "same", "to": "sys"}), ("GET", "/v1/sys/remount/status/nope"),
    ("GET", "/v1/sys/internal/ui/mounts/same/a/b"), ("GET", "/v1/sys/internal/ui/mounts/nomount/x"),
    ("GET", "/v1/sys/rotate"), ("DELETE", "/v1/sys/key-status"), ("POST", "/v1/sys/rotate/config", {"interval": "5s"}),
    ("POST", "/v1/sys/rotate/config", {"max_operations": 1}), ("GET", "/v1/sys/rotate/config"),
    ("POST", "/v1/sys/storage/raft/remove-peer", {}), ("GET", "/v1/sys/metrics?format=bogus"), ("POST", "/v1/sys/host-info"),
    ("GET", "/v1/auth/token/lookup-self"), ("POST", "/v1/auth/token/lookup-self", {}),
    ("GET", "/v1/sys/audit"), ("GET", "/v1/sys/audit/x"), ("PUT", "/v1/sys/audit/x", {"type": "file", "options": {"file_path": "/tmp/x.log"}}),
    ("PUT", "/v1/sys/audit/x", {"type": "nope"}), ("DELETE", "/v1/sys/audit/x"), ("GET", "/v1/sys/audit-hash/x"),
    ("POST", "/v1/sys/audit-hash/x", {"input": "a"}), ("POST", "/v1/sys/audit-hash/x", {}), ("POST", "/v1/sys/audit-hash/x", {"input": ""}),
    ("GET", "/v1/sys/nothing"), ("GET", "/v1/nomount/x"), ("GET", "/v1/same/nothing"), ("GET", "/v1/same"), ("GET", "/v1/same/data"),
    ("GET", "/v1/same/data/missing"), ("LIST", "/v1/same/metadata/"), ("LIST", "/v1/same/data/"), ("POST", "/v1/same/data/t/", {"data": {}}),
    ("POST", "/v1/same/data/t", "{bad"), ("POST", "/v1/same/data/t", "[]"), ("POST", "/v1/same/data/t", '"x"'), ("POST", "/v1/same/data/t", "null"),
    ("POST", "/v1/same/data/t", ""), ("POST", "/v1/same/data/t", {}), ("POST", "/v1/same/data/t", {"data": "s"}), ("POST", "/v1/same/data/t", {"data": 1}),
    ("POST", "/v1/same/data/t", {"data": {"a": 1}, "options": {"cas": "x"}}), ("POST", "/v1/same/data/t", {"data": {"a": 1}, "options": {"cas": 5}}),
    ("POST", "/v1/same/data/t", {"data": {"a": 1}, "options": {"cas": 0}}), ("PUT", "/v1/same/data/t", {"data": {"a": 1, "b": {"c": [1, 2]}}, "bogus": 1}),
    ("GET", "/v1/same/data/t"), ("GET", "/v1/same/data/t?version=1"), ("GET", "/v1/same/data/t?version=9"), ("GET", "/v1/same/data/t?version=x"),
    ("PATCH", "/v1/same/data/t", {"data": {"z": 1}}), ("PATCH", "/v1/same/data/t", {"data": {"z": 1, "a": None}}, MERGE), ("GET", "/v1/same/data/t"),
    ("GET", "/v1/same%2Fdata%2Ft"), ("GET", "/v1/sys/mounts/auth%2ftoken/tune"), ("GET", "/v1/same/metadata/t"), ("GET", "/v1/same/subkeys/t"), ("GET", "/v1/same/config"), ("POST", "/v1/same/config", {"max_versions": 5}), ("GET", "/v1/same/config"),
    ("LIST", "/v1/same/metadata/"), ("GET", "/v1/same/metadata/?list=true"), ("GET", "/v1/same/metadata?list=True"), ("LIST", "/v1/same/metadata/nope"),
    ("DELETE", "/v1/same/data/t"), ("GET", "/v1/same/data/t"), ("PUT", "/v1/same/undelete/t", {"versions": ["3"]}), ("PUT", "/v1/same/destroy/t", {"versions": [1]}),
    ("GET", "/v1/same/data/t?version=1"), ("DELETE", "/v1/same/metadata/t"), ("GET", "/v1/same/data/t"),
    ("HEAD", "/v1/same/data/t"), ("BREW", "/v1/same/data/t"), ("GET", "/v2/x"),
    ("POST", "/v1/deep/er/kv/form", "a=b+c", FORM), ("POST", "/v1/deep/er/kv/form", '{"d": 1}', FORM), ("POST", "/v1/deep/er/kv/form", " [1,2]", FORM), ("GET", "/v1/deep/er/kv/form"),
    ("POST", "/v1/deep/er/kv/1%20/2", {"x": "1"}), ("LIST", "/v1/deep/er/kv"), ("GET", "/v1/deep/er/kv/1%20/2"), ("DELETE", "/v1/deep/er/kv/1%20/2"),
    ("POST", "/v1/deep/er/kv/a/b", {"x": "1"}), ("GET", "/v1/deep/er/kv/a/b"), ("LIST", "/v1/deep/er/kv/a"), ("DELETE", "/v1/deep/er/kv/a/b"), ("GET", "/v1/deep/er/kv/a/b"),
    ("DELETE", "/v1/sys/mounts/deep/er/kv"), ("DELETE", "/v1/sys/mounts/same"), ("GET", "/v1/same/data/t"),
]

_GENERATE, _GENERATE_TOKEN, _REKEY, _ROTATE = ("/v1/sys/generate-root", "/v1/sys/generate-root-token", "/v1/sys/rekey", "/v1/sys/rotate/root")
_TWO, _THREE = {"secret_shares": 2, "secret_threshold": 2}, {"secret_shares": 3, "secret_threshold": 2}

# Ceremonies of key shares, as far as they go without a share: the two servers have different ones.
REQUESTS += [
    (method, base + path, *body)
    for base in (_GENERATE, _GENERATE_TOKEN)
    for method, path, *body in [
        ("GET", "/attempt"), ("PUT", "/attempt", {"otp": "short"}), ("PUT", "/attempt", {}), ("GET", "/attempt"), ("PUT", "/attempt", {"otp": ""}),
        ("PUT", "/update", {}), ("PUT", "/update", {"nonce": "x"}), ("DELETE", "/attempt"), ("DELETE", "/attempt"), ("GET", "/attempt"),
    ]
] + [
    (method, base + path, *body)
    for base in (_REKEY, _ROTATE)
    for method, path, *body in [
        ("GET", "/init"), ("GET", "/verify"), ("DELETE", "/verify"), ("PUT", "/update", {}), ("PUT", "/verify", {}), ("PUT", "/init", _TWO), ("GET", "/init"),
        ("GET", "/verify"), ("PUT", "/init", _THREE), ("DELETE", "/init"), ("DELETE", "/init"), ("GET", "/init"), ("GET", "/backup"),
    ]
] + [
    ("PUT", f"{_ROTATE}/init", {**_TWO, "bogus": 1}), ("PUT", f"{_ROTATE}/update", {"key": "AAAA"}), ("DELETE", f"{_ROTATE}/init"),
    ("PUT", f"{_REKEY}/init", {"secret_shares": 2, "secret_threshold": 2, "pgp_keys": ["a"]}), ("GET", "/v1/sys/rekey-recovery-key/init"),
]

# Request headers in audit records.
_HEADERS = "/v1/sys/config/auditing/request-headers"
REQUESTS += [
    ("GET", _HEADERS), ("GET", f"{_HEADERS}/x-a"), ("PUT", f"{_HEADERS}/X-A", {"hmac": True}), ("POST", f"{_HEADERS}/x-b", {}), ("PUT", f"{_HEADERS}/x-c"),
    ("PUT", f"{_HEADERS}/x-d", {"hmac": "zz"}), ("PUT", f"{_HEADERS}/x-d", {"hmac": "true", "bogus": 1}), ("PUT", f"{_HEADERS}/", {}), ("PUT", _HEADERS, {}),
    ("PUT", f"{_HEADERS}/Authorization", {"hmac": True}), ("PUT", f"{_HEADERS}/x-vault-token", {}), ("PUT", f"{_HEADERS}/x%20e", {}),
    *(("DELETE", f"{_HEADERS}/{name}") for name in ("x-vault-token", "x%20e")), ("GET", _HEADERS),
    ("GET", f"{_HEADERS}/x-a"), ("GET", f"{_HEADERS}/X-A"), ("LIST", _HEADERS), ("DELETE", f"{_HEADERS}/x-none"), ("DELETE", _HEADERS),
    *(("DELETE", f"{_HEADERS}/{name}") for name in ("X-A", "x-b", "x-c", "x-d", "authorization")), ("GET", _HEADERS),
]

# Cubbyholes and response wrapping.
REQUESTS += [
    ("GET", "/v1/cubbyhole/x"), ("LIST", "/v1/cubbyhole/"), ("POST", "/v1/cubbyhole/x", {"a": 1, "ttl": "1h"}), ("GET", "/v1/cubbyhole/x"),
    ("POST", "/v1/cubbyhole/y/z", {"b": "2"}), ("LIST", "/v1/cubbyhole"), ("GET", "/v1/cubbyhole/?list=true"), ("LIST", "/v1/cubbyhole/y/"),
    ("GET", "/v1/cubbyhole/?scan=true"), ("POST", "/v1/cubbyhole/", {"a": 1}), ("POST", "/v1/cubbyhole/x/", {"a": 1}), ("GET", "/v1/cubbyhole/x/"),
    ("PATCH", "/v1/cubbyhole/x", {"a": 2}, MERGE), ("GET", "/v1/cubbyhole/x?bogus=1"), ("GET", "/v1/cubbyhole/?list=true&after=x&limit=1"),
    ("POST", "/v1/cubbyhole", {"a": 1}), ("POST", "/v1/cubbyhole/q", {}), ("GET", "/v1/cubbyhole"), ("DELETE", "/v1/cubbyhole/none"),
    ("DELETE", "/v1/cubbyhole/"), ("DELETE", "/v1/cubbyhole/x"), ("GET", "/v1/cubbyhole/x"), ("DELETE", "/v1/cubbyhole/y/z"),
    ("GET", "/v1/sys/mounts/cubbyhole"), ("GET", "/v1/sys/mounts/cubbyhole/tune"), ("DELETE", "/v1/sys/mounts/cubbyhole"),
    ("POST", "/v1/sys/remount", {"from": "cubbyhole", "to": "x"}), ("POST", "/v1/sys/mounts/cubbyhole/tune", {"description": "x"}),
    ("POST", "/v1/sys/mounts/cubbyhole/tune", {}), ("POST", "/v1/sys/mounts/sys/tune", {}), ("GET", "/v1/sys/internal/ui/mounts/cubbyhole/x"),
    ("POST", "/v1/sys/mounts/wrapped", {"type": "kv"}), ("POST", "/v1/wrapped/x", {"a": "b"}),
    ("GET", "/v1/wrapped/x", None, WRAP), ("GET", "/v1/wrapped/none", None, WRAP), ("POST", "/v1/wrapped/y", {"a": 1}, WRAP), ("LIST", "/v1/wrapped", None, WRAP),
    ("GET", "/v1/wrapped/x", None, {"X-Vault-Wrap-TTL": "0"}), ("GET", "/v1/wrapped/x?a", None, {"X-Vault-Wrap-TTL": "abc"}), ("GET", "/v1/wrapped/x?b", None, {"X-Vault-Wrap-TTL": "-5"}),
    ("POST", "/v1/sys/wrapping/wrap", {"a": "b"}), ("POST", "/v1/sys/wrapping/wrap", {"a": "b", "c": {}}, WRAP),
    ("GET", "/v1/sys/wrapping/wrap"),
    *((method, f"/v1/sys/wrapping/{what}", {"token": token}) for method, what in (("POST", "unwrap"), ("POST", "rewrap"), ("POST", "lookup")) for token in ("", "s.nonesuch")),
]

# Tools, and the legacy type name of KV version 1.
_HELLO = {"input": "aGVsbG8="}
REQUESTS += [
    ("POST", "/v1/sys/mounts/generic", {"type": "generic"}), ("GET", "/v1/sys/mounts/generic"), ("POST", "/v1/generic/x", {"a": 1}), ("GET", "/v1/generic/x"),
    ("GET", "/v1/sys/internal/ui/mounts/generic"), ("DELETE", "/v1/sys/mounts/generic"),
    *(("POST", f"/v1/sys/tools/random{rest}", {}) for rest in ("", "/16", "/seal/5", "/0", "/200000", "/abc", "/zzz/5")), ("GET", "/v1/sys/tools/random"),
    ("POST", "/v1/sys/tools/random", {"bytes": 10, "format": "hex"}), ("POST", "/v1/sys/tools/random", {"bytes": -1}), ("POST", "/v1/sys/tools/random", {"format": "x"}),
    *(("POST", f"/v1/sys/tools/hash{rest}", _HELLO) for rest in ("", "/sha2-224", "/sha2-256", "/sha2-384", "/sha2-512", "/sha3-224", "/sha3-256", "/sha3-384", "/sha3-512", "/md5")),
    ("POST", "/v1/sys/tools/hash", {**_HELLO, "algorithm": "sha2-512", "format": "base64"}), ("POST", "/v1/sys/tools/hash/sha2-256", {**_HELLO, "algorithm": "sha2-512"}),
    ("POST", "/v1/sys/tools/hash", {}), ("POST", "/v1/sys/tools/hash", {"input": "%%"}), ("POST", "/v1/sys/tools/hash", {**_HELLO, "format": "x"}),
]

# Wrapped at both servers, then looked up, rewrapped, and unwrapped twice.
WRAPPED = [
    ("GET", "/v1/wrapped/x"), ("LIST", "/v1/wrapped/"), ("GET", "/v1/sys/mounts/wrapped"), ("POST", "/v1/sys/wrapping/wrap", {"a": {"b": [1, None]}}),
    ("POST", "/v1/auth/token/create", {"ttl": "1h", "policies": ["default"]}), ("GET", "/v1/wrapped/x?bogus=1"),
]

# Requests without a token, or with one that does not exist.
STRANGERS = [("GET", "/v1/sys/mounts"), ("GET", "/v1/same/data/t"), ("GET", "/v1/nomount/x"), ("GET", "/v1/sys/nothing"),
             ("GET", "/v1/sys/audit"), ("PUT", "/v1/sys/audit/x", {"type": "file"}), ("POST", "/v1/sys/audit-hash/x", {"input": "a"}),
             ("GET", "/v1/auth/token/lookup-self"), ("PUT", "/v1/sys/seal"), ("GET", "/v1/sys/metrics"), ("GET", "/v1/sys/storage/raft/configuration")]

# Refusals with the same status and an error message of Conclave's own: OpenBao's has no message, or names Go's types.
OWN_WORDS = {
    "DELETE /v1/sys/init", "POST /v1/sys/health", "GET /v1/sys/health?activecode=abc", "POST /v1/sys/seal-status",
    "GET /v1/sys/unseal", "POST /v1/sys/leader", "GET /v1/sys/rotate", "DELETE /v1/sys/key-status", "POST /v1/sys/host-info",
    "GET /v1/sys/metrics?format=bogus", "GET /v1/sys/nothing", "LIST /v1/same/data/", "GET /v1/same/data/t?version=x",
    "BREW /v1/same/data/t", "GET /v2/x", 'PUT /v1/sys/unseal "{bad"', 'POST /v1/sys/mounts/x1 {"type": "nope"}',
    'POST /v1/same/data/t "{bad"', 'POST /v1/same/data/t "[]"', 'POST /v1/deep/er/kv/form " [1,2]"',
    'POST /v1/same/data/t {"data": "s"}', 'POST /v1/same/data/t {"data": 1}', 'PATCH /v1/same/data/t {"data": {"z": 1}}',
    'POST /v1/sys/rotate/config {"max_operations": 1}',
    'PUT /v1/sys/generate-root/attempt {"otp": ""}', 'PUT /v1/sys/generate-root-token/attempt {"otp": ""}',
    'PUT /v1/sys/rekey/init {"secret_shares": 2, "secret_threshold": 2, "pgp_keys": ["a"]}',
    "GET /v1/cubbyhole/?scan=true", 'PATCH /v1/cubbyhole/x {"a": 2}', "GET /v1/sys/wrapping/wrap",
    "GET /v1/wrapped/x?a null", 'POST /v1/sys/wrapping/unwrap {"token": ""}', 'POST /v1/sys/wrapping/rewrap {"token": ""}',
    'POST /v1/sys/wrapping/lookup {"token": ""}',
    "GET /v1/sys/audit/x", "GET /v1/sys/audit-hash/x", 'PUT /v1/sys/audit/x {"type": "nope"}',
    'PUT /v1/sys/audit/x {"type": "file", "options": {"file_path": "/tmp/x.log"}}',
    "POST /v1/sys/tools/random/abc {}", "POST /v1/sys/tools/random/zzz/5 {}", "GET /v1/sys/tools/random", 'POST /v1/sys/tools/random {"format": "x"}',
    f"POST /v1/sys/tools/hash/md5 {json.dumps(_HELLO)}", f"POST /v1/sys/tools/hash {json.dumps({**_HELLO, 'format': 'x'})}",
    f'PUT {_HEADERS}/x-d {{"hmac": "zz"}}', f"PUT {_HEADERS} {{}}", f"DELETE {_HEADERS}",
}

# Intended differences, with their reasons.
_HEALTH = "performance_standby is there as in Vault; there is no performance replication to be primary of"
_HINT = "the hint names our own command"
_BLAME = "a bad request gets 400"
DIFFERENT = {
    "GET /v1/sys/health": _HEALTH,
    "GET /v1/sys/health?activecode=299": _HEALTH,
    'PUT /v1/sys/unseal {"key": "zz!!"}': "a node that is unsealed does not look at keys",
    "GET /v1/sys/rotate/config": "key terms rotate earlier: 2^31 instead of 0.9 * 2^32 seals",
    "GET /v1/same/nothing": _HINT,
    "GET /v1/same": _HINT,
    'POST /v1/cubbyhole {"a": 1}': _BLAME,
    "POST /v1/cubbyhole/q {}": _BLAME,
    "GET /v1/cubbyhole": _BLAME,
    "DELETE /v1/cubbyhole/": "only a list's path ends in a slash",
    "GET /v1/cubbyhole/?list=true&after=x&limit=1": "all lists support pages",
    f"PUT {_HEADERS}/x-vault-token {{}}": "no audit log contains a secret in clear",
    f"PUT {_HEADERS}/x%20e {{}}": "no request can have such a header",
    f"LIST {_HEADERS}": "the path exists, and does not support the operation",
    "HEAD /v1/same/data/t": "HEAD answers as GET would, without the body",
}

OWN_WORDS |= LOGIN_OWN_WORDS
DIFFERENT |= LOGIN_DIFFERENT

# Members whose values belong to one server or one moment.
VOLATILE = {"request_id", "uuid", "accessor", "created_time", "updated_time", "deletion_time", "server_time_utc", "version",
            "cluster_name", "cluster_id", "running_plugin_version", "id", "creation_time", "commit_date", "nonce", "otp", "token",
            "wrapped_accessor", "client_token", "secret_id", "secret_id_accessor", "mount_accessor", "expiration_time",
            "last_updated_time", "random_bytes"}
# Numbers of the same sort: how many shares a server was made with, and how long its tokens are.
NUMBERS_OF_ONE_SERVER = {"server_time_utc", "creation_time", "required", "otp_length"}

# The listed names that were met.
COMPARED = set()


def kind(value):
    return f"<{type(value).__name__}>" if value not in ("", None) else value


def plain(value, key=None):
    """Returns the value with each part that may differ replaced by its type. Versions of secrets are compared as they are."""
    if isinstance(value, dict):
        is_version = "destroyed" in value  # only Conclave knows its author
        return {name: plain(member, name) for name, member in sorted(value.items()) if not (is_version and name == "created_by")}
    if isinstance(value, list):
        # Conclave adds the remedy to OpenBao's message.
        return value[:1] if key == "errors" and value[:1] == ["permission denied"] else [plain(member) for member in value]
    if key == "entity_id":
        return None  # identities are not there yet
    if key in VOLATILE and not isinstance(value, int):
        return kind(value)
    if key in NUMBERS_OF_ONE_SERVER:
        return kind(value)
    return value


def seen(answer):
    kind_of_body = answer.headers.get("Content-Type", "").split(";")[0]
    try:
        body = plain(answer.json)
    except json.JSONDecodeError:
        body = answer.body.decode(errors="replace")
    return answer.status, kind_of_body, body


class OpenBao:
    def __init__(self, audited=False):
        self.audited = audited

    def __enter__(self):
        self.folder = tempfile.TemporaryDirectory(prefix="conclave-wire-")
        port = free_port()
        self.address = f"http://127.0.0.1:{port}"
        data = os.path.join(self.folder.name, "data")
        os.mkdir(data)
        config = os.path.join(self.folder.name, "bao.hcl")
        with open(config, "w", encoding="utf-8") as file:
            # With the default multiplier, a lone node waits five to ten seconds before it elects itself.
            file.write(f'storage "raft" {{\n path = "{data}"\n node_id = "n1"\n performance_multiplier = 1\n}}\n'
                       f'listener "tcp" {{\n address = "127.0.0.1:{port}"\n cluster_address = "127.0.0.1:{free_port()}"\n tls_disable = true\n'
                       # These need no token in OpenBao and one in Conclave; the answers are the same.
                       ' disable_unauthed_rekey_endpoints = false\n disable_unauthed_generate_root_endpoints = false\n}\n'
                       f'api_addr = "{self.address}"\ncluster_addr = "https://127.0.0.1:{free_port()}"\n')
            self.audit_log = os.path.join(self.folder.name, "audit.log")
            if self.audited:
                file.write(f'audit "file" "same" {{\n options {{\n  file_path = "{self.audit_log}"\n }}\n}}\n')
        self.process = subprocess.Popen([BAO, "server", f"-config={config}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.wait(lambda: request(self.address, "GET", "/v1/sys/init", token=None).status == 200)
        made = request(self.address, "PUT", "/v1/sys/init", {"secret_shares": 1, "secret_threshold": 1}, token=None).json
        self.token = made["root_token"]
        request(self.address, "PUT", "/v1/sys/unseal", {"key": made["keys_base64"][0]}, token=None)
        self.wait(lambda: request(self.address, "GET", "/v1/sys/health", token=None).status == 200)
        return self

    def wait(self, holds):
        deadline = time.monotonic() + 60
        while True:
            try:
                if holds():
                    return
            except OSError:
                pass
            check(time.monotonic() < deadline, "OpenBao does not start")
            time.sleep(0.1)

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(30)
        self.folder.cleanup()


def leader():
    for node in NODES:
        if request(node["api_addr"], "GET", "/v1/sys/health", token=None).status == 200:
            return node["api_addr"]
    check(False, "no Conclave node reports that it is the leader")
    return None


def send(address, token, step):
    method, path, *rest = step
    return request(address, method, path, rest[0] if rest else None, token, rest[1] if len(rest) > 1 else None)


def compare(who, step, theirs, ours):
    method, path, *rest = step
    name = f"{who}{method} {path}" + (f" {json.dumps(rest[0])}" if rest else "")
    same = seen(theirs) == seen(ours)
    if name in DIFFERENT or name in OWN_WORDS:
        COMPARED.add(name)
        if same:
            return [f"{name} is no longer different: take it off the list"]
        if name in DIFFERENT or refuses_alike(theirs, ours):
            return []
    if same:
        return []
    return [f"{name}\n    OpenBao  {describe(theirs)}\n    Conclave {describe(ours)}"]


def unwrapped_alike(step, servers):
    """Compares a wrapped answer, its lookup, its rewrapping and its unwrapping, by the caller's token and by the wrapping token."""
    method, path, *rest = step
    findings = []

    def both(name, ask):
        theirs, ours = (ask(number, address, token) for number, (address, token) in enumerate(servers))
        same = seen(theirs) == seen(ours)
        findings.extend([] if same else [f"{name} of {method} {path}\n    OpenBao  {describe(theirs)}\n    Conclave {describe(ours)}"])
        return [answer.json for answer in (theirs, ours)]

    def wrapped():
        infos = both("wrapped", lambda _, address, token: request(address, method, path, rest[0] if rest else None, token, WRAP))
        return [info["wrap_info"]["token"] for info in infos]

    def named(what, tokens):
        return both(what, lambda number, address, token: request(address, "POST", f"/v1/sys/wrapping/{what}", {"token": tokens[number]}, token))

    tokens = wrapped()
    named("lookup", tokens)
    both("lookup without a token", lambda number, address, _: request(address, "POST", "/v1/sys/wrapping/lookup", {"token": tokens[number]}, None))
    again = [told["wrap_info"]["token"] for told in named("rewrap", tokens)]
    named("unwrap", tokens)
    named("unwrap", again)
    named("unwrap", again)
    own = wrapped()
    for _ in range(2):
        both("unwrap by itself", lambda number, address, _: request(address, "POST", "/v1/sys/wrapping/unwrap", None, own[number]))
    other = wrapped()
    refused = [request(address, "POST", "/v1/cubbyhole/other", {"a": 1}, other[number]) for number, (address, _) in enumerate(servers)]
    check(refuses_alike(*refused), f"a wrapping token may do nothing else: {describe(refused[1])}")
    return findings


def refuses_alike(theirs, ours):
    """Whether both refuse with the same status, and Conclave gives an error message."""
    messages = (ours.json or {}).get("errors") or []
    return theirs.status == ours.status >= 400 and len(messages) in (1, 2) and len(messages[0]) > 10


def describe(answer):
    status, kind_of_body, body = seen(answer)
    return f"{status} {kind_of_body or ''} {json.dumps(body, sort_keys=True)}"


def main():
    keep_connections()
    findings = []
    conclave = leader()
    with OpenBao() as openbao:
        for step in REQUESTS + LOGINS:
            findings += compare("", step, send(openbao.address, openbao.token, step), send(conclave, TOKEN, step))
        servers = ((openbao.address, openbao.token), (conclave, TOKEN))
        for step in WRAPPED:
            findings += unwrapped_alike(step, servers)
        for token in (None, "s.thistokendoesnotexist0000"):
            for step in STRANGERS:
                findings += compare("stranger ", step, send(openbao.address, token, step), send(conclave, token, step))
    unused = (OWN_WORDS | set(DIFFERENT)) - COMPARED
    check(not unused, f"listed but never asked: {sorted(unused)}")
    check(not findings, f"{len(findings)} answers differ:\n  " + "\n  ".join(findings))


if __name__ == "__main__":
    main()
