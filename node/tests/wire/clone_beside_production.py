"""A copy of a single node runs beside production, with a real PostgreSQL: it is held, and changes nothing that production uses.

Arguments: the names of the parts to run.
"""

import time

from basics import check, equal
from databases import PostgreSql
from machines import SCHEDULE, Site, run_parts

# What the clone has is due so soon. Production puts it off before that.
SOON_S = 6
# The leader looks for due work five times a second, and at its schedules each second.
LOOKS_S = 3
DATABASE = PostgreSql()


def clone_does_no_harm(site: Site, static_user: str, as_disk: bool) -> None:
    DATABASE.ask(f"CREATE ROLE {static_user} LOGIN")
    site.mount_database(DATABASE, default_ttl=SOON_S, max_ttl="2h")
    site.schedule("5s", retain=1)
    site.backs_up(0)
    site.ask("POST", "database/static-roles/shop", {"db_name": "main", "username": static_user, "rotation_period": SOON_S})
    leased = site.send("GET", "database/creds/app")
    clone = site.first.copy(as_disk)
    site.ask("POST", "sys/leases/renew", {"lease_id": leased["lease_id"], "increment": 3600})
    site.ask("POST", "database/static-roles/shop", {"rotation_period": "1h"})
    site.ask("POST", "database/rotate-role/shop")
    in_use = [(login["username"], login["password"]) for login in (leased["data"], site.ask("GET", "database/static-creds/shop"))]
    # Production deletes nothing from now on. The clone still has the schedule that keeps one backup.
    site.schedule("24h", retain=7)
    changed = time.time()
    time.sleep(1)
    site.ask("POST", SCHEDULE.format("start"))
    site.backs_up(changed)
    files = site.files()

    clone.start()
    site.unseal(clone)
    clone.serves()
    reason = site.held(at=clone)
    check("copies" in reason and "data ends at" in reason, f"the reason does not say that it is a copy, and when its data ends: {reason}")
    due = {"revocations": 1, "rotations": 1, "more": False}
    clone.until(lambda: site.ask("GET", "sys/hold", at=clone)["waiting"] == due, "its work does not fall due, or does not wait")
    time.sleep(LOOKS_S)

    def is_unharmed(when: str) -> None:
        for login in in_use:
            check(DATABASE.can_log_in(*login), f"production's user {login[0]} is locked out {when}")
        equal(site.ask("GET", "database/static-creds/shop")["password"], in_use[1][1], f"production's password {when}")
        equal(files - site.files(), set(), f"the backups that were deleted {when}")
        check(site.backs_up(0) in site.files(), f"production's last backup is gone {when}")
        equal((site.hold(), site.findings("hold")), (None, []), f"production's hold {when}")
        equal(site.hold(at=clone), reason, f"the clone's hold {when}")

    is_unharmed("beside the clone")
    check(site.findings("hold", at=clone), "the clone's doctor is content")
    clone.stop()
    site.shut_down()
    clone.start()
    site.start()
    site.unseal(clone)
    clone.serves()
    own = site.ask("GET", "database/creds/app")["username"]
    site.first.until(lambda: site.hold() or own not in DATABASE.users(), "production's leases do not expire")
    is_unharmed("after both have restarted")


def copied_files_with_key_shares() -> None:
    clone_does_no_harm(Site(1), "shop", as_disk=False)


def copied_disk_with_a_key_file() -> None:
    clone_does_no_harm(Site(1, key_file=True), "till", as_disk=True)


run_parts(copied_files_with_key_shares, copied_disk_with_a_key_file)
