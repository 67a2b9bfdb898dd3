"""Everyday tasks from the README, in as few commands: a program's login, a user's second factor, finding out who read a secret.

It acts as an invited administrator, and needs a cluster of its own.
"""

import base64
import hmac
import json
import os
import struct
import tempfile
import time
import urllib.parse

import administrator
from wire import NODES, check, conclave, equal, eventually


def code_of(url):
    """Returns the current TOTP code (RFC 6238), as an authenticator app shows it."""
    asked = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(url).query))
    key = base64.b32decode(asked["secret"] + "=" * (-len(asked["secret"]) % 8))
    digest = hmac.new(key, struct.pack(">Q", int(time.time()) // int(asked["period"])), "sha1").digest()
    at = digest[-1] & 15
    return f"{(struct.unpack('>I', digest[at:at + 4])[0] & 0x7FFFFFFF) % 10 ** int(asked['digits']):0{asked['digits']}}"


def program():
    conclave("policy", "write", "payment", "-", stdin='path "secret/data/payment/*" { capabilities = ["read"] }')
    conclave("auth", "enable", "approle")
    conclave("write", "auth/approle/role/payment", "token_policies=payment", "token_ttl=20m")
    role = conclave("read", "-field=role_id", "auth/approle/role/payment/role-id")
    secret = conclave("write", "-f", "-field=secret_id", "auth/approle/role/payment/secret-id")
    token = conclave("login", "-method=approle", "-token-only", f"role_id={role}", f"secret_id={secret}", node=1, BAO_TOKEN="").strip()
    equal(conclave("kv", "get", "-field=value", "secret/payment/api_key", node=2, BAO_TOKEN=token), "sk-123", "the program's secret")


def colleague():
    conclave("auth", "enable", "userpass")
    check("No value found" in conclave("auth", "totp", "ann", code=2), "there is no such user")
    conclave("write", "auth/userpass/users/ann", "password=-", "policies=payment", stdin="hunter2\n")
    login = ["login", "-method=userpass", "-no-store", "username=ann", "password=hunter2"]
    conclave(*login, BAO_TOKEN="")
    told = json.loads(conclave("auth", "totp", "-format=json", "ann"))
    check("cannot prompt" in conclave(*login, node=1, code=1, BAO_TOKEN=""), "a code is asked for")
    for words, remedy in [(login[:-1], "password=- to read it"), (["login"], "- to read the token")]:
        advice = conclave(*words, code=1, BAO_TOKEN="").partition(": give ")[2]
        check(advice.startswith(remedy), f"without a terminal, the advice fits what is missing: {advice}")
    conclave(*login, f"-mfa={told['method_id']}:{code_of(told['url'])}", node=1, BAO_TOKEN="")
    check("already" in conclave("auth", "totp", "ann", code=2), "there is one factor")
    conclave("auth", "totp", "-remove", "ann")
    conclave(*login, node=2, BAO_TOKEN="")
    check("█" in conclave("auth", "totp", "ann"), "a picture for the phone")


def readers():
    conclave("audit", "enable", "file", "file_path=audit.log")
    files = [os.path.join(node["data_dir"], "audit", "audit.log") for node in NODES]
    eventually(lambda: all(map(os.path.exists, files)), "all nodes keep the log")
    conclave("kv", "get", "secret/payment/api_key", node=2)
    told = json.loads(conclave("audit", "query", "-format=json", "-operation=read", "-since=1h", "secret/payment/api_key", *files))
    equal([(row["who"], row["path"], row["result"]) for row in told], [(administrator.DISPLAY_NAME, "secret/data/payment/api_key", "done")], "who read the secret")


def encrypted_here():
    """Client-side encryption: a caller that may read the secret but not use the transit key sees only ciphertext."""
    conclave("secrets", "enable", "transit")
    conclave("write", "-f", "transit/keys/cards")
    conclave("kv", "put", "-encrypt=cards", "secret/card", "number=4111", "pin=-", stdin="0420")
    stored = json.loads(conclave("read", "-format=json", "secret/data/card", node=1))["data"]["data"]
    check("4111" not in json.dumps(stored) and stored["transit_key"] == "transit/cards", f"what is stored: {sorted(stored)}")
    equal(conclave("kv", "get", "-field=pin", "secret/card", node=2), "0420", "the data again, at another node")
    conclave("policy", "write", "reader", "-", stdin='path "secret/data/*" { capabilities = ["read", "update", "create", "patch"] }')
    token = conclave("token", "create", "-policy=reader", "-field=token").strip()
    said = conclave("kv", "get", "secret/card", code=2, BAO_TOKEN=token)
    check("4111" not in said and "transit/decrypt/cards" in said, f"who may not use the key is told so: {said}")
    check("would store them unencrypted" in conclave("kv", "patch", "secret/card", "pin=1", code=1), "a patch would store a field in clear")
    # Somebody who can write puts the ciphertext elsewhere.
    conclave("write", "secret/data/copy", "-", stdin=json.dumps({"data": stored}))
    check("copied from another path" in conclave("kv", "get", "secret/copy", code=1), "a copy does not decrypt")


def main():
    conclave("kv", "put", "secret/payment/api_key", "value=sk-123")
    check("secrets enable -path=nowhere" in conclave("kv", "put", "nowhere/a", "b=c", code=2), "what is missing is named")
    program()
    colleague()
    readers()
    encrypted_here()
    with tempfile.TemporaryDirectory() as folder:
        conclave("print", "manual", folder)
        check(os.path.exists(os.path.join(folder, "conclave-kv-put.1")), "a page for each command")
    check("kv" in conclave("print", "completions", "bash"), "completions")


main()
