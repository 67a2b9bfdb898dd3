"""Hundreds of leases end at a PostgreSQL that hangs. Another database's lease is revoked meanwhile, and the trouble is listed."""

from concurrent.futures import ThreadPoolExecutor

from databases import PostgreSql
from wire import NODES, bao, bao_write, conclave, equal, eventually, request

LEASES = 300


def main() -> None:
    hanging, healthy = PostgreSql(), PostgreSql()
    address = NODES[0]["api_addr"]
    bao(NODES[0], "secrets", "enable", "-path=two", "database")
    for name, server, ttl in (("hanging", hanging, "1h"), ("healthy", healthy, "3s")):
        bao_write(NODES[0], f"two/config/{name}", server.settings())
        bao_write(NODES[0], f"two/roles/{name}", {"db_name": name, "creation_statements": server.create, "default_ttl": ttl})
    with ThreadPoolExecutor(4) as pool:
        equal(set(pool.map(lambda _: request(address, "GET", "/v1/two/creds/hanging").status, range(LEASES))), {200}, "credentials")

    hanging.pause()
    bao(NODES[0], "lease", "revoke", "-prefix", "two/creds/hanging")
    equal(request(address, "GET", "/v1/two/creds/healthy").status, 200, "a credential of the other database")
    # One attempt at the hanging database takes 20 seconds.
    eventually(lambda: not healthy.users(), "the healthy database's revocation waits for the other", 15)
    eventually(lambda: "two/creds/hanging" in conclave("lease", "failing"), "the revocations are not listed as failing", 75)
    hanging.resume()
    eventually(lambda: not hanging.users(), "users are left when the database works again", 90)


if __name__ == "__main__":
    main()
