"""Stand-ins for the platforms that syncs serve, on loopback. Each enforces its platform's paging, limits and partial failures."""

import base64
import itertools
import json
import re
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from nacl.public import PrivateKey, SealedBox
from surroundings import Handler, Server

TOKEN = "token-of-a-platform"
KIB = 1024
NAME = re.compile(r"[A-Za-z_]\w*")

Response = tuple[int, Any]


class Refusal(Exception):
    def __init__(self, status: int, code: str | int, **headers: str) -> None:
        self.status, self.code, self.headers = status, code, headers


def require(condition: object, status: int, code: str | int) -> None:
    if not condition:
        raise Refusal(status, code)


def ignore(method: str, path: str) -> None:
    """Lets a call through."""


class Platform:
    """`before` and `after` are called with the method and the path of each call. They may raise a `Refusal`."""

    name: str
    target: str
    prefix: str

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        self.stamps: dict[str, int] = {}
        self.calls: list[tuple[str, str]] = []
        self.before: Callable[[str, str], None] = ignore
        self.after: Callable[[str, str], None] = ignore
        # Each deployment is its time, its state, and the values that it began with.
        self.deployments: list[tuple[int, str, dict[str, str]]] = []
        self.build_result = "live"
        self.clock = itertools.count(1_700_000_000)
        self.lock = threading.RLock()
        platform = self

        class Calls(Handler):
            def serve(self) -> None:
                body = self.body()
                status, content, headers = platform.answer(self.command, self.path, self.headers, json.loads(body) if body else None)
                headers = {name.replace("_", "-"): value for name, value in {"content_type": "application/json", **headers}.items()}
                self.answer(status, b"" if content is None else json.dumps(content).encode(), **headers)

            do_GET = do_PUT = do_POST = do_PATCH = do_DELETE = serve

        self.url = Server("127.0.0.1", Calls).url

    def flags(self) -> str:
        return f"-{self.name}={self.target} -api-url={self.url}"

    def answer(self, method: str, url: str, headers: Any, body: Any) -> tuple[int, Any, dict[str, str]]:
        parts = urlsplit(url)
        path = unquote(parts.path)
        with self.lock:
            self.calls.append((method, path))
            try:
                self.before(method, path)
                self.check_headers(path, headers)
                require(body is None or "json" in headers["Content-Type"], 415, "unsupported_media_type")
                require(path.startswith(self.prefix), 404, "not_found")
                status, content = self.handle(method, path.removeprefix(self.prefix), dict(parse_qsl(parts.query)), body)
                self.after(method, path)
            except Refusal as refusal:
                # Platforms repeat parts of a request in their messages.
                return refusal.status, self.error(refusal.code, f"refused: {body}"), refusal.headers
        return status, content, {}

    def check_headers(self, path: str, headers: Any) -> None:
        require(headers["Authorization"] == f"Bearer {TOKEN}", 401, "unauthorized")

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        raise NotImplementedError

    def error(self, code: str | int, message: str) -> Any:
        return {"id": code, "message": message}

    def put(self, name: str, value: str) -> None:
        """Writes a variable, as the API or a person at the platform does."""
        self.values[name] = value
        self.stamps[name] = next(self.clock)

    def drop(self, name: str) -> None:
        del self.values[name], self.stamps[name]

    def deploy(self) -> None:
        self.deployments.insert(0, (next(self.clock), self.build_result, dict(self.values)))

    def live_values(self) -> dict[str, str]:
        return next((values for _, state, values in self.deployments if state == "live"), {})

    def changes(self) -> list[tuple[str, str]]:
        return [call for call in self.calls if call[0] != "GET"]


def time_text(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class GitHub(Platform):
    name, target, prefix = "github", "acme/shop", "/repos/acme/shop/actions/secrets"

    def __init__(self, count_max: int = 100) -> None:
        super().__init__()
        self.key, self.count_max = PrivateKey.generate(), count_max

    def check_headers(self, path: str, headers: Any) -> None:
        require(headers["User-Agent"], 403, "no_user_agent")
        require(headers["Authorization"] in (f"Bearer {TOKEN}", f"token {TOKEN}"), 401, "unauthorized")

    def answer(self, method: str, url: str, headers: Any, body: Any) -> tuple[int, Any, dict[str, str]]:
        status, content, more = super().answer(method, url, headers, body)
        query = {"per_page": "30", "page": "1", **dict(parse_qsl(urlsplit(url).query))}
        if content and content.get("total_count", 0) > int(query["page"]) * int(query["per_page"]):
            more = {"Link": f'<{self.url}{self.prefix}?per_page={query["per_page"]}&page={int(query["page"]) + 1}>; rel="next"'}
        return status, content, more

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        if (method, path) == ("GET", ""):
            size = min(int(query.get("per_page", 30)), 100)
            names = sorted(self.values)[(int(query.get("page", 1)) - 1) * size:][:size]
            rows = [{"name": name, "created_at": time_text(0), "updated_at": time_text(self.stamps[name])} for name in names]
            return 200, {"total_count": len(self.values), "secrets": rows}
        if (method, path) == ("GET", "/public-key"):
            return 200, {"key_id": "568250167242549743", "key": base64.b64encode(bytes(self.key.public_key)).decode()}

        name = path[1:].upper()
        exists = name in self.values
        if method == "DELETE":
            require(exists, 404, "not_found")
            self.drop(name)
            return 204, None
        require(method == "PUT", 404, "not_found")
        require(NAME.fullmatch(name) and not name.startswith("GITHUB_") and body["key_id"] == "568250167242549743", 422, "invalid")
        value = SealedBox(self.key).decrypt(base64.b64decode(body["encrypted_value"]))
        require(len(value) <= 48 * KIB and (exists or len(self.values) < self.count_max), 400, "too_many")
        self.put(name, value.decode())
        return (204, None) if exists else (201, {})


class GitHubEnvironment(GitHub):
    target, prefix = "acme/shop/eu", "/repos/acme/shop/environments/eu/secrets"


class Vercel(Platform):
    """`values` are those of production. `elsewhere` has the records that do not serve it."""

    name, target, prefix = "vercel", "acme/shop/production", "/"
    PAGE = 100

    def __init__(self) -> None:
        super().__init__()
        self.extras: dict[str, dict[str, Any]] = {}
        self.elsewhere: list[dict[str, Any]] = []
        self.refused: set[str] = set()

    def flags(self) -> str:
        return f"{super().flags()} -deploy-hook={self.url}/hook/{TOKEN}"

    def check_headers(self, path: str, headers: Any) -> None:
        if path.startswith("/hook/"):
            require("Authorization" not in headers, 400, "the_hook_got_the_token")
        else:
            super().check_headers(path, headers)

    def error(self, code: str | int, message: str) -> Any:
        return {"error": {"code": code, "message": message}}

    def drop(self, name: str) -> None:
        super().drop(name)
        self.extras.pop(name, None)

    def record(self, name: str) -> dict[str, Any]:
        usual = {"id": f"id-{name}", "key": name, "value": "", "type": "encrypted", "target": ["production"], "securityIssues": []}
        return usual | {"updatedAt": self.stamps[name] * 1000} | self.extras.get(name, {})

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        if (method, path) == ("POST", f"hook/{TOKEN}"):
            self.deploy()
            return 201, {"job": {"state": "PENDING"}}
        require(query.get("slug") == "acme", 404, "not_found")

        if (method, path) == ("GET", "v10/projects/shop/env"):
            start = int(query.get("until", 0))
            records = [*map(self.record, self.values), *self.elsewhere]
            page = records[start:start + self.PAGE]
            following = start + self.PAGE if start + self.PAGE < len(records) else None
            return 200, {"envs": page, "pagination": {"count": len(page), "next": following, "prev": None}}
        if (method, path) == ("POST", "v10/projects/shop/env"):
            require(query.get("upsert") == "true", 400, "ENV_CONFLICT")
            failed = [{"error": {"code": code, "message": str(one), "envVarKey": one["key"]}} for one in body if (code := self.upsert(one))]
            return 201, {"created": [self.record(one["key"]) for one in body if one["key"] in self.values], "failed": failed}
        if (method, path) == ("DELETE", "v1/projects/shop/env"):
            for name in (one.removeprefix("id-") for one in body["ids"]):
                self.drop(name)
            return 200, {"deleted": len(body["ids"]), "ids": body["ids"]}
        if method == "PATCH" and (name := path.removeprefix("v9/projects/shop/env/id-")) in self.values:
            require(list(body) == ["target"] and "production" not in body["target"], 400, "bad_request")
            self.elsewhere.append(self.record(name) | {"id": f"other-{name}", "target": body["target"], "value": self.values[name]})
            self.drop(name)
            return 200, self.elsewhere[-1]

        require((method, path, query.get("projectId"), query.get("target")) == ("GET", "v7/deployments", "shop", "production"), 404, "not_found")
        states = {"live": "READY", "failed": "ERROR", "building": "BUILDING"}
        usual = {"name": "shop", "projectId": "prj_1", "url": "shop.example", "type": "LAMBDAS", "inspectorUrl": None, "creator": {"uid": "u"}}
        rows = [usual | {"uid": f"dpl_{at}", "created": at * 1000, "createdAt": at * 1000, "readyState": states[state]} for at, state, _ in self.deployments]
        return 200, {"deployments": rows[:int(query.get("limit", 20))], "pagination": {"count": len(rows), "next": None, "prev": None}}

    def upsert(self, wanted: dict[str, Any]) -> str | None:
        """Returns the code of the failure, if there is one."""
        name = wanted["key"]
        present = self.record(name) if name in self.values else wanted
        if name in self.refused or not NAME.fullmatch(name):
            return "invalid_key"
        if wanted["target"] != ["production"] or present["target"] != wanted["target"]:
            return "ENV_CONFLICT"
        if (present["type"] == "sensitive") != (wanted["type"] == "sensitive"):
            return "cannot_change_type"
        if sum(len(key + value) for key, value in (self.values | {name: wanted["value"]}).items()) > 64 * KIB:
            return "env_too_large"
        self.put(name, wanted["value"])
        self.extras[name] = {"type": wanted["type"]}
        return None


class Cloudflare(Platform):
    name, target, prefix = "cloudflare", "0a1b/api", "/client/v4/accounts/0a1b/workers/scripts/api/"

    def __init__(self) -> None:
        super().__init__()
        self.variables: dict[str, str] = {}
        self.has_undeployed_version = False

    def error(self, code: str | int, message: str) -> Any:
        return {"success": False, "result": None, "messages": [], "errors": [{"code": code, "message": message}]}

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        secrets = [{"name": name, "type": "secret_text"} for name in self.values]
        result: Any = secrets
        if (method, path) == ("GET", "settings"):
            result = {"bindings": secrets + [{"name": name, "type": "plain_text", "text": text} for name, text in self.variables.items()]}
        elif (method, path) == ("PATCH", "secrets-bulk"):
            result = self.patch(body["secrets"])
        else:
            require((method, path) == ("GET", "secrets"), 404, 7003)
        return 200, {"success": True, "errors": [], "messages": [], "result": result}

    def patch(self, secrets: dict[str, Any]) -> Any:
        written = {name: secret for name, secret in secrets.items() if secret}
        require(not self.has_undeployed_version, 400, 10215)
        require(not written.keys() & self.variables.keys(), 400, 10053)
        require(all((one["name"], one["type"]) == (name, "secret_text") and len(one["text"]) <= 5 * KIB for name, one in written.items()), 400, 10054)
        require(len(secrets) <= 100 and len(self.variables | self.values | written) <= 128, 400, 10055)
        for name, secret in secrets.items():
            if secret:
                self.put(name, secret["text"])
            elif name in self.values:
                self.drop(name)
        return {name: {"name": name, "type": "secret_text"} for name in written}


class Render(Platform):
    name, target, prefix = "render", "srv-1", "/v1/services/srv-1/"

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        limit = int(query.get("limit", 20))
        require(1 <= limit <= 100, 400, "invalid_limit")
        if (method, path) == ("GET", "env-vars"):
            names = [name for name in sorted(self.values) if f"c-{name}" > query.get("cursor", "")][:limit]
            return 200, [{"cursor": f"c-{name}", "envVar": {"key": name, "value": self.values[name]}} for name in names]
        if path == "deploys":
            if method == "POST":
                require(body["deployMode"] == "deploy_only", 400, "this_would_build_new_code")
                self.deploy()
            states = {"live": "live", "failed": "update_failed", "building": "update_in_progress"}
            rows = [{"id": f"dep-{at}", "createdAt": time_text(at), "status": states[state]} for at, state, _ in self.deployments]
            return (201, rows[0]) if method == "POST" else (200, [{"cursor": row["id"], "deploy": row} for row in rows[:limit]])

        require(path.startswith("env-vars/"), 405, "this_would_replace_all_variables")
        name = path.removeprefix("env-vars/")
        if method == "DELETE":
            require(name in self.values, 404, "not_found")
            self.drop(name)
            return 204, None
        require(method == "PUT" and body["value"], 400, "empty_value")
        self.put(name, body["value"])
        return 200, {"key": name, "value": body["value"]}


class Heroku(Platform):
    name, target, prefix = "heroku", "shop", "/apps/shop/"

    def check_headers(self, path: str, headers: Any) -> None:
        require(headers["Accept"] == "application/vnd.heroku+json; version=3", 406, "not_acceptable")
        require(not path.endswith("/releases") or headers["Range"] == "version ..; max=10, order=desc", 400, "this_would_list_the_oldest")
        require(headers["Authorization"] in (f"Bearer {TOKEN}", "Basic " + base64.b64encode(f":{TOKEN}".encode()).decode()), 401, "unauthorized")

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        if (method, path) == ("GET", "releases"):
            states = {"live": "succeeded", "failed": "failed", "building": "pending"}
            return 206, [{"version": at, "status": states[state]} for at, state, _ in self.deployments[:10]]
        require(path == "config-vars" and method in ("GET", "PATCH"), 404, "not_found")
        if method == "PATCH":
            size = sum(len(name + value) for name, value in (self.values | body).items() if value is not None)
            require(size <= 64 * KIB and not any(name.startswith("HEROKU_") for name in body), 422, "invalid_params")
            for name, value in body.items():
                if value is not None:
                    self.put(name, value)
                elif name in self.values:
                    self.drop(name)
            self.deploy()
        # A change shows only once its release command has succeeded.
        is_unreleased = method == "GET" and self.deployments and self.deployments[0][1] != "live"
        return 200, self.live_values() if is_unreleased else self.values
