"""Certificates that agents keep: two services talk mutual TLS through ten renewals, and revoked certificates are replaced."""

import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from agent_runs import Run
from cryptography import x509
from pki import post
from wire import NODES, check, conclave, equal, eventually, request

RENEWALS = 10
POLICY = """
path "mesh/issue/*" { capabilities = ["update"] }
path "mesh/cert/*" { capabilities = ["read"] }
path "sys/events/subscribe/*" { capabilities = ["read"] }
"""
QUIET = 'template_config { static_secret_render_interval = "1h" }'


def bundle(role: str, name: str, file: str = "bundle.pem") -> str:
    """One file has key and chain, so that no reader finds a new key beside an old certificate."""
    return (f'template {{ destination = "{file}" contents = "{{{{ with pkiCert `mesh/issue/{role}` `common_name={name}` }}}}'
            '{{ .Key }}{{ .Cert }}{{ .CA }}{{ end }}" }\n')


def agent(blocks: str, policy: str = "mesh") -> Run:
    run = Run()
    made = request(NODES[0]["api_addr"], "POST", "/v1/auth/token/create", {"policies": [policy]})
    (run.folder / "token").write_text(made.json["auth"]["client_token"])
    run.agent(blocks)
    return run


def context(purpose: ssl.Purpose, root: str, run: Run, copy: Path) -> ssl.SSLContext:
    made = ssl.create_default_context(purpose, cadata=root)
    made.verify_mode = ssl.CERT_REQUIRED
    # OpenSSL opens the file twice.
    copy.write_text(run.text("bundle.pem"))
    made.load_cert_chain(copy)
    return made


def services_talk_through_renewals(root: str) -> None:
    # They are replaced after about two seconds, and last long enough for a slow machine.
    post("mesh/roles/brief", {"allowed_domains": "mesh.test", "allow_subdomains": True, "key_type": "ec", "ttl": "100s", "not_before_duration": "1s"})
    soon = "template_config { lease_renewal_threshold = 0.02 }\n"
    shop, bank = agent(soon + bundle("brief", "shop.mesh.test")), agent(soon + bundle("brief", "bank.mesh.test"))
    eventually(lambda: shop.text("bundle.pem") and bank.text("bundle.pem"), "both have a certificate")
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        while True:
            plain = listener.accept()[0]
            with context(ssl.Purpose.CLIENT_AUTH, root, bank, bank.folder / "loaded").wrap_socket(plain, server_side=True) as peer:
                client = peer.getpeercert() or {}
                peer.sendall(f"{client['subjectAltName'][0][1]} {client['serialNumber']}".encode())

    threading.Thread(target=serve, daemon=True).start()
    seen: tuple[set[str], set[str]] = (set(), set())

    def talk() -> bool:
        """Any failure ends the script."""
        tls = context(ssl.Purpose.SERVER_AUTH, root, shop, shop.folder / "loaded")
        with tls.wrap_socket(socket.create_connection(listener.getsockname(), 30), server_hostname="bank.mesh.test") as peer:
            name, serial = peer.recv(200).decode().split()
            equal(name, "shop.mesh.test", "whom the bank has seen")
            seen[0].add(serial)
            seen[1].add(str((peer.getpeercert() or {})["serialNumber"]))
        return min(map(len, seen)) > RENEWALS

    eventually(talk, f"both are renewed {RENEWALS} times", 180)
    shop.stop()
    bank.stop()


def serial_in(run: Run, file: str) -> str:
    text = run.text(file)
    return f"{x509.load_pem_x509_certificate(text.encode()).serial_number:x}" if text else ""


def revoke_and_expect_another(run: Run, file: str) -> None:
    old = serial_in(run, file)
    post("mesh/revoke", {"serial_number": old}, len(NODES) - 1)
    eventually(lambda: serial_in(run, file) != old, f"{file} is replaced")


def revoked_ones_are_replaced() -> None:
    post("mesh/roles/leased", {"allow_any_name": True, "key_type": "ec", "ttl": "1h", "generate_lease": True})
    blocks = QUIET + "\n" + bundle("default", "a.mesh.test", "a") + bundle("default", "b.mesh.test", "b") + "".join(
        f'template {{ destination = "{role}" contents = "{{{{ with secret `mesh/issue/{role}` `common_name=c.mesh.test` }}}}'
        '{{ .Data.certificate }}{{ end }}" }\n' for role in ("default", "leased"))
    run, files = agent(blocks), ("a", "b", "default", "leased")
    eventually(lambda: all(run.text(file) for file in files), "all are written")
    for file in ("a", "default", "leased", "a"):
        others = {other: serial_in(run, other) for other in files if other != file}
        revoke_and_expect_another(run, file)
        equal({other: serial_in(run, other) for other in others}, others, f"the others after the revocation of {file}")

    run.stop()
    before = {file: serial_in(run, file) for file in files}
    post("mesh/revoke", {"serial_number": before["a"]})
    run.agent(blocks)
    eventually(lambda: serial_in(run, "a") != before["a"], "one that was revoked while the agent was stopped is replaced")
    equal(serial_in(run, "b"), before["b"], "the other one stays")
    run.stop()

    for names, stays in (("d.mesh.test,e.mesh.test", False), ("E.mesh.test, d.mesh.test", True), ("d.mesh.test", False)):
        old = serial_in(run, "b")
        run.agent(bundle("default", f"b.mesh.test` `alt_names={names}", "b"), "-exit-after-auth")
        run.ends(0, "an agent that writes once")
        equal(serial_in(run, "b") == old, stays, f"whether it stays with alt_names={names}")

    post("sys/policies/acl/blind", {"policy": POLICY.split("\n")[1]})
    run = agent(QUIET.replace("1h", "1s") + "\n" + bundle("default", "a.mesh.test", "a"), "blind")
    eventually(lambda: run.text("a"), "an agent that may not watch has a certificate")
    revoke_and_expect_another(run, "a")
    check("was revoked" in run.text("log"), run.text("log"))
    run.stop()


def those_of_lost_issuers_are_replaced() -> None:
    def new_root() -> str:
        made = post("lost/root/generate/internal", {"common_name": "Root", "key_type": "ec", "ttl": "24h"})["issuer_id"]
        post("lost/config/issuers", {"default": made})
        return str(made)

    post("sys/mounts/lost", {"type": "pki"})
    post("lost/roles/any", {"allow_any_name": True, "key_type": "ec", "ttl": "1h", "no_store": True})
    post("sys/policies/acl/lost", {"policy": 'path "lost/issue/any" { capabilities = ["update"] }'})
    blocks = QUIET.replace("1h", "1s") + "\n" + bundle("any", "a.mesh.test", "a").replace("mesh/", "lost/")
    first, run = new_root(), agent(blocks, "lost")
    eventually(lambda: run.text("a"), "it is written")
    before, second = serial_in(run, "a"), new_root()
    time.sleep(2.5)
    equal(serial_in(run, "a"), before, "the certificate of an issuer that is only no longer the default")
    post(f"lost/issuer/{first}/revoke", {})
    eventually(lambda: serial_in(run, "a") != before, "that of a revoked issuer is replaced")
    run.stop()
    before, _ = serial_in(run, "a"), new_root()
    conclave("delete", f"lost/issuer/{second}")
    run.agent(blocks)
    eventually(lambda: serial_in(run, "a") != before, "that of a deleted issuer is replaced at the start")
    run.stop()


def main() -> None:
    root = conclave("pki", "init", "-mount=mesh", "-field=certificate", "mesh.test")
    post("sys/policies/acl/mesh", {"policy": POLICY})
    # The renewals mostly wait, so the other parts run meanwhile.
    with ThreadPoolExecutor() as pool:
        renewals = pool.submit(services_talk_through_renewals, root)
        revoked_ones_are_replaced()
        those_of_lost_issuers_are_replaced()
        renewals.result()


if __name__ == "__main__":
    main()
