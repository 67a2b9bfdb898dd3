"""Stand-ins for the key APIs of OpenAI, OpenRouter and Cloudflare, and for a team's own webhook, on loopback.

`key_provider_sdks.py` checks them against the providers' SDKs.
"""

import base64
import hashlib
import hmac
import json
import re
import secrets
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, ClassVar

from platforms import Platform, Response, require

ADMIN_KEY = "admin-canary-of-a-provider"


@dataclass
class Key:
    name: str
    value: str
    # What restricts the key, in the fields of the request that creates one.
    limits: dict[str, Any]
    lifetime_s: int | None = None
    id: str = field(default_factory=lambda: secrets.token_hex(16))
    created_s: int = field(default_factory=lambda: int(time.time()))
    used_s: float | None = None
    guardrail: str | None = None
    is_restricted: bool = False
    # Whether lists skip the key, as they do when another is deleted between two pages.
    is_skipped: bool = False

    def expires_s(self) -> int | None:
        return self.lifetime_s and self.created_s + self.lifetime_s


def iso(seconds: float | None) -> str | None:
    return datetime.fromtimestamp(seconds, UTC).isoformat().replace("+00:00", "Z") if seconds else None


def seconds_until(text: str | None) -> int | None:
    return round(datetime.fromisoformat(text).timestamp() - time.time()) if text else None


class Provider(Platform):
    """`step` names the call that `before` and `after` are told of. `first` is a key that a person has made."""

    account = ""
    first_limits: ClassVar[dict[str, Any]]
    value_prefix = ""
    # A pattern of the method and the path for each step.
    steps: ClassVar[dict[str, str]]

    def __init__(self) -> None:
        self.keys: list[Key] = []
        self.deleted: list[Key] = []
        self.bearer = self.step = ""
        self.first = self.make("made by hand", self.first_limits)
        super().__init__()

    def flags(self) -> str:
        return f"-provider={self.name} -api-url={self.url}" + (f" -account={self.account}" if self.account else "")

    def make(self, name: str, limits: dict[str, Any], lifetime_s: int | None = None) -> Key:
        self.keys.append(Key(name, f"{self.value_prefix}canary{secrets.token_hex(20)}", limits, lifetime_s))
        return self.keys[-1]

    def find(self, value: str) -> Key | None:
        return next((key for key in list(self.keys) if key.value == value), None)

    def use(self, value: str) -> bool:
        """Uses a key as an application does, and returns whether it works."""
        if key := self.find(value):
            key.used_s = time.time()
        return bool(key)

    def made(self) -> list[str]:
        """Returns the valid values that Conclave has made."""
        return [key.value for key in list(self.keys) if key.name.startswith("conclave-")]

    def delete(self, key: Key | None) -> None:
        require(key, 404, "not_found")
        assert key
        self.keys.remove(key)
        self.deleted.append(key)

    def by_id(self, path: str) -> Key | None:
        return next((key for key in self.keys if self.id_of(key) == path.rsplit("/", 1)[1]), None)

    def id_of(self, key: Key) -> str:
        return key.id

    def existing(self, path: str) -> Key:
        key = self.by_id(path)
        require(key, 404, "not_found")
        assert key
        return key

    def answer(self, method: str, url: str, headers: Any, body: Any) -> tuple[int, Any, dict[str, str]]:
        with self.lock:
            call = f"{method} {url.split('?')[0].removeprefix(self.prefix)}"
            self.step = next((step for step, pattern in self.steps.items() if re.fullmatch(pattern, call)), "")
            return super().answer(method, url, headers, body)

    def check_headers(self, path: str, headers: Any) -> None:
        self.bearer = headers["Authorization"].removeprefix("Bearer ")
        require(self.step, 404, "not_found")
        require(self.find(self.bearer) if self.step in ("test", "probe") else self.bearer == ADMIN_KEY, 401, "invalid_api_key")

    def error(self, code: str | int, message: str) -> Any:
        return {"error": {"code": code, "message": f"{code} for {self.bearer}"}}


class OpenAi(Provider):
    name, prefix, account, value_prefix = "openai", "/v1", "proj_123", "sk-svcacct-"
    first_limits: ClassVar = {"spend_limit": {"currency": "USD", "interval": "month", "threshold_amount": 5000}}
    project = "/organization/projects/proj_123"
    steps: ClassVar = {"list": f"GET {project}/api_keys", "create": f"POST {project}/service_accounts", "delete": rf"DELETE {project}/service_accounts/\w+",
                       "test": "GET /models", "probe": "POST /(files|fine_tuning/jobs|responses)"}

    def describe(self, key: Key) -> dict[str, Any]:
        account = {"id": key.id, "name": key.name, "created_at": key.created_s, "role": "member"}
        limit = key.limits.get("spend_limit")
        return {"object": "organization.project.api_key", "id": f"key_{key.id}", "name": "Secret Key", "created_at": key.created_s,
                "redacted_value": f"{key.value[:7]}{'*' * 20}{key.value[-4:]}", "last_used_at": key.used_s and int(key.used_s),
                "expires_at": key.expires_s(), "spend_limit": limit and limit | {"enforcement": {"status": "enforcing"}}, "status": "active",
                "owner": {"type": "service_account", "service_account": account}, "owner_project_access": "active"}

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        match self.step:
            case "list":
                limit, ids = int(query.get("limit", 20)), [f"key_{key.id}" for key in self.keys]
                require(limit <= 100 and query.get("after", "") in ("", *ids), 400, "invalid_request_error")
                start = ids.index(query["after"]) + 1 if "after" in query else 0
                page = [self.describe(key) for key in self.keys[start:start + limit]]
                return 200, {"object": "list", "data": page, "has_more": start + limit < len(ids), "last_id": page[-1]["id"] if page else None}
            case "create":
                require(set(body) <= {"name", "expires_in_seconds", "spend_limit"}, 400, "unknown_parameter")
                key = self.make(body.pop("name"), body, body.pop("expires_in_seconds", None))
                shown = {"object": "organization.project.service_account.api_key", "id": f"key_{key.id}", "name": "Secret Key", "value": key.value}
                return 200, {"object": "organization.project.service_account", "id": key.id, "name": key.name, "role": "member",
                             "created_at": key.created_s, "api_key": {**shown, "created_at": key.created_s}}
            case "delete":
                self.delete(self.by_id(path))
                return 200, {"object": "organization.project.service_account.deleted", "id": self.deleted[-1].id, "deleted": True}
            case "probe":
                require(not any(key.is_restricted for key in self.keys if key.value == self.bearer), 401, "Missing scopes: api.files.write")
                return 400, self.error("missing_required_parameter", "")
        return 200, {"object": "list", "data": []}


class OpenRouter(Provider):
    name, prefix, value_prefix = "openrouter", "/api/v1", "sk-or-v1-"
    first_limits: ClassVar = {"limit": 12.5, "limit_reset": "monthly", "include_byok_in_limit": True, "workspace_id": "0df9e665-d932-5740-b2c7-b52af166bc11",
                              "creator_user_id": "user_1", "tags": [{"key": "team", "value": "shop"}]}
    steps: ClassVar = {"list": "GET /keys", "create": "POST /keys", "delete": r"DELETE /keys/\w+", "test": "GET /key", "find": r"GET /keys/\w+",
                       "guardrails": "GET /guardrails/assignments/keys", "set": r"POST /guardrails/[\w-]+/assignments/keys"}

    def __init__(self) -> None:
        super().__init__()
        self.first.guardrail = "550e8400-e29b-41d4-a716-446655440000"
        self.spent = 0.0

    def id_of(self, key: Key) -> str:
        return hashlib.sha256(key.value.encode()).hexdigest()

    def describe(self, key: Key) -> dict[str, Any]:
        usage = {f"{kind}{period}": 0 for kind in ("usage", "byok_usage") for period in ("", "_daily", "_weekly", "_monthly")}
        limit = key.limits.get("limit")
        return usage | dict.fromkeys(("limit", "limit_reset", "creator_user_id", "external_user", "updated_at")) | key.limits | {
            "hash": self.id_of(key), "name": key.name, "label": f"{key.value[:12]}...{key.value[-3:]}", "disabled": False,
            "limit_remaining": limit and limit - self.spent, "created_at": iso(key.created_s), "expires_at": iso(key.expires_s()),
            "last_used_at": iso(key.used_s)}

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        start = int(query.get("offset", 0))
        match self.step:
            case "list":
                return 200, {"data": [self.describe(key) for key in self.keys[::-1][start:start + 100] if not key.is_skipped]}
            case "find":
                return 200, {"data": self.describe(self.existing(path))}
            case "create":
                require(set(body) <= {"name", "expires_at", "external", *self.first_limits}, 400, 400)
                key = self.make(body.pop("name"), body, seconds_until(body.pop("expires_at", None)))
                return 201, {"data": self.describe(key), "key": key.value}
            case "delete":
                self.delete(self.by_id(path))
                return 200, {"deleted": True, "propagation_seconds": 0}
            case "guardrails":
                rows = [{"id": key.id, "guardrail_id": key.guardrail, "key_hash": self.id_of(key), "key_label": "", "key_name": key.name,
                         "assigned_by": None, "created_at": iso(key.created_s)} for key in self.keys if key.guardrail]
                return 200, {"data": rows[start:start + min(int(query.get("limit", 50)), 100)], "total_count": len(rows)}
            case "set":
                chosen = [key for key in self.keys if self.id_of(key) in body["key_hashes"]]
                for key in chosen:
                    key.guardrail = path.split("/")[2]
                return 200, {"assigned_count": len(chosen)}
        return 200, {"data": {"label": ""}}


class Cloudflare(Provider):
    name, prefix, account = "cloudflare", "/client/v4", "023e105f4ecef8ad9ca31a8372d0c353"
    first_limits: ClassVar = {"policies": [{"effect": "allow", "resources": {"com.cloudflare.api.account.zone.1": "*"}, "permission_groups": [{"id": "c8fe"}]}],
                              "condition": {"request_ip": {"in": ["192.0.2.0/24"]}}}
    tokens = f"/accounts/{account}/tokens"
    steps: ClassVar = {"list": f"GET {tokens}", "create": f"POST {tokens}", "delete": rf"DELETE {tokens}/\w+", "test": f"GET {tokens}/verify",
                       "find": rf"GET {tokens}/\w+"}

    def describe(self, key: Key) -> dict[str, Any]:
        policies = [policy | {"id": key.id, "permission_groups": [group | {"name": "Zone Read"} for group in policy["permission_groups"]]}
                    for policy in key.limits["policies"]]
        shown = key.limits | {"id": key.id, "name": key.name, "status": "active", "policies": policies, "issued_on": iso(key.created_s),
                              "expires_on": iso(key.expires_s()), "last_used_on": iso(key.used_s)}
        return {name: value for name, value in shown.items() if value}

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        envelope: dict[str, Any] = {"success": True, "errors": [], "messages": []}
        match self.step:
            case "list":
                page, size = int(float(query.get("page", 1))), int(float(query.get("per_page", 20)))
                require(5 <= size <= 50, 400, 1001)
                tokens = [self.describe(key) for key in self.keys[(page - 1) * size:page * size] if not key.is_skipped]
                return 200, envelope | {"result": tokens, "result_info": {"page": page, "per_page": size, "total_count": len(self.keys)}}
            case "find":
                return 200, envelope | {"result": self.describe(self.existing(path))}
            case "create":
                require({"name", "policies"} <= set(body) <= {"name", "policies", "condition", "expires_on", "not_before"}, 400, 1001)
                key = self.make(body.pop("name"), body, seconds_until(body.pop("expires_on", None)))
                return 200, envelope | {"result": self.describe(key) | {"value": key.value}}
            case "delete":
                self.delete(self.by_id(path))
                return 200, envelope | {"result": {"id": self.deleted[-1].id}}
        return 200, envelope | {"result": {"id": next(key.id for key in self.keys if key.value == self.bearer), "status": "active"}}

    def error(self, code: str | int, message: str) -> Any:
        return {"success": False, "errors": [{"code": 1000, "message": f"{code} for {self.bearer}"}], "messages": [], "result": None}


class Webhook(Provider):
    """Rotates the key `WEBHOOK`, as the manual describes."""

    name, prefix = "webhook", ""
    first_limits: ClassVar = {}

    def __init__(self) -> None:
        super().__init__()
        self.signing_key = ""
        self.bodies: list[Any] = []

    def flags(self) -> str:
        return f"-webhook={self.url}"

    def answer(self, method: str, url: str, headers: Any, body: Any) -> tuple[int, Any, dict[str, str]]:
        with self.lock:
            self.bodies.append(body)
            self.step = body["Step"].removesuffix("Secret").replace("revoke", "delete")
            return Platform.answer(self, method, url, headers, body)

    def check_headers(self, path: str, headers: Any) -> None:
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.{json.dumps(self.bodies[-1], separators=(',', ':'))}"
        digest = hmac.digest(base64.b64decode(self.signing_key.removeprefix("whsec_")), signed.encode(), "sha256")
        require(headers["webhook-signature"] == f"v1,{base64.b64encode(digest).decode()}", 403, "forged")

    def handle(self, method: str, path: str, query: dict[str, str], body: Any) -> Response:
        if self.step == "create":
            name = f"conclave-{body['ClientRequestToken']}"
            key = next((key for key in self.keys if key.name == name), None) or self.make(name, {})
            return 200, {"data": {"WEBHOOK": key.value}}
        if self.step == "delete" and (old := self.find(body["Previous"]["WEBHOOK"])):
            self.delete(old)
        return 200, {}
