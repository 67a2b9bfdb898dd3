"""Keys, authorities and connections come from a snapshot, and are used here."""

import base64
import http.server
import threading
from collections.abc import Iterator
from typing import Any

from acme_requests import JOSE, Key
from basics import check, equal, eventually
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from move import Move
from old_server import CLOSED, Api

HELLO = base64.b64encode(b"hello").decode()
EC = {"key_type": "ec", "key_bits": 256}


def steps_of_transit(move: Move) -> Iterator[None]:
    old, here, at = move.old, move.here, "engines-transit"
    old.mount(at, "transit")
    derived = {"plaintext": HELLO, "context": HELLO}
    old.write(f"{at}/keys/same", {"derived": True, "convergent_encryption": True})
    old.write(f"{at}/keys/sign", {"type": "ecdsa-p256"})
    old.write(f"{at}/keys/mac", {"type": "hmac", "key_size": 32})
    archived = old.write(f"{at}/encrypt/data", {"plaintext": HELLO})["ciphertext"]
    old.write(f"{at}/keys/data/rotate")
    old.write(f"{at}/keys/data/config", {"min_decryption_version": 2})
    old.write(f"{at}/keys/deleted-stays")
    yield
    equal(here.write(f"{at}/encrypt/same", derived), old.write(f"{at}/encrypt/same", derived), "a convergent ciphertext")
    equal(here.write(f"{at}/hmac/mac", {"input": HELLO})["hmac"], old.write(f"{at}/hmac/mac", {"input": HELLO})["hmac"], "an HMAC")
    signature = here.write(f"{at}/sign/sign", {"input": HELLO})["signature"]
    check(old.write(f"{at}/verify/sign", {"input": HELLO, "signature": signature})["valid"], "a signature from here")
    for path in ("export/encryption-key/data", "backup/data"):
        equal(here.status("GET", f"{at}/{path}"), old.status("GET", f"{at}/{path}"), path)
    equal(here.status("POST", f"{at}/decrypt/data", {"ciphertext": archived}), 400, "a version that is out of use")
    old.write(f"{at}/keys/data/config", {"min_decryption_version": 1})
    here.write(f"{at}/keys/deleted-stays/config", {"deletion_allowed": True})
    here.delete(f"{at}/keys/deleted-stays")
    here.write(f"{at}/keys/mac/rotate")
    here.write(f"{at}/keys/sign/config", {"deletion_allowed": True})
    for name in ("data", "deleted-stays", "mac", "sign"):
        old.write(f"{at}/keys/{name}/rotate")
    yield
    for ciphertext in (archived, old.write(f"{at}/encrypt/data", {"plaintext": HELLO})["ciphertext"]):
        equal(here.write(f"{at}/decrypt/data", {"ciphertext": ciphertext})["plaintext"], HELLO, ciphertext)
    equal(here.status("GET", f"{at}/keys/deleted-stays"), 404, "a key that was deleted here")
    move.left(f"{at}/keys/mac", "other versions")
    move.left(f"{at}/keys/sign", "-overwrite")


def revocations(server: Api, issuer: str) -> tuple[int, dict[int, Any]]:
    """The number and the entries of an issuer's CRL."""
    crl = x509.load_pem_x509_crl(server.read(f"{issuer}/crl")["crl"].encode())
    number = crl.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number
    return number, {entry.serial_number: entry.revocation_date_utc for entry in crl}


def steps_of_pki(move: Move) -> Iterator[None]:
    old, here, at = move.old, move.here, "engines-pki"
    old.mount(at, "pki")

    def root(name: str, common_name: str) -> dict[str, Any]:
        return old.write(f"{at}/root/generate/internal", {"common_name": common_name, "issuer_name": name, "ttl": "700h", **EC})

    def issue(server: Api) -> dict[str, Any]:
        return server.ask("POST", f"{at}/issue/web", {"common_name": "a.example.com"})

    def has_same_revocations(issuer: str, count: int) -> None:
        (number, entries), (old_number, old_entries) = (revocations(server, f"{at}/issuer/{issuer}") for server in (here, old))
        # They list a revoked root that was deleted on the CRL of another issuer, where it means nothing.
        old_entries.pop(int(spare["serial_number"].replace(":", ""), 16), None)
        check(number > old_number and entries == old_entries and len(entries) == count, f"the CRL has {entries}, not {old_entries}")

    first, spare = root("current", "First"), root("spare", "Spare")
    old.write(f"{at}/issuer/spare/revoke")
    role = {"allowed_domains": "example.com", "allow_subdomains": True, "ttl": "9h", "generate_lease": True, **EC}
    old.write(f"{at}/roles/web", role)
    early, late, leased = issue(old), issue(old), issue(old)
    old.write(f"{at}/revoke", {"serial_number": early["data"]["serial_number"]})
    yield
    new = x509.load_pem_x509_certificate(issue(here)["data"]["certificate"].encode())
    new.verify_directly_issued_by(x509.load_pem_x509_certificate(first["certificate"].encode()))
    equal(here.status("POST", f"{at}/issue/web", {"common_name": "a.example.org"}), 400, "a name outside the role")
    for field in ("issuer_id", "key_id", "usage", "revocation_time"):
        equal(here.read(f"{at}/issuer/spare")[field], old.read(f"{at}/issuer/spare")[field], field)
    has_same_revocations("current", 1)
    old.write(f"{at}/revoke", {"serial_number": late["data"]["serial_number"]})
    old.delete(f"{at}/issuer/spare")
    old.delete(f"{at}/key/{spare['key_id']}")
    old.write(f"{at}/issuer/current", {"issuer_name": "spare"})
    second = root("current", "Second")
    old.write(f"{at}/config/issuers", {"default": "current"})
    old.write(f"{at}/config/urls", {"ocsp_servers": f"http://{CLOSED}/ocsp"})
    yield
    has_same_revocations("spare", 2)
    equal(issue(here)["data"]["issuing_ca"], second["certificate"], "the new default")
    equal(sorted(here.keys(f"{at}/keys")), sorted(old.keys(f"{at}/keys")), "the keys")
    equal(here.read(f"{at}/config/urls")["ocsp_servers"], [f"http://{CLOSED}/ocsp"], "settings that are new there")
    here.write("sys/leases/revoke", {"lease_id": leased["lease_id"]})
    eventually(lambda: here.read(f"{at}/cert/{leased['data']['serial_number']}")["revocation_time"], "the end of a lease revokes nothing")


def steps_of_acme(move: Move) -> Iterator[None]:
    old, here, at, key = move.old, move.here, "engines-acme", Key()
    old.mount(at, "pki", config={"allowed_response_headers": ["Replay-Nonce", "Link", "Location"]})
    old.write(f"{at}/root/generate/internal", {"common_name": "ACME", **EC})
    old.write(f"{at}/config/cluster", {"path": f"{old.address}/v1/{at}"})
    old.write(f"{at}/config/acme", {"enabled": True, "dns_resolver": CLOSED})
    binding = old.write(f"{at}/acme/new-eab")["id"]

    def post(server: Api, path: str, payload: dict[str, Any], **signer: object) -> tuple[int, str]:
        nonce = server.send("GET", f"{at}/acme/new-nonce", token="").headers["Replay-Nonce"]
        message = key.jws({"url": f"{old.address}/v1/{at}/acme/{path}", "nonce": nonce, **signer}, payload)
        answer = server.send("POST", f"{at}/acme/{path}", message, token="", headers=JOSE)
        return answer.status_code, answer.headers.get("Location", "")

    status, account = post(old, "new-account", {"termsOfServiceAgreed": True}, jwk=key.jwk)
    equal(status, 201, "a new account")
    order = {"identifiers": [{"type": "dns", "value": "a.example.test"}]}
    post(old, "new-order", order, kid=account)
    yield
    equal(post(here, "new-account", {"onlyReturnExisting": True}, jwk=key.jwk), (200, account), "the account of a key")
    equal(post(here, "new-order", order, kid=account)[0], 201, "an order of an old account")
    equal(here.keys(f"{at}/eab"), [binding], "unused bindings")
    post(old, account.partition("/acme/")[2], {"status": "deactivated"}, kid=account)
    old.delete(f"{at}/eab/{binding}")
    yield
    check(post(here, "new-order", order, kid=account)[0] in (401, 403), "a deactivated account orders")
    equal(here.keys(f"{at}/eab"), [], "deleted bindings")


def steps_of_ssh(move: Move) -> Iterator[None]:
    old, here, at = move.old, move.here, "engines-ssh"
    old.mount(at, "ssh")
    old.write(f"{at}/roles/ann", {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "ann", "ttl": "1h"})
    for _ in ("the first key", "its replacement"):
        old.delete(f"{at}/config/ca")
        public = old.write(f"{at}/config/ca", {"key_type": "ed25519"})["public_key"]
        yield
        signed = here.write(f"{at}/issue/ann", {"key_type": "ed25519", "valid_principals": "ann"})["signed_key"]
        signer = serialization.load_ssh_public_identity(signed.encode()).signature_key()
        check(signer == serialization.load_ssh_public_key(public.encode()), "another key has signed")
        equal(len(here.keys(f"{at}/issuers")), 1, "the issuers")


def steps_of_totp(move: Move) -> Iterator[None]:
    old, here, at, seed, day_s = move.old, move.here, "engines-totp", b"s" * 20, 86400
    old.mount(at, "totp")
    key = {"key": base64.b32encode(seed).decode(), "algorithm": "SHA256", "digits": 8, "period": day_s}
    old.write(f"{at}/keys/k", key)
    yield
    # With the skew of one period, midnight may come between the two.
    code = old.read(f"{at}/code/k")["code"]
    check(here.write(f"{at}/code/k", {"code": code})["valid"], "a code of the old server")
    here.policy("engines-stays", {"sys/import/*": ["update", "sudo"], f"{at}/keys/own": ["update"]})
    token = here.write("auth/token/create", {"policies": ["engines-stays"]})["client_token"]
    items = [{"data": {"path": f"keys/{name}", "fields": key}} for name in ("own", "own", "other")]
    results = here.write(f"sys/import/engines/{at}", {"items": items}, token=token)["results"]
    equal([result["status"] for result in results], ["written", "same", "refused"], "an import within the caller's rights")
    old.delete(f"{at}/keys/k")
    yield
    equal(here.keys(f"{at}/keys"), ["own"], "the keys")


def steps_of_database(move: Move) -> Iterator[None]:
    old, here, at, postgres = move.old, move.here, "engines-db", move.postgres
    postgres.ask("CREATE ROLE engines_root SUPERUSER LOGIN PASSWORD 'first'; CREATE ROLE engines_app LOGIN")
    old.mount(at, "database")
    old.write(f"{at}/config/pg", {**postgres.settings(), "username": "engines_root", "password": "first"})
    old.write(f"{at}/static-roles/app", {"db_name": "pg", "username": "engines_app", "rotation_period": "48h"})
    old.write(f"{at}/roles/gone", {"db_name": "pg", "creation_statements": postgres.create})
    lease = old.ask("GET", f"{at}/creds/gone")
    old.delete(f"{at}/roles/gone")
    for _ in ("the first passwords", "the next"):
        old.write(f"{at}/rotate-root/pg")
        old.write(f"{at}/rotate-role/app")
        yield
        check(f"{at}/" in here.read("sys/hold")["mounts"], "the mount is not held")
        equal(here.write(f"{at}/reload/postgresql-database-plugin")["connections"], ["pg"], "the reloaded connections")
        here.write(f"{at}/reset/pg")
        equal(here.read(f"{at}/static-creds/app")["password"], old.read(f"{at}/static-creds/app")["password"], "the password")
    here.write("sys/leases/revoke", {"lease_id": lease["lease_id"]})
    eventually(lambda: lease["data"]["username"] not in postgres.users(), "the user of a deleted role stays")


def steps_of_rabbitmq(move: Move) -> Iterator[None]:
    old, here, at, users = move.old, move.here, "engines-mq", set()

    class Broker(http.server.BaseHTTPRequestHandler):
        def answer(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            is_known = self.headers["Authorization"] == f"Basic {base64.b64encode(b'root:secret').decode()}"
            name = self.path.partition("/api/users/")[2]
            if is_known and name and self.command != "GET":
                (users.add if self.command == "PUT" else users.discard)(name)
            is_missing = self.command == "GET" and name and name not in users
            body = b'{"tags": ["administrator"]}' if self.path.endswith("whoami") else b"[]"
            self.send_response(401 if not is_known else 404 if is_missing else 200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_PUT = do_DELETE = answer

        def log_message(self, *_: object) -> None:
            pass

    broker = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Broker)
    threading.Thread(target=broker.serve_forever, daemon=True).start()
    old.mount(at, "rabbitmq")
    old.write(f"{at}/config/connection", {"connection_uri": f"http://127.0.0.1:{broker.server_port}", "username": "root", "password": "secret"})
    old.write(f"{at}/roles/app", {"tags": "management", "vhosts": '{"/": {"read": ".*"}}'})
    lease = old.ask("GET", f"{at}/creds/app")
    yield
    here.write("sys/leases/renew", {"lease_id": lease["lease_id"]})
    equal(users, {lease["data"]["username"]}, "the broker's users")
    here.write("sys/leases/revoke", {"lease_id": lease["lease_id"]})
    eventually(lambda: not users, "the user of an old lease stays")
    old.write(f"{at}/roles/app", {"tags": "monitoring"})
    yield
    check(not here.read(f"{at}/roles/app")["vhosts"], "a role keeps permissions that it has lost")
