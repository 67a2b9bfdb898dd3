"""A promoted site is production before it is activated: leases are renewed, backups made, passwords checked and CRLs signed."""

import subprocess

from databases import PostgreSql
from lost_sites import SECOND, beyond_the_cut
from tables import FOLDER, PATIENCE_S
from wire import NODES, bao_write, check, conclave, equal, eventually, request


def crl_number(node: int) -> int:
    pem = conclave("read", "-field=certificate", "pki/cert/crl", node=node)
    return int(subprocess.check_output(["openssl", "crl", "-noout", "-crlnumber"], input=pem, text=True).split("=")[1], 16)


def main() -> None:
    server = PostgreSql()
    conclave("secrets", "enable", "-path=db", "database")
    bao_write(NODES[0], "db/config/shop", server.settings())
    bao_write(NODES[0], "db/roles/app", {"db_name": "shop", "creation_statements": server.create, "default_ttl": "1h"})
    for name in ("rotated", "same"):
        server.ask(f"CREATE ROLE {name} LOGIN")
        conclave("write", f"db/static-roles/{name}", "db_name=shop", f"username={name}", "rotation_period=24h")
    lease = request(SECOND, "GET", "/v1/db/creds/app").json["lease_id"]
    conclave("pki", "init", "example.com")

    def while_alone() -> None:
        def is_refused_with_remedy() -> bool:
            answer = request(SECOND, "GET", "/v1/db/static-creds/rotated")
            check(answer.status >= 500, "the outdated password was handed out")
            return b"conclave write -f db/rotate-role/rotated" in answer.body

        eventually(is_refused_with_remedy, "the password is not checked", PATIENCE_S)
        eventually(lambda: request(SECOND, "GET", "/v1/db/static-creds/same").status == 200, "a password that works is withheld", 20)
        conclave("write", "-f", "db/rotate-role/rotated", node=1)
        password = request(SECOND, "GET", "/v1/db/static-creds/rotated").json["data"]["password"]
        check(server.can_log_in("rotated", password), "the new password")
        conclave("lease", "renew", lease, node=1)
        eventually(lambda: crl_number(1) > lost_number, "the CRL's number has gone back", PATIENCE_S)
        schedule = "/v1/sys/storage/raft/snapshot-auto/{}/hourly"
        made = request(SECOND, "POST", schedule.format("config"), {"interval": "1h", "storage_type": "local", "path_prefix": str(FOLDER / "backups")})
        check(made.status < 300, f"a schedule: {made.body!r}")
        eventually(lambda: any(FOLDER.glob("backups/*.snap")), "no backup is made", PATIENCE_S)
        equal(request(SECOND, "GET", "/v1/sys/hold").json["data"]["promoted"], True, "the hold")

    with beyond_the_cut(while_alone):
        conclave("write", "-f", "db/rotate-role/rotated")
        conclave("read", "pki/crl/rotate")
        lost_number = crl_number(0)


if __name__ == "__main__":
    main()
