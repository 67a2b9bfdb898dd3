"""Every type of object is changed, deleted and made at a site that is then lost. The advice must have the same effect."""

from collections.abc import Callable

from lost_sites import SAVED, beyond_the_cut, follow_advice, switch_back
from object_rows import make_all
from object_table import TABLE, Subject
from tables import backup, call, command


def column(name: str, subjects: list[Subject], play: Callable[[Subject], object], judge: Callable[[Subject], object]) -> None:
    with beyond_the_cut():
        for subject in subjects:
            play(subject)
    for change in follow_advice(TABLE):
        # The list has no command that deletes a key, or an object whose password the old site has rotated.
        if change["class"] == "key" and change["change"].startswith("deleted"):
            call("DELETE", change["path"])
        elif change["change"].startswith("password"):
            command("delete", "-purge", change["path"])
            command("operator", "snapshot", "restore", f"-only={change['path']}", str(SAVED))
    for subject in subjects:
        with TABLE.cell(subject.path, name):
            judge(subject)
    switch_back()


def main() -> None:
    subjects, saved = [Subject(row) for row in make_all()], backup()
    versioned, deletable = [one for one in subjects if not one.row.is_key], [one for one in subjects if one.row.can_delete and not one.row.is_collective]
    for subject in versioned:
        subject.overwrite()
    column("changed", versioned, lambda one: one.restore_only(saved), Subject.is_back)
    column("deleted", deletable, Subject.delete, Subject.is_changed)
    column("made", deletable, Subject.untrash, Subject.is_back)
    # A key of identity tokens takes no pairs from a backup.
    column("newer keys", [one for one in subjects if one.row.renew and one.row.mount], Subject.renew, Subject.is_back)
    TABLE.end()


if __name__ == "__main__":
    main()
