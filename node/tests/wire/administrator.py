"""Who the scripts act as: an administrator whom root invites once for each cluster. Root passes every check of rights, and so hides their faults.

A script that needs root for some of its steps passes `wire.ROOT_TOKEN` there. One that needs it throughout is listed in `AS_ROOT`.
"""

import base64
import hmac
import json
import ssl
import sys
import time
import urllib.error
import urllib.request
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

from basics import TIMEOUT_S

NAME = "alma"
# Invitations use `userpass`. The administrator's mount is moved away from there, so that scripts can enable, fill and disable their own.
MOUNT = "admins"
# How her tokens appear in audit logs.
DISPLAY_NAME = f"{MOUNT}-{NAME}"
PASSWORD = "long enough to pass"
SEED = "A" * 32

# These scripts get the root token as `wire.TOKEN`, and nobody is invited for them.
AS_ROOT = (
    # They compare our answers with those that OpenBao or Vault gives its root token.
    "same_*.py",
    # Root is one of the model's callers, and the model must know every account.
    "access_model_holders.py",
    "access_model_run.py",
    # It compares root with an administrator whom it invites itself.
    "administrator_routes.py",
    # They move a whole server, with its logins and people, into a cluster that has just been founded.
    "import_guards.py",
    "import_meanings.py",
    "later_imports.py",
    "moving_files.py",
    "moving_stores.py",
    "seeded_move.py",
    "true_verdicts.py",
    "untidy_move.py",
)


def script_needs_root() -> bool:
    script = Path(sys.argv[0]).name
    # This one compares two agents, which both ask our cluster.
    return script != "same_agent.py" and any(fnmatch(script, pattern) for pattern in AS_ROOT)


def passcode(secret: str, periods_ahead: int = 0) -> str:
    mac = hmac.digest(base64.b32decode(secret), (int(time.time()) // 30 + periods_ahead).to_bytes(8), "sha1")
    return f"{(int.from_bytes(mac[mac[-1] & 15:][:4]) & 0x7fffffff) % 10**6:06}"


def acceptance(code: str, **fields: str) -> dict[str, str]:
    return {"code": code, "password": PASSWORD, "totp_secret": SEED, "passcode": passcode(SEED), **fields}


def _invite_and_log_in(cluster: dict[str, Any]) -> str:
    tls = ssl.create_default_context(cafile=cluster["ca_cert"])

    def post(path: str, body: dict[str, Any], headers: dict[str, str]) -> Any:
        call = urllib.request.Request(f"{cluster['nodes'][0]['api_addr']}/v1/{path}", json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(call, timeout=TIMEOUT_S, context=tls) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            sys.exit(f"FAILED: to invite the administrator: {path}: {error.code} {error.read()!r}")

    as_root = {"X-Vault-Token": cluster["root_token"]}
    [invitation] = post("sys/invitations", {"names": NAME, "administrator": True}, as_root)["data"]["invitations"]
    first = post("sys/invitation/accept", acceptance(invitation["code"]), {})["data"]["first_passcode"]
    post("sys/remount", {"from": "auth/userpass", "to": f"auth/{MOUNT}"}, as_root)
    login = post(f"auth/{MOUNT}/login/{NAME}", {"password": PASSWORD}, {"X-Vault-MFA": f"totp:{first}"})
    return str(login["auth"]["client_token"])


def token_for(cluster: dict[str, Any], folder: Path) -> str:
    """Returns the token of the administrator's login. It is kept in the cluster's folder for the scripts that follow."""
    kept = folder / "administrator.token"
    if not kept.exists():
        token = _invite_and_log_in(cluster)
        kept.touch(0o600)
        kept.write_text(token, encoding="utf-8")
    return kept.read_text(encoding="utf-8")
