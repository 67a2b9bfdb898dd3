"""Leases end with their token, also if it ends before its time: by an ancestor's expiry, or by a renewal that shortens it."""

import tempfile

from database_access import CREATE_ROLE, Mount, ask
from databases import PostgreSql
from wire import TOKEN, conclave, equal, eventually

SHORT_S, LONG_S = 10, 3600


def child_of(parent: str, ttl_s: int = LONG_S) -> str:
    return str(ask("POST", "auth/token/create", {"policies": ["administrator"], "ttl": ttl_s}, token=parent).json["auth"]["client_token"])


def renew(token: str, increment_s: int) -> None:
    ask("POST", "auth/token/renew-self", {"increment": increment_s}, token=token)


def main() -> None:
    server = PostgreSql()
    mount = Mount(server)
    ask("POST", f"{mount.path}/roles/app", {"db_name": "main", "creation_statements": CREATE_ROLE})

    def users_below(token: str) -> set[str]:
        holders = (token, child_of(child_of(token)))
        return {ask("GET", f"{mount.path}/creds/app", token=holder).json["data"]["username"] for holder in holders}

    # These are due first, so they have been looked at when the others are gone.
    renewed = child_of(TOKEN, SHORT_S)
    kept = users_below(renewed)
    renew(renewed, LONG_S)
    released = child_of(TOKEN, SHORT_S)
    kept |= users_below(child_of(released))
    ask("POST", "auth/token/revoke-orphan", {"token": released})

    users_below(child_of(TOKEN, SHORT_S))
    prolonged = child_of(TOKEN, SHORT_S)
    users_below(prolonged)
    renew(prolonged, SHORT_S + 2)
    shortened = child_of(TOKEN)
    users_below(shortened)
    renew(shortened, 1)

    shortened_after_backup = child_of(TOKEN)
    users_below(shortened_after_backup)
    with tempfile.TemporaryDirectory() as folder:
        conclave("operator", "snapshot", "save", f"{folder}/backup")
        renew(shortened_after_backup, SHORT_S)
        conclave("operator", "snapshot", "restore", f"{folder}/backup")

    eventually(lambda: server.users() <= kept, "the users of ended tokens are dropped", 60)
    equal(server.users(), kept, "the users of tokens that live on")


if __name__ == "__main__":
    main()
