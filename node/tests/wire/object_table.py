"""Every type of object, crossed with every way to lose it and to get it back. Each cell uses the object.

The arguments are the registered types, as `OWNER:PATTERN`: each needs a row in `object_rows.py`.
"""

import re
import sys
from collections.abc import Callable

from object_rows import Row, Use, make_all
from table_outside import PASSWORD
from tables import (
    SNAPSHOT,
    Refused,
    Table,
    Wrong,
    attempt,
    backup,
    call,
    read,
    require,
    write,
)
from wire import equal

TABLE = Table()


class Subject:
    """Each column finds the object as it was at first, and leaves it so."""

    def __init__(self, row: Row) -> None:
        self.row, self.path, self.first = row, row.path, row.use()
        require(self.first, f"{self.path} does not work")
        self.newer: Use = lambda: True
        self.is_spoiled = False

    def is_back(self) -> None:
        seen = self.row.use()
        require(seen == self.first, f"it gives {seen!r}, and at first {self.first!r}")
        require(self.newer(), "a key that is newer than the backup is lost")

    def is_changed(self) -> None:
        require(attempt(self.row.use) != self.first, "it works as at first")

    def overwrite(self) -> None:
        self.row.overwrite()
        self.is_changed()

    def delete(self, query: str = "") -> None:
        call("DELETE", self.path + query)
        self.is_changed()

    def untrash(self, **fields: bool) -> None:
        write(f"sys/trash/restore/{self.path}", **fields)
        self.is_back()

    def restore_only(self, saved: bytes) -> None:
        call("POST", f"{SNAPSHOT}-part/{self.path}", saved)
        self.is_back()

    def renew(self) -> None:
        self.newer = self.row.renew()
        self.is_back()

    def roll_back(self) -> None:
        version = read(f"sys/history/versions/{self.path}")["current_version"]
        self.overwrite()
        for below in (self.row.below, *self.row.aliases):
            last = read(f"sys/history/versions/{self.path.removesuffix(self.row.below)}{below}")["versions"][-1]
            require(last["version"] > version and last["by"], f"the history at {below} ends with {last}")
        diff = read(f"sys/history/diff/{self.path}?from={version}&to={last['version']}")
        require(diff["changes"], "the diff is empty")
        require(PASSWORD not in str([diff, read(f"sys/history/versions/{self.path}?version={version}")]), "the history shows a password")
        write(f"sys/history/rollback/{self.path}", version=version)
        self.is_back()

    def protect(self, path: str) -> None:
        losses = [lambda: call("DELETE", self.path), lambda: call("DELETE", f"{self.path}?purge=true")]
        write(f"sys/protected/{path}")
        for lose in filter(None, [*losses, self.row.is_key and self.row.overwrite]):
            refuses(lose, "protect")
        call("DELETE", f"sys/protected/{path}")
        self.is_back()

    def is_restored_after_deletion(self) -> None:
        if self.row.grants_access:
            self.is_changed()
            self.untrash()
        else:
            self.is_back()


def refuses(action: Use, words: str) -> None:
    try:
        action()
    except Refused as refusal:
        require(words in str(refusal), f"it is refused for another reason: {refusal}")
    else:
        raise Wrong("it is not refused")


def has_row(registered: str, rows: list[Row]) -> bool:
    owner, _, pattern = registered.partition(":")
    return any(re.fullmatch(re.sub(r"\{.*?\}", "[^/]+", pattern), path) for row in rows if row.owner == owner for path in (row.below, *row.aliases))


def main(registered: list[str]) -> None:
    rows = make_all()
    equal([one for one in registered if not has_row(one, rows)], [], "types without a row")
    subjects, saved = [Subject(row) for row in rows], backup()

    def column(name: str, applies: Callable[[Row], object], play: Callable[[Subject], object]) -> None:
        for subject in subjects:
            if applies(subject.row) and not subject.is_spoiled:
                with TABLE.cell(subject.path, name):
                    # After a wrong cell, the rest of its row would only repeat that.
                    subject.is_spoiled = True
                    play(subject)
                    subject.is_spoiled = False

    def deletable(row: Row) -> bool:
        return row.can_delete

    def versioned(row: Row) -> bool:
        return not row.is_key

    column("delete", lambda row: not row.can_delete, lambda one: refuses(lambda: call("DELETE", one.path), ": 405"))
    column("purge, restore -only", deletable, lambda one: (one.delete("?purge=true"), one.restore_only(saved)))
    column("newer keys", lambda row: row.renew, Subject.renew)
    column("overwrite, restore -only", versioned, lambda one: (one.overwrite(), one.restore_only(saved)))
    column("overwrite, rollback", versioned, Subject.roll_back)
    column("overwrite, trash restore", lambda row: row.is_key and row.overwrite, lambda one: (one.overwrite(), one.untrash(force=True)))
    column("delete, trash restore", deletable, lambda one: (one.delete(), one.untrash()))
    column("protect", lambda row: row.can_delete and not row.is_collective, lambda one: one.protect(one.path))
    column("protect its mount", lambda row: row.can_delete and row.mount and (row.is_key or row.has_password), lambda one: one.protect(one.row.mount))
    column("overwrite", versioned, Subject.overwrite)
    call("POST", SNAPSHOT, saved)
    column("overwrite, restore", lambda _: True, Subject.is_back)
    column("delete", deletable, Subject.delete)
    call("POST", SNAPSHOT, saved)
    column("delete, restore", deletable, Subject.is_restored_after_deletion)
    TABLE.end()


if __name__ == "__main__":
    main(sys.argv[1:])
