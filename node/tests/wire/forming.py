"""Nodes with one configuration found a cluster, admit each other and heal; and they wait where that could make a second one.

Arguments: the names of the parts to run.
"""

import http.server
import json
import re
import ssl
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import certificates
from hosts import CONCLAVE, Host, listed, new_folder, static_seal
from wire import BAO, CLUSTER, NODES, check, equal

PASSWORD = "a password from a file"


def initialize(password_file: Path) -> str:
    return f"""
initialize "audit" {{
  request "enable" {{
    operation = "update"
    path = "sys/audit/first"
    data = {{ type = "file", options = {{ file_path = "first.log" }} }}
  }}
}}
initialize "access" {{
  request "policy" {{
    operation = "create"
    path = "/sys/policies/acl/admin"
    data = {{ policy = "path \\"*\\" {{ capabilities = [\\"create\\", \\"read\\", \\"update\\", \\"delete\\", \\"list\\", \\"sudo\\"] }}" }}
  }}
  request "userpass" {{
    operation = "update"
    path = "sys/auth/userpass"
    data = {{ type = "userpass" }}
  }}
  request "optional" {{
    operation = "update"
    path = "sys/mounts/none"
    data = {{ type = "no-such-engine" }}
    allow_failure = true
  }}
  request "mount" {{
    operation = "update"
    path = "sys/mounts/kv"
    data = {{ type = "kv", options = {{ version = "2" }} }}
  }}
  request "method" {{
    operation = "read"
    path = "sys/auth/userpass"
  }}
  request "admin" {{
    operation = "update"
    path = "auth/userpass/users/admin"
    data = {{
      password = {{ eval_source = "file", eval_type = "string", path = "{password_file}" }}
      token_policies = ["admin"]
    }}
  }}
  request "secret" {{
    operation = "update"
    path = "kv/data/first"
    data = {{ data = {{
      path = {{ eval_source = "env", eval_type = "string", env_var = "PATH", require_present = true }}
      type = {{ eval_source = "response", eval_type = "string", initialize_name = "access", response_name = "method",
               field_selector = ["data", "type"] }}
      password = {{ eval_source = "request", eval_type = "string", initialize_name = "access", request_name = "admin",
                   field_selector = ["data", "password"] }}
    }} }}
  }}
}}
"""


def group(count: int, scheme: str, more: str = "") -> list[Host]:
    """Hosts of which the first three are listed. None is started."""
    folder = new_folder()
    hosts = [Host(folder, f"n{number}", scheme) for number in range(1, count + 1)]
    (folder / "password").write_text(PASSWORD)
    hosts[0].config.write_text(listed(*(host.url for host in hosts[:3])) + static_seal(1) + initialize(folder / "password") + more)
    return hosts


def is_set_up(hosts: list[Host]) -> str:
    """Each request took effect once, and the root token is gone. Returns a token."""
    hosts[0].serves()
    login = hosts[0].insist("POST", "auth/userpass/login/admin", {"password": PASSWORD})
    token: str = login["auth"]["client_token"]
    hosts[0].has_voters(len(hosts), token)
    for host in hosts:
        host.serves()
    secret = hosts[-1].insist("GET", "kv/data/first", token=token)["data"]
    equal((secret["metadata"]["version"], secret["data"]["type"], secret["data"]["password"]), (1, "userpass", PASSWORD), "the secret")
    accessors = hosts[0].insist("LIST", "auth/token/accessors", token=token)["data"]["keys"]
    equal(accessors, [login["auth"]["accessor"]], "the tokens that exist")
    for host in hosts:
        found = re.search(rf"{PASSWORD}|{re.escape(token[: token.index('.') + 1])}[\w-]{{20}}", host.log.read_text())
        check(not found, f"the log of {host.name} has a password or a token")
    return token


def grows_and_heals() -> None:
    hosts = n1, n2, n3, n4, n5 = group(5, "https", 'founding { admit_api_addrs = ["https://127.0.0.1:*"] }')
    n1.start()
    n2.start()
    n1.says("prove that they are empty", n3.url)
    n2.says("the first listed node")
    check(n3.url in n1.run(CONCLAVE, "status", code=2), "the status names the missing node")
    n1.until(lambda: n3.url in n1.log.read_text(), "the log does not name the missing node")
    n3.start()
    token = is_set_up(hosts[:3])

    n1.empty()
    n1.start()
    n1.serves()
    n4.start()
    n5.start()
    n1.has_voters(5, token)
    audited = "".join(path.read_text() for host in hosts for path in host.data.rglob("first.log"))
    check(all(f'"sys/cluster/admit/{name}"' in audited for name in ("n1", "n4", "n5")), "admissions are audited")

    for host in (n5, n4):
        host.serves()
        n1.run(BAO, "operator", "raft", "remove-peer", host.name, token=token)
        host.says("removed while it ran")
    check("join token" in n4.run(CONCLAVE, "operator", "raft", "join", n1.url, code=2), "a stranger brings a removed node back")
    n1.has_voters(3, token)
    n1.run(CONCLAVE, "operator", "raft", "bar", "n5", token=token)
    check("n5" in n2.run(CONCLAVE, "operator", "raft", "list-barred", token=token), "the barred name is listed")
    n4.stop()
    n5.empty()
    n4.start()
    n5.start()
    n4.serves()
    check("has set its data aside" in n4.log.read_text(), "the old data is set aside")
    n5.says("has barred the name n5")
    n1.run(CONCLAVE, "operator", "raft", "unbar", "n5", token=token)
    n1.has_voters(5, token)

    # Removed while it is stopped, it has to find that out.
    n5.stop()
    n1.run(CONCLAVE, "operator", "raft", "remove-peer", "n5", token=token)
    n5.start()
    n1.has_voters(5, token)
    n5.serves()
    n5.insist("GET", "kv/data/first", token=token)


def refuses_and_waits() -> None:
    hosts = n1, n2, n3, unlisted = group(4, "http")
    for host in hosts[:3]:
        host.start()
    token = is_set_up(hosts[:3])
    check("kv/data/first" in "".join(path.read_text() for host in hosts[:3] for path in host.data.rglob("first.log")), "the requests are audited")
    check(all("an alert was raised" not in host.log.read_text() for host in hosts[:3]), "an alert about the root token")
    unlisted.start()
    unlisted.says("does not answer at any address in this member's retry_join")
    unlisted.stop()
    for path in ("sys/cluster/handshake", "sys/cluster/admit/n9"):
        challenge = n1.ask("GET", "sys/cluster/handshake")[1]
        guess = {"nonce": challenge["nonce"], "own_nonce": "", "message": "{}", "mac": "00"}
        for basis in ({"seal": challenge["offers"][0]}, {"shares": []}):
            equal(n1.ask("POST", path, {**guess, "basis": basis})[0], 403, f"{path} without the seal")
        equal(n1.ask("POST", path, {"nonce": 1})[0], 400, f"{path} with nonsense")

    # At a listed address: a node with another key, which then becomes a cluster of its own.
    n3.empty()
    shared, n3.config = n3.config, n3.config.with_name("other.hcl")
    n3.config.write_text(listed(n1.url, n2.url, n3.url) + static_seal(2))
    n3.start()
    n3.says(n1.url, "says that it belongs to cluster", "static key is wrong")
    n3.run(CONCLAVE, "operator", "init")
    n1.until(lambda: "conclave_foreign_peers 1" in n1.ask("GET", "sys/metrics?format=prometheus", token=token)[1], "no foreign peer")
    check(re.search(rf"another cluster.*{n3.url}", n1.log.read_text()), "the foreign peer is named")

    n3.config = shared
    for host in (n2, n3):
        host.empty()
    for host in (n2, n3):
        host.start()
    n2.says("no majority", "conclave operator recover")
    check("already initialized" in n2.run(CONCLAVE, "operator", "init", code=2), "init beside a cluster")
    check("joins by its seal" in n2.run(CONCLAVE, "operator", "unseal", "0" * 64, code=2), "a key at a node that waits")
    n1.stop()
    n1.run(CONCLAVE, "operator", "recover", "--data-dir", str(n1.data), "--apply")
    n1.start()
    n1.has_voters(3, token)


def with_non_voters() -> None:
    """Listed nodes that are not to vote take part in the founding, and keep their kind over the loss of their disks."""
    hosts = n1, n2, n3 = group(3, "http")
    n1.start("-non-voter")
    n2.start(VAULT_RAFT_RETRY_JOIN_AS_NON_VOTER="true")
    n3.start("-spare")
    n1.says("a cluster begins with a voter")
    n1.stop()
    n1.start()
    for host in hosts:
        host.serves()
    token = n2.insist("POST", "auth/userpass/login/admin", {"password": PASSWORD})["auth"]["client_token"]
    n2.empty()
    n2.start()
    n2.serves()
    kinds = {one["id"]: (one["suffrage"], one["role"]) for one in n1.insist("GET", "sys/cluster/members", token=token)["data"]["members"]}
    equal(kinds, {"n1": ("voter", "leader"), "n2": ("non-voter", "learner"), "n3": ("spare", "learner")}, "the members")


def names_mistakes() -> None:
    n1, n2 = group(2, "http")
    token = 'initialize "a" { request "b" { operation = "update" path = "auth/token/create" } }'
    n1.config.write_text(listed(n2.url) + static_seal(1) + token)
    n1.start()
    n1.says("This node answers at no listed address")
    n2.start()
    n2.says("the request a.b cannot be made")
    n2.until(lambda: "create-orphan" in n1.log.read_text() + n2.log.read_text(), "the log does not say why")


def resumes() -> None:
    if "fail-points" not in subprocess.run([CONCLAVE, "--version"], capture_output=True, text=True, check=True).stdout:
        print("SKIPPED: this build has no fail points")
        return
    hosts = n1, n2, n3 = group(3, "http")
    password = n1.config.with_name("password")
    password.unlink()
    n2.start()
    n3.start()
    # The audit device, which has no idempotency key, and then the login method, are applied and not recorded.
    for point in ("founding-voted=", "founding-agreed=", "init-identity=", "init-records=", "init-committed=", "initialize-answered="):
        n1.start(FAILPOINTS=f"{point}return(abort)")
        n1.until(lambda: n1.process and n1.process.poll() is not None, f"it does not reach {point}")
    n1.start(FAILPOINTS="initialize-answered=2*off->1*return(abort)")
    n1.until(lambda: n1.process and n1.process.poll() is not None, "it does not reach the third request")
    n1.start()
    for host in hosts:
        host.says("the request access.admin cannot be made")
        equal(host.health(), 474, "the health of a cluster that is not set up")
    equal(len(set(re.findall(r"cluster_id=(\w+)", "".join(host.log.read_text() for host in hosts)))), 1, "the ids that were voted for")
    n1.until(lambda: any(str(password) in host.log.read_text() for host in hosts), "no log names the missing file")
    n1.until(lambda: n1.ask("GET", "sys/leader")[1].get("is_self") is not None, "it has no leader")
    n1.stop()
    password.write_text(PASSWORD)
    n1.start(FAILPOINTS="initialize-finish=return(abort)")
    n1.until(lambda: n1.health() == 200 or (n1.process and n1.process.poll() is not None), "it does not finish")
    n1.stop()
    n1.start()
    is_set_up(hosts)


class ConfigMaps(http.server.BaseHTTPRequestHandler):
    """Stands in for Kubernetes, with room for one ConfigMap."""

    stored: Any = None

    def answer(self, status: int) -> None:
        body = json.dumps(ConfigMaps.stored or {}).encode()
        self.send_response(status if self.path.startswith("/api/v1/namespaces/ours/configmaps") else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def sent(self) -> Any:
        return json.loads(self.rfile.read(int(self.headers["Content-Length"])))

    def do_GET(self) -> None:
        self.answer(200 if ConfigMaps.stored else 404)

    def do_POST(self) -> None:
        existed, ConfigMaps.stored = ConfigMaps.stored, ConfigMaps.stored or self.sent()
        self.answer(409 if existed else 201)

    def do_PATCH(self) -> None:
        ConfigMaps.stored["data"].update(self.sent()["data"])
        self.answer(200)

    def log_message(self, *_: Any) -> None:
        pass


def is_marked() -> None:
    (host,) = group(1, "https", 'founding { kubernetes_config_map = "mark" }')
    account = new_folder()
    Path(certificates.authority(str(account))).rename(account / "ca.crt")
    (account / "ca.pem").symlink_to("ca.crt")
    (account / "namespace").write_text("ours")
    (account / "token").write_text("a-token")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificates.issued(str(account), "/CN=kubernetes", "subjectAltName=IP:127.0.0.1"))
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), ConfigMaps)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    pod = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(server.server_port)}
    host.start("--service-account-dir", str(account), **pod)
    host.serves()
    host.until(lambda: ConfigMaps.stored["data"].get("ca.crt") == (host.data / "tls/ca.pem").read_text(), "the CA is not published")
    first = ConfigMaps.stored["data"]["cluster_id"]
    equal(first, host.status()["cluster_id"].replace("-", ""), "the mark")
    host.empty()
    host.start("--service-account-dir", str(account), **pod)
    host.says(f"cluster {first} was founded here", "snapshot")
    ConfigMaps.stored = None
    host.serves()

    # Listed beside it: a server that is no node, and a node of a cluster with key shares.
    stranger = f"https://127.0.0.1:{server.server_port}"
    host.empty()
    host.config.write_text(listed(host.url, stranger, NODES[0]["api_addr"]) + static_seal(1) + "founding {}")
    host.start()
    host.says(f"{stranger}: it answers with status 403, and not as a Conclave node", f"{NODES[0]['api_addr']}: it says that it belongs to cluster")


def joins_by_shares(scheme: str) -> None:
    folder = new_folder()
    n1, n2, n3, n4 = hosts = [Host(folder, f"n{number}", scheme) for number in range(1, 5)]
    n1.config.write_text("")
    n4.config = folder / "listing.hcl"
    n4.config.write_text(listed(n1.url))
    for host in hosts:
        host.start()
    for host in hosts:
        host.until(host.status, "it does not start")
    check("not initialized" in n2.run(BAO, "operator", "raft", "join", n1.url, code=2), "joining an empty node")
    check("false" in n3.run(CONCLAVE, "operator", "raft", "join", "-retry", n1.url), "a join that is retried")
    made = n1.ask("PUT", "sys/init", {"secret_shares": 3, "secret_threshold": 2, "peer_unseal": False})[1]
    shares, token = made["keys_base64"], made["root_token"]
    for share in shares[:2]:
        n1.run(BAO, "operator", "unseal", share)
    trust = []
    if scheme == "https":
        wrong = n2.run(BAO, "operator", "raft", "join", f"-leader-ca-cert=@{n2.data}/tls/ca.pem", n1.url, code=2)
        check("certificate" in wrong, f"a member of another authority: {wrong}")
        trust = [f"-leader-ca-cert=@{n1.data}/tls/ca.pem"]
    check(re.search(r"Joined +true", n2.run(BAO, "operator", "raft", "join", "-non-voter", *trust, n1.url)), "bao joins")
    # A refused request must not change what the waiting one has asked for.
    n2.run(BAO, "operator", "raft", "join", n3.url, code=2)
    n4.says("run 'operator unseal' at this node")
    for host, program in ((n2, BAO), (n3, CONCLAVE), (n4, BAO)):
        host.until(lambda: host.status()["initialized"], "it does not wait for shares")  # noqa: B023
        check("not of the cluster" in host.run(program, "operator", "unseal", CLUSTER["unseal_keys"][0], code=2), "a share of another cluster")
        check(re.search(r"Progress +1/2", host.run(program, "operator", "unseal", shares[2])), "the first share")
        equal(host.health(), 503, "the health of a node that waits for shares")
        check(re.search(r"Sealed +false", host.run(program, "operator", "unseal", shares[0])), "the last share")
    members = n1.ask("GET", "sys/cluster/members", token=token)[1]["data"]["members"]
    non_voters = [member for member in members if member["suffrage"] == "non-voter"]
    equal([member["role"] for member in non_voters], ["learner"], "the node that joined with -non-voter")
    n1.run(BAO, "operator", "raft", "promote", non_voters[0]["id"], token=token)
    n1.has_voters(4, token)


def joins_by_seal() -> None:
    """After `operator init`: a seal block admits any node that has the seal, and a key file alone does not."""
    for is_key_file in (False, True):
        folder = new_folder()
        n1, n2 = (Host(folder, name, "https") for name in ("n1", "n2"))
        (folder / "key").write_text("01" * 32)
        n1.config.write_text("" if is_key_file else static_seal(1))
        for host in (n1, n2):
            host.start(*(["--seal-key-file", str(folder / "key")] if is_key_file else []))
        for host in (n1, n2):
            host.until(host.status, "it does not start")
        n1.run(BAO, "operator", "init")
        n1.serves()
        said = n2.run(BAO, "operator", "raft", "join", n1.url, code=2 if is_key_file else 0)
        if is_key_file:
            check("join-token" in said, said)
        else:
            n2.serves()


def joins() -> None:
    joins_by_shares("http")
    joins_by_shares("https")
    joins_by_seal()


for part in sys.argv[1:]:
    {function.__name__: function for function in (grows_and_heals, refuses_and_waits, with_non_voters, names_mistakes, resumes, is_marked, joins)}[part]()
