"""The other systems of the two tables. Valkey is real. RabbitMQ, Kubernetes, IAM, STS and the signers of logins are one stand-in, since
the real ones take longer to start than the tables to run. It checks the cluster's password, and keeps the users that it is told to make.
"""

import base64
import datetime
import http.server
import json
import threading
import uuid
from typing import Any
from urllib.parse import parse_qsl

import redis
from basics import eventually
from databases import ROOT, Redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from signer import Signer
from tables import PATIENCE_S, Refused

PASSWORD = "only-the-cluster-knows"
KEY_ID = "AKIACLUSTER"
ACCOUNT = "arn:aws:iam::123456789012"
VALKEY = Redis()
# The secrets that work, by the user or object that they end with.
SECRETS: dict[str, str] = {}
# What engines have sent, and what rotators have: paths with their bodies.
REQUESTS: list[str] = []
HOOKS: list[tuple[str, str]] = []


def called_at(secret: str) -> str:
    """The path of the webhook that is called for a secret."""
    eventually(lambda: any(secret in body for _, body in HOOKS), f"no webhook is called for {secret}", PATIENCE_S)
    return next(path for path, body in HOOKS if secret in body)


def accepts(secret: str) -> bool:
    return secret in SECRETS.copy().values()


def valkey_login(user: Any) -> bool:
    try:
        with redis.Redis("127.0.0.1", VALKEY.port, username=user["username"], password=user["password"], retry=Retry(NoBackoff(), 0),
                         socket_timeout=60, socket_connect_timeout=60) as client:
            return client.get("a") is None
    except redis.AuthenticationError as error:
        raise Refused(f"Valkey: {error}") from error


def valkey_user(name: str) -> None:
    VALKEY.client(*ROOT).execute_command("ACL", "SETUSER", name, "reset", "on", f">{PASSWORD}", "~*", "&*", "+@all")


def in_an_hour() -> str:
    return f"{datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1):%Y-%m-%dT%H:%M:%SZ}"


def new_secret(owner: str) -> str:
    SECRETS[owner] = uuid.uuid4().hex
    return SECRETS[owner]


def rabbitmq(method: str, path: str, body: Any) -> tuple[int, Any]:
    if method != "GET":
        SECRETS[path] = body.get("password", "")
    return 200, {"tags": ["administrator"]}


def kubernetes(method: str, path: str) -> tuple[int, Any]:
    if method == "DELETE":
        return (200, {}) if SECRETS.pop(path, None) else (404, {"reason": "NotFound", "details": {"name": path}})
    if path.endswith("/token"):
        return 201, {"status": {"token": new_secret(path.removesuffix("/token")), "expirationTimestamp": in_an_hour()}}
    return 201, {}


def aws(form: dict[str, str]) -> tuple[int, str]:
    action, user, fields = form["Action"], form.get("UserName", uuid.uuid4().hex), {}
    if action == "CreateUser":
        SECRETS[user] = ""
    elif "UserName" in form and user not in SECRETS:
        return 404, "<ErrorResponse><Error><Code>NoSuchEntity</Code></Error></ErrorResponse>"
    elif action == "DeleteUser":
        del SECRETS[user]
    elif action in ("CreateAccessKey", "AssumeRole"):
        fields = {"AccessKeyId": f"AKIA{uuid.uuid4().hex[:16].upper()}", "SecretAccessKey": new_secret(user)}
        fields |= {"SessionToken": "session", "Expiration": in_an_hour()} if action == "AssumeRole" else {}
    elif action == "GetCallerIdentity":
        fields = {"Arn": f"{ACCOUNT}:user/app", "UserId": "AIDAAPP", "Account": "123456789012"}
    result = "".join(f"<{name}>{value}</{name}>" for name, value in fields.items())
    return 200, f'<{action}Response xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><{action}Result>{result}</{action}Result></{action}Response>'


class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, body: str) -> tuple[int, Any]:
        caller = self.headers.get("Authorization", "")
        if self.path.startswith("/hook/"):
            HOOKS.append((self.path, body))
            return 200, {"data": {"key": "rotated"}}
        REQUESTS.append(f"{self.path} {body}")
        if self.path.endswith("/tokenreviews"):
            return tuple(Signer().review(json.loads(body), self.headers))
        if self.path.endswith("/openid-configuration"):
            return 200, {"issuer": OUTSIDE, "jwks_uri": f"{OUTSIDE}/jwk/"}
        if "/jwk/" in self.path:
            return tuple(Signer().tell("/keys", None, self.headers))
        if caller == f"Bearer {PASSWORD}":
            return kubernetes(self.command, self.path)
        if caller == "Basic " + base64.b64encode(f"conclave:{PASSWORD}".encode()).decode():
            return rabbitmq(self.command, self.path, json.loads(body or "{}"))
        return aws(dict(parse_qsl(body))) if f"Credential={KEY_ID}/" in caller else (401, "")

    def answer(self) -> None:
        status, reply = self.reply(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode())
        text = reply if isinstance(reply, str) else json.dumps(reply)
        self.send_response(status)
        self.send_header("Content-Type", "text/xml" if isinstance(reply, str) else "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = answer

    def log_message(self, *_: object) -> None:
        pass


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128


_server = Server(("127.0.0.1", 0), Handler)
threading.Thread(target=_server.serve_forever, daemon=True).start()
OUTSIDE = f"http://127.0.0.1:{_server.server_port}"

# For each engine, the path and the fields of its connection, and the fields of a role.
ENGINES: dict[str, tuple[str, dict[str, Any], dict[str, Any]]] = {
    "database": ("config/main", VALKEY.settings(), {"db_name": "main", "creation_statements": Redis.create}),
    "rabbitmq": ("config/connection", {"connection_uri": OUTSIDE, "username": "conclave", "password": PASSWORD}, {"tags": "monitoring"}),
    "aws": ("config/root", {"access_key": KEY_ID, "secret_key": PASSWORD, "region": "us-east-1", "iam_endpoint": OUTSIDE, "sts_endpoint": OUTSIDE},
            {"credential_type": "iam_user", "policy_arns": [f"{ACCOUNT}:policy/read"]}),
    "kubernetes": ("config", {"kubernetes_host": OUTSIDE, "service_account_jwt": PASSWORD, "disable_local_ca_jwt": True},
                   {"allowed_kubernetes_namespaces": ["shop"], "kubernetes_role_name": "reader"}),
}
