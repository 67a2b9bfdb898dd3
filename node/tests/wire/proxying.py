"""`conclave agent` as a proxy: any client of Vault uses it unchanged, and reads on while no node responds.

In the end it kills all nodes, so it needs a cluster of its own.
"""

import glob
import os
import signal
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

import hvac

from wire import BAO, CA_CERT, NODES, TOKEN, bao, check, equal, eventually, free_port, request

FOLDER = tempfile.mkdtemp(prefix="conclave-proxy-")
PORT, AWS_PORT = free_port(), free_port()
PROXY = f"http://127.0.0.1:{PORT}"
CONFIG = f"""
vault {{ address = "{','.join(node['api_addr'] for node in NODES)}" }}
auto_auth {{
  method "approle" {{
    config = {{
      role_id_file_path = "{FOLDER}/role-id"
      secret_id_file_path = "{FOLDER}/secret-id"
    }}
  }}
}}
api_proxy {{ use_auto_auth_token = true }}
cache {{
  persist "file" {{ path = "{FOLDER}/cache" }}
  path "secret/data/fresh" {{ offline_max = 0 }}
}}
listener "tcp" {{
  address = "127.0.0.1:{PORT}"
  tls_disable = true
}}
listener "unix" {{
  address = "{FOLDER}/agent.sock"
  tls_disable = true
  require_request_header = true
}}
aws_secretsmanager {{
  address = "127.0.0.1:{AWS_PORT}"
  token_file = "{FOLDER}/aws-token"
}}
"""


def write(name, **fields):
    equal(request(NODES[0]["api_addr"], "POST", f"/v1/secret/data/{name}", {"data": fields}).status, 200, f"write {name}")


def prepare():
    for name in ("shop", "fresh", "deleted", "changed"):
        write(name, password="first")
    rules = 'path "secret/*" { capabilities = ["create", "read", "update", "list"] }\npath "sys/events/subscribe/*" { capabilities = ["read"] }'
    bao(NODES[0], "write", "sys/policies/acl/agent", f"policy={rules}")
    bao(NODES[0], "write", "sys/policies/acl/narrow", 'policy=path "secret/data/shop" { capabilities = ["read"] }')
    bao(NODES[0], "auth", "enable", "approle")
    bao(NODES[0], "write", "auth/approle/role/agent", "token_policies=agent", "token_ttl=1h")
    for name, content in (("role-id", bao(NODES[0], "read", "-field=role_id", "auth/approle/role/agent/role-id")),
                          ("secret-id", bao(NODES[0], "write", "-f", "-field=secret_id", "auth/approle/role/agent/secret-id")),
                          ("aws-token", "a-word\n"), ("agent.hcl", CONFIG)):
        with open(f"{FOLDER}/{name}", "w", encoding="utf-8") as file:
            file.write(content)


def start():
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("BAO_", "VAULT_", "CONCLAVE_"))}
    with open(f"{FOLDER}/log", "ab") as log:
        agent = subprocess.Popen([os.environ["CONCLAVE"], "agent", f"-config={FOLDER}/agent.hcl"], stdout=log, stderr=log,
                                 env={**variables, "HOME": FOLDER, "BAO_CACERT": CA_CERT or ""})
    eventually(lambda: is_up() or agent.poll() is not None, "the agent listens")
    return agent


def is_up():
    try:
        return request(PROXY, "GET", "/agent/v1/metrics", token=None).status == 200
    except OSError:
        return False


def log():
    with open(f"{FOLDER}/log", encoding="utf-8") as file:
        return file.read()


def token_for(policy):
    return request(NODES[0]["api_addr"], "POST", "/v1/auth/token/create", {"policies": [policy]}).json["auth"]["client_token"]


def read(name, token=None):
    return request(PROXY, "GET", f"/v1/secret/data/{name}", token=token)


def password(answer):
    equal(answer.status, 200, f"a read: {answer.body}")
    return answer.json["data"]["data"]["password"]


def aws(target, word="a-word", **headers):
    headers = {"X-Aws-Parameters-Secrets-Token": word, **headers}
    return request(f"http://127.0.0.1:{AWS_PORT}", "GET", target, token=None, headers=headers)


def as_any_client(client):
    kv = client.secrets.kv.v2
    kv.create_or_update_secret("made", secret={"a": "b"})
    equal(kv.read_secret("made", raise_on_deleted_version=True)["data"]["data"], {"a": "b"}, "hvac reads what it wrote")
    check("made" in kv.list_secrets("")["data"]["keys"], "hvac lists")
    environment = {**os.environ, "BAO_ADDR": PROXY, "BAO_TOKEN": "", "HOME": FOLDER}
    shown = subprocess.run([BAO, "kv", "get", "-field=password", "secret/shop"], env=environment, capture_output=True, text=True, check=False)
    equal(shown.stdout, "first", f"bao reads: {shown.stderr}")
    by_socket = ["curl", "-sS", "--unix-socket", f"{FOLDER}/agent.sock", "http://agent/v1/secret/data/shop"]
    check("X-Vault-Request" in subprocess.run(by_socket, capture_output=True, text=True, check=True).stdout, "the header is asked for")
    shown = subprocess.run([*by_socket, "-H", "X-Vault-Request: true"], capture_output=True, text=True, check=True).stdout
    check("first" in shown, f"a read by the socket: {shown}")


def as_agent_of_aws():
    found = aws("/secretsmanager/get?secretId=shop").json
    equal((found["Name"], found["SecretString"], found["VersionStages"]), ("shop", '{"password":"first"}', ["AWSCURRENT"]), "as AWS's agent")
    equal(aws(f"/secretsmanager/get?secretId=shop&versionId={found['VersionId']}").json, found, "a version")
    equal(aws(f"/secretsmanager/get?secretId={found['ARN']}&refreshNow=true").json, found, "by its ARN")
    check(abs(float(found["CreatedDate"]) - time.time()) < 3600, f"a time in Unix seconds: {found['CreatedDate']}")
    equal(aws("/secretsmanager/get?secretId=shop", word="other").status, 403, "another word")
    equal(aws("/secretsmanager/get?secretId=shop", **{"X-Forwarded-For": "1.2.3.4"}).status, 400, "a forwarded request")
    equal(aws("/secretsmanager/get?secretId=none").json["__type"], "ResourceNotFoundException", "no such secret")


def answers_that_end(narrow, revoked):
    """What is changed, deleted or refused while nodes respond is not served as it was, once they do not."""
    for name in ("shop", "fresh", "deleted", "changed"):
        equal(password(read(name)), "first", f"read {name}")
        equal(aws(f"/v1/{name}").status, 200, f"read {name} as from AWS's agent")
    for token in (narrow, revoked):
        equal(password(read("shop", token)), "first", "another token")
    equal(read("changed", narrow).status, 403, "the cluster decides")
    write("changed", password="second")
    equal(request(NODES[0]["api_addr"], "DELETE", "/v1/secret/data/deleted").status, 204, "delete")
    equal(request(NODES[0]["api_addr"], "POST", "/v1/auth/token/revoke", {"token": revoked}).status, 204, "revoke")
    equal(read("shop", revoked).status, 403, "a revoked token")
    # By its watch, the agent hears of them within a second.
    time.sleep(1.5)


def has_stopped(pid):
    """A signal stops the threads one by one, and the last ones may still answer."""
    def state(path):
        try:
            with open(path, encoding="utf-8") as file:
                return file.read().rpartition(") ")[2][0]
        except OSError:
            return "T"

    return all(state(path) == "T" for path in glob.glob(f"/proc/{pid}/task/*/stat"))


def without_the_cluster(client, narrow, revoked):
    started = time.monotonic()
    answer = read("shop")
    check(time.monotonic() - started < 5, "it waits for long")
    equal(password(answer), "first", "the last answer")
    equal((answer.headers["X-Conclave-Stale"], answer.headers["Warning"][:3]), ("true", "110"), "it is marked")
    check(int(answer.headers["Age"]) < 120 and "does not respond" in answer.json["warnings"][0], "it tells its age")
    took = []
    for _ in range(52):
        started = time.monotonic()
        equal(client.secrets.kv.v2.read_secret("shop", raise_on_deleted_version=True)["data"]["data"]["password"], "first", "hvac reads on")
        took.append(time.monotonic() - started)
    # A busy machine may hold up a read or two. Waiting for the cluster would cost each of them a second.
    check(sum(sorted(took)[:50]) < 2, f"a known outage makes reads slow: {took}")
    equal(password(read("changed")), "second", "the newest version")
    equal(password(read("shop", narrow)), "first", "another token reads what it may")
    refused = (("deleted", None), ("fresh", None), ("never-read", None), ("changed", narrow), ("shop", revoked), ("shop", "s.unknown"))
    # Each of these waits two seconds for the cluster.
    with ThreadPoolExecutor(len(refused)) as pool:
        for (name, _), answer in zip(refused, pool.map(lambda case: read(*case), refused)):
            check(answer.status >= 400, f"{name} is served in an outage")
    equal(aws("/secretsmanager/get?secretId=shop").json["SecretString"], '{"password":"first"}', "programs of AWS read on")
    equal(aws("/v1/changed").json["SecretString"], '{"password":"second"}', "they get the newest version")
    equal(aws("/v1/deleted").json["__type"], "ServiceUnavailable", "and none that is deleted")
    equal(request(PROXY, "GET", "/agent/v1/health", token=None).status, 503, "the agent's health")


def main():
    prepare()
    agent = start()
    narrow, revoked = token_for("narrow"), token_for("narrow")
    client = hvac.Client(url=PROXY)
    try:
        eventually(lambda: request(PROXY, "GET", "/agent/v1/health", token=None).status == 200, "the agent logs in")
        as_any_client(client)
        as_agent_of_aws()
        answers_that_end(narrow, revoked)
        check('{answer="stale"} 0\n' in request(PROXY, "GET", "/agent/v1/metrics", token=None).body.decode(), "nothing was stale yet")
        for node in NODES:
            os.kill(node["pid"], signal.SIGSTOP)
        eventually(lambda: all(has_stopped(node["pid"]) for node in NODES), "all nodes stop")
        without_the_cluster(client, narrow, revoked)
        for node in NODES:
            os.kill(node["pid"], signal.SIGCONT)
        eventually(lambda: read("shop").headers["X-Conclave-Stale"] is None, "the cluster answers again")
        equal((log().count("does not respond"), log().count("responds again")), (1, 1), f"an outage is told once: {log()}")
        answers_that_end_again = password(read("shop", narrow))
        equal(answers_that_end_again, "first", "after the outage")

        for node in NODES:
            os.kill(node["pid"], signal.SIGKILL)
        agent.send_signal(signal.SIGKILL)
        agent.wait(30)
        agent = start()
        eventually(lambda: read("shop").status == 200, "a new agent has the answers of the last one")
        without_the_cluster(client, narrow, revoked)
        for folder, _, names in os.walk(f"{FOLDER}/cache"):
            for name in names:
                with open(os.path.join(folder, name), "rb") as file:
                    content = file.read()
                check(b"first" not in content and TOKEN.encode() not in content, f"{name} is in clear")
                equal(os.stat(os.path.join(folder, name)).st_mode & 0o077, 0, f"who may read {name}")
    finally:
        agent.terminate()
        equal(agent.wait(30), 0, f"the agent's exit code: {log()}")


main()
