"""Each kind of certificate at each place that verifies one, in Conclave or in OpenBao: `trust.py CONCLAVE|BAO [PLACE]...`.

Both must accept and refuse the same, and Conclave must say why. database_kinds.py has TLS with real databases.
"""

import base64
import contextlib
import json
import ssl
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from basics import check, free_port
from trust_kinds import WRONG_NAME, Kind, kinds
from trust_servers import LIMIT_S, Probe, Product, ask, listener, wait_for

# A visit makes a product connect to a probe. It yields what reads the product's message.
Visit = Iterator[Callable[[], str]]


def command(product: Product, kind: Kind, probe: Probe) -> Visit:
    with product.running("read", f"-address=https://{probe.address}", f"-ca-cert={kind.trusted}", "sys/health") as (_, log):
        yield log


def agent(product: Product, kind: Kind, probe: Probe) -> Visit:
    login = {"method": [{"type": "token_file", "config": {"token_file_path": "token"}}],
             "sink": [{"type": "file", "config": {"path": "sink"}}]}
    config = {"vault": {"address": f"https://{probe.address}", "ca_cert": str(kind.trusted)}, "auto_auth": login}
    with product.running("agent", "-config=config.json", config=config) as (_, log):
        yield log


def seal(product: Product, kind: Kind, probe: Probe) -> Visit:
    port = free_port()
    transit = {"address": f"https://{probe.address}", "tls_ca_cert": str(kind.trusted), "token": "token", "key_name": "key",
               "mount_path": "transit", "disable_renewal": "true"}
    with product.server(port, seal={"transit": transit}):
        _, message = ask(port, "sys/init", {"recovery_shares": 1, "recovery_threshold": 1})
        yield lambda: message


def join(product: Product, kind: Kind, probe: Probe) -> Visit:
    leader = {"leader_api_addr": f"https://{probe.address}", "leader_ca_cert_file": str(kind.trusted)}
    with product.server(free_port(), storage={"raft": {"path": "data", "node_id": "n2", "retry_join": [leader]}}) as log:
        yield log


def oidc(product: Product, kind: Kind, probe: Probe) -> Visit:
    # A failure is remembered for a second by its URL, and a probe may get the port of the one before it.
    url = f"https://{probe.address}/{uuid.uuid4()}"
    message = product.write("auth/jwt/config", oidc_discovery_url=url, oidc_discovery_ca_pem=kind.trusted.read_text())
    yield lambda: message


def kubernetes(product: Product, kind: Kind, probe: Probe) -> Visit:
    mount = f"auth/kubernetes-{kind.key.stem}"
    product.write(f"sys/{mount}", type="kubernetes")
    product.write(f"{mount}/config", kubernetes_host=f"https://{probe.address}", kubernetes_ca_cert=kind.trusted.read_text(),
                  disable_local_ca_jwt=True)
    product.write(f"{mount}/role/app", bound_service_account_names="app", bound_service_account_namespaces="shop")
    claims = {"sub": "system:serviceaccount:shop:app", "iat": 1, "exp": 2**32,
              "kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "app", "uid": "1"}}}
    parts = (base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in ({"alg": "RS256"}, claims, "signed"))
    message = product.write(f"{mount}/login", role="app", jwt=".".join(parts))
    yield lambda: message
    # A stranger is told nothing. The log has the reason, though not for each failure.
    if product.is_ours and kind.fault:
        wait_for(lambda: "its certificate" in product.log(), product.log)


def audit(scheme: str, device: str) -> Callable[[Product, Kind, Probe], Visit]:
    def visit(product: Product, kind: Kind, probe: Probe) -> Visit:
        name = f"{device}-{kind.key.stem}-device"
        options = {"address": scheme + probe.address, "ca_pem": kind.trusted.read_text(), "required": "false"}
        message = product.write(f"sys/audit/{name}", type=device, options=options)
        yield lambda: message + "\n".join(line for line in product.log().splitlines() if name in line)
        ask(product.port, f"sys/audit/{name}", token=product.token, method="DELETE")
    return visit


def database(**settings: str) -> Callable[[Product, Kind, Probe], Visit]:
    def visit(product: Product, kind: Kind, probe: Probe) -> Visit:
        filled = {name: value.format(port=probe.port, file=kind.trusted, pem=kind.trusted.read_text()) for name, value in settings.items()}
        message = product.write(f"database/config/{probe.port}", plugin_name=f"{probe.protocol}-database-plugin", **filled)
        yield lambda: message
    return visit


@dataclass
class Place:
    """One where the product is the client."""

    visit: Callable[[Product, Kind, Probe], Visit]
    protocol: str = "http"
    # "name", "chain" or "nothing".
    verifies: str = "name"
    is_in_openbao: bool = True
    explains: bool = True
    version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3

    def __call__(self, product: Product, kind: Kind) -> str:
        """What is wrong; empty: nothing."""
        if not (product.is_ours or self.is_in_openbao):
            return ""
        fault = {"name": kind.fault, "chain": chain_fault(kind), "nothing": ""}[self.verifies]
        # TLS 1.2 allows only the curves of the client's key exchange, and rustls has none by P-521.
        if product.is_ours and (kind.name, self.version) == ("P-521", ssl.TLSVersion.TLSv1_2):
            fault = "curve in common"
        with (contextlib.closing(Probe(kind, self.protocol, self.version)) as probe,
              contextlib.contextmanager(self.visit)(product, kind, probe) as message):
            wait_for(probe.verdicts.qsize, message)
            if wrong := difference(probe.verdicts.get(), fault, message()):
                return wrong
            if product.is_ours and self.explains:
                wait_for(lambda: fault in message(), lambda: f"{message()}\n{kind.name}: no {fault!r}")
        return ""


def chain_fault(kind: Kind) -> str:
    return "" if kind.fault.startswith(WRONG_NAME) else kind.fault


def difference(is_accepted: bool, fault: str, message: str) -> str:
    return "" if is_accepted != bool(fault) else f"{'accepted' if is_accepted else 'refused'}: {message[-300:]}"


def listening(product: Product, kind: Kind) -> str:
    """A listener presents any certificate, and lets in the clients that `tls_client_ca_file` vouches for."""
    open_port, port = free_port(), free_port()
    demands = listener(port, product.own, tls_require_and_verify_client_cert=True, tls_client_ca_file=str(kind.trusted))
    with product.server(free_port(), listener(open_port, kind), demands) as log:
        if ask(open_port, "sys/seal-status", kind=kind)[0] != 200 or ask(port, "sys/seal-status")[0]:
            return f"a listener is closed to all, or open to all: {log()[-300:]}"
        status, message = ask(port, "sys/seal-status", kind=kind)
        return difference(status == 200, chain_fault(kind), message)


def login(product: Product, kind: Kind) -> str:
    message = product.write(f"auth/cert/certs/{kind.key.stem}", certificate=kind.trusted.read_text())
    server = f"-address=https://127.0.0.1:{product.port}", f"-ca-cert={product.own.trusted}"
    client = f"-client-cert={kind.chain}", f"-client-key={kind.key}"
    with product.running("write", *server, *client, "auth/cert/login", f"name={kind.key.stem}") as (process, log):
        return difference(process.wait(LIMIT_S) == 0, chain_fault(kind), message + log())


POSTGRESQL = "postgresql://user:password@127.0.0.1:{port}/shop?sslmode="
MYSQL = "user:password@tcp(127.0.0.1:{port})/"
PLACES: dict[str, Callable[[Product, Kind], str]] = {
    "command": Place(command),
    "agent": Place(agent),
    "seal": Place(seal),
    "join": Place(join),
    # Before other places write to the log.
    "kubernetes": Place(kubernetes, explains=False),
    "oidc": Place(oidc),
    "oidc-tls-1.2": Place(oidc, version=ssl.TLSVersion.TLSv1_2),
    "audit-http": Place(audit("https://", "http"), is_in_openbao=False),
    "audit-socket": Place(audit("tls:", "socket"), is_in_openbao=False),
    "postgresql": Place(database(connection_url=POSTGRESQL + "verify-full&sslrootcert={file}"), "postgresql"),
    "postgresql-verify-ca": Place(database(connection_url=POSTGRESQL + "verify-ca&sslrootcert={file}"), "postgresql", "chain"),
    "postgresql-require": Place(database(connection_url=POSTGRESQL + "require"), "postgresql", "nothing"),
    "mysql": Place(database(connection_url=MYSQL, tls_ca="{pem}"), "mysql"),
    "mysql-skip-verify": Place(database(connection_url=MYSQL + "?tls=skip-verify"), "mysql", "nothing"),
    "valkey": Place(database(host="127.0.0.1", port="{port}", username="user", password="password", tls="true", ca_cert="{pem}"), "valkey"),
    "listener": listening,
    "login": login,
}


def findings(product: Product, rows: list[Kind]) -> Iterator[str]:
    with product.server(product.port) as log, ThreadPoolExecutor(6) as pool:
        product.initialize(log)
        for path in ("auth/jwt", "auth/cert", "mounts/database"):
            product.write(f"sys/{path}", type=path.split("/")[1])
        for name in sys.argv[2:] or PLACES:
            for kind, wrong in zip(rows, pool.map(PLACES[name], [product] * len(rows), rows), strict=True):
                if wrong:
                    yield f"{product.name} at {name}, {kind.name}: {wrong}"


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        rows = kinds(Path(folder))
        wrong = list(findings(Product(sys.argv[1], rows[0]), rows))
    check(not wrong, "\n".join(wrong))


if __name__ == "__main__":
    main()
