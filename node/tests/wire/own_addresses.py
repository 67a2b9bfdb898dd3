"""Nodes take their addresses and certificate names from their entries in the list, and found nothing while a cluster port is silent."""

import ssl

from basics import check, equal, free_port
from hosts import CONCLAVE, FIRST_LOGIN, Host, listed, new_folder, static_seal

folder = new_folder()
hosts = n1, n2, n3 = [Host(folder, f"n{number}", "https") for number in (1, 2, 3)]


def list_in(network: str) -> None:
    for number, host in enumerate(hosts, 1):
        host.url = f"https://{network}.{number}:{host.port}"
        host.addresses = ["--api-listen", f"0.0.0.0:{host.port}", "--cluster-listen", f"0.0.0.0:{host.cluster_port}"]
    n1.config.write_text(listed(*(host.url for host in hosts)) + static_seal(1) + FIRST_LOGIN)


def addresses() -> list[tuple[str, str]]:
    members = n1.insist("GET", "sys/cluster/members", token=token)["data"]["members"]
    return [(member["api_addr"], member["cluster_addr"]) for member in sorted(members, key=lambda member: member["id"])]


def as_listed(network: str) -> list[tuple[str, str]]:
    return [(host.url, f"{network}.{number}:{host.cluster_port}") for number, host in enumerate(hosts, 1)]


list_in("127.0.7")
nowhere = f"127.0.0.1:{free_port()}"
n1.start()
n2.start()
n3.start("--cluster-addr", nowhere)
n1.until(lambda: n1.status().get("initialized") or f"cannot reach {nowhere}" in str(n1.status()), "it does not name the silent port")
check(not n1.status()["initialized"], "a cluster was founded beside a silent port")
# n1 may have spoken before n2 has started and found its entry.
n2.until(n2.status, "it does not start")
n2.until(lambda: "Initialized" in n2.run(CONCLAVE, "status", code=2), "an empty node's certificate has its listed name")
n3.stop()
explicit = f"127.0.0.1:{n3.cluster_port}"
n3.start("--cluster-addr", explicit)
n1.serves()
token = n1.log_in()
n1.has_voters(3, token)
equal(addresses(), [*as_listed("127.0.7")[:2], (n3.url, explicit)], "the members' addresses")
for host in hosts:
    host.serves()
    host.run(CONCLAVE, "status")

# The list changes. n2 is as a member of an earlier release, which did not follow it.
for host in hosts:
    host.stop()
list_in("127.0.8")
(n2.data / "listed-as").unlink()
n2.addresses = ["--api-listen", f"127.0.8.2:{n2.port}", "--cluster-listen", f"127.0.7.2:{n2.cluster_port}"]
for host in hosts:
    host.start()
n1.serves()
n1.until(lambda: addresses()[::2] == as_listed("127.0.8")[::2], "the members do not follow the list")
n3.until(lambda: bytes([127, 0, 8, 3]) in ssl.PEM_cert_to_DER_cert((n3.data / "tls/node.pem").read_text()), "its certificate is not renewed")
n3.serves()
n3.run(CONCLAVE, "status")
check(not (n2.data / "listed-as").exists(), "an earlier member has taken its entry")
