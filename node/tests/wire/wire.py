"""Shared by the scripts in this folder: the cluster under test, `bao` against one of its nodes, plain requests.

They act as an invited administrator, unless they are given another token (`administrator.py`).
A failed check ends the script with an error message and exit code 1.
"""

import atexit
import functools
import http.client
import json
import os
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

import administrator
from basics import TIMEOUT_S, check, equal, eventually, free_port

with open(os.environ["CLUSTER_JSON"], encoding="utf-8") as _file:
    CLUSTER = json.load(_file)
BAO = os.environ["BAO"]
NODES = CLUSTER["nodes"]
ROOT_TOKEN = CLUSTER["root_token"]
TOKEN = ROOT_TOKEN if administrator.script_needs_root() else administrator.token_for(CLUSTER, Path(os.environ["CLUSTER_JSON"]).parent)
CA_CERT = CLUSTER["ca_cert"]
_HOME = tempfile.mkdtemp(prefix="conclave-wire-")
atexit.register(shutil.rmtree, _HOME, ignore_errors=True)
_KEPT = None


def environment(node, token=TOKEN):
    values = {"BAO_ADDR": node["api_addr"], "BAO_TOKEN": token, "HOME": _HOME}
    if CA_CERT:
        values["BAO_CACERT"] = CA_CERT
    return {**os.environ, **values}


def run_bao(node, *arguments, form="table", token=TOKEN):
    return subprocess.run([BAO, *arguments], env={**environment(node, token), "BAO_FORMAT": form}, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


def bao(node, *arguments, code=0, form="table", token=TOKEN):
    """Runs `bao` against one node and returns its output; the exit code must be as expected."""
    done = run_bao(node, *arguments, form=form, token=token)
    line = "bao " + " ".join(arguments)
    check(done.returncode == code, f"{line} at {node['id']}: exit code {done.returncode}, expected {code}\n"
                                   f"{done.stdout}{done.stderr}")
    return done.stdout if code == 0 else done.stderr


def bao_json(node, *arguments, token=TOKEN):
    return json.loads(bao(node, *arguments, form="json", token=token))


def conclave(*arguments, node=0, code=0, stdin=None, **variables):
    """Runs the project's own command against one node and returns its output; the exit code must be as expected."""
    done = subprocess.run([os.environ["CONCLAVE"], *arguments], env={**environment(NODES[node]), **variables}, input=stdin,
                          capture_output=True, text=True, timeout=60, check=False)
    equal(done.returncode, code, f"conclave {' '.join(arguments)}: {done.stdout}{done.stderr}")
    return done.stdout if code == 0 else done.stdout + done.stderr


def bao_write(node, path, fields, code=0):
    """`bao write` with these fields, of which some are JSON."""
    return bao(node, "write", path, *(f"{name}={value if isinstance(value, str | int) else json.dumps(value)}" for name, value in fields.items()), code=code)


class Answer:
    def __init__(self, status, headers, body):
        self.status = status
        self.headers = headers
        self.body = body

    @property
    def json(self):
        return json.loads(self.body) if self.body else None


class _KeptConnections(urllib.request.HTTPSHandler):
    """Gives each thread one connection to each node."""

    by_host = threading.local()

    def https_open(self, call):
        connections = vars(self.by_host)
        if call.host not in connections:
            connections[call.host] = http.client.HTTPSConnection(call.host, timeout=TIMEOUT_S, context=ssl.create_default_context(cafile=CA_CERT))
        connection = connections[call.host]
        while True:
            is_new = connection.sock is None
            try:
                connection.request(call.get_method(), call.selector, call.data, dict(call.header_items()))
                return connection.getresponse()
            except OSError as error:
                connection.close()
                # The node may have closed the connection since its last answer.
                if is_new or isinstance(error, TimeoutError):
                    raise


def keep_connections():
    """Makes `request` reuse its TLS connections. A handshake takes ten times the processor time of a request."""
    global _KEPT
    _KEPT = urllib.request.build_opener(_KeptConnections)


def request(address, method, path, body=None, token=TOKEN, headers=None):
    """Sends one plain request. A `body` of text or bytes is sent as it is, any other as JSON."""
    data = body if body is None or isinstance(body, (str, bytes)) else json.dumps(body)
    call = urllib.request.Request(f"{address}{path}", data.encode() if isinstance(data, str) else data, method=method)
    call.add_header("X-Vault-Request", "true")
    if token:
        call.add_header("X-Vault-Token", token)
    for name, value in (headers or {}).items():
        call.add_header(name, value)
    tls = ssl.create_default_context(cafile=CA_CERT) if CA_CERT and address.startswith("https") and not _KEPT else None
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        answer = _send(call, tls)
        # OpenBao and Vault prepare a new KV v2 mount in the background, and refuse its requests until then. Conclave never says this.
        if answer.status != 400 or b"from non-versioned to versioned data" not in answer.body or time.monotonic() > deadline:
            return answer
        time.sleep(0.05)


@functools.cache
def access_key():
    """Returns the ID and the secret of a key for AWS's API that acts as `TOKEN` does."""
    if TOKEN == ROOT_TOKEN:
        return CLUSTER["aws_access_key_id"], CLUSTER["aws_secret_access_key"]
    answer = request(NODES[0]["api_addr"], "POST", "/v1/sys/access-keys", {"entity": administrator.NAME})
    equal(answer.status, 200, f"an access key for the administrator: {answer.body!r}")
    return answer.json["data"]["access_key_id"], answer.json["data"]["secret_access_key"]


def _send(call, tls):
    try:
        with _KEPT.open(call, timeout=TIMEOUT_S) if _KEPT else urllib.request.urlopen(call, timeout=TIMEOUT_S, context=tls) as answer:
            return Answer(answer.status, answer.headers, answer.read())
    except urllib.error.HTTPError as error:
        return Answer(error.code, error.headers, error.read())
