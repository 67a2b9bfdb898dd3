"""lego and Caddy get and renew certificates through a round-robin balancer, while the leader is killed."""

import contextlib
import json
import socket
import ssl
import subprocess

from acme_network import BIN, CLIENTS, NAME_SERVER, URL, ZONE, Network, network
from basics import TIMEOUT_S, check, eventually
from cryptography import x509

PROGRAMS = BIN.parents[1] / "databases"
DIRECTORY = f"{URL}/roles/web/acme/directory"


def lego_uses_each_challenge(net: Network) -> None:
    for kind, flags in [("http", ["--http"]), ("tls", ["--tls", "--key-type=rsa2048"]),
                        ("dns", ["--dns=rfc2136", f"--dns.resolvers={NAME_SERVER}:53", "--key-type=ec384"])]:
        names = [f"lego-{kind}.{ZONE}", *([f"*.lego-dns.{ZONE}"] if kind == "dns" else [])]
        eab = net.ask("POST", "pki/roles/web/acme/new-eab")
        command = [str(PROGRAMS / "lego/usr/bin/lego"), f"--server={DIRECTORY}", f"--email={kind}@{ZONE}", "--accept-tos", "--path=lego", *flags,
                   "--eab", f"--kid={eab['id']}", f"--hmac={eab['key']}", *(f"--domains={name}" for name in names)]
        variables = {"LEGO_CA_CERTIFICATES": net.trusted, "RFC2136_NAMESERVER": f"{NAME_SERVER}:53", "RFC2136_SEQUENCE_INTERVAL": "1"}
        file, seen = net.folder / f"lego/certificates/{names[0]}.crt", []
        for action in (["run"], ["renew", "--days=30", "--no-random-sleep"]):
            net.kill_leader_at(f"_acme-challenge.{names[0]}" if kind == "dns" else names[0])
            net.run(*command, *action, **variables)
            net.restart_killed()
            seen.append(net.judge(file.read_bytes(), *names))
        check(seen[0] != seen[1], f"lego renews by {kind}")
        net.run(*command, "revoke", "--keep", **variables)
        check(net.is_revoked(seen[1]), "lego revokes")


def served(net: Network, name: str) -> x509.Certificate | None:
    """The certificate that Caddy shows, if a client that has only the root accepts it."""
    context = ssl.create_default_context(cafile=net.folder / "root.pem")
    with contextlib.suppress(OSError), context.wrap_socket(socket.create_connection((CLIENTS, 443), TIMEOUT_S), server_hostname=name) as stream:
        return x509.load_der_x509_certificate(stream.getpeercert(True) or b"")
    return None


def caddy_follows_the_renewal_information(net: Network) -> None:
    name, eab = f"caddy.{ZONE}", net.ask("POST", "pki/roles/web/acme/new-eab")
    # So that it asks every minute.
    net.ask("POST", "pki/config/acme", {"max_ttl": "20m"})
    issuer = {"module": "acme", "ca": DIRECTORY, "test_ca": DIRECTORY, "email": f"caddy@{ZONE}", "trusted_roots_pem_files": [net.trusted],
              "external_account": {"key_id": eab["id"], "mac_key": eab["key"]}}
    (net.folder / "caddy.json").write_text(json.dumps({
        "admin": {"disabled": True},
        "apps": {
            "http": {"servers": {"site": {"listen": [":443"], "routes": [{"match": [{"host": [name]}]}]}}},
            "tls": {"automation": {"renew_interval": "1s", "policies": [{"issuers": [issuer]}]}},
        },
    }))
    log = net.folder / "caddy.log"
    net.kill_leader_at(name)
    with log.open("w") as output:
        caddy = subprocess.Popen([PROGRAMS / "caddy/bin/caddy", "run", "--config=caddy.json"], cwd=net.folder, env=net.environment(), stderr=output)
    try:
        eventually(lambda: served(net, name), "Caddy gets a certificate", 120)
        net.restart_killed()
        first = served(net, name)
        net.kill_leader_at(name)
        net.ask("POST", "pki/revoke", {"serial_number": f"{first.serial_number:040x}"})
        eventually(lambda: served(net, name) not in (None, first), "Caddy replaces a certificate that was revoked", 180)
        net.restart_killed()
        net.judge(next(net.folder.glob(f"**/{name}.crt")).read_bytes(), name)
    except SystemExit:
        print(log.read_text())
        raise
    finally:
        caddy.kill()


with network() as own_network:
    lego_uses_each_challenge(own_network)
    if (PROGRAMS / "caddy/wanted").exists():
        caddy_follows_the_renewal_information(own_network)
    else:
        print("SKIPPED: `make test-all` installs Caddy from conda-forge, and has not done so here")
