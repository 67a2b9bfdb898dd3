"""Every type of credential is withdrawn in every way at a site that is then lost. Its return and the advice must end the same ones, and no others."""

from credential_rows import ROWS, prepare
from credential_table import (
    TABLE,
    Column,
    delete,
    delete_and_offboard,
    disable,
    leak,
    nothing,
    offboard,
    revoke,
)
from lost_sites import beyond_the_cut, follow_advice
from tables import SNAPSHOT, backup, call, command
from wire import equal

# The list names these, but has no command for them: it takes a password, the credential itself, or a decision about a key.
BY_HAND = ["own password", "password of another user", "unstored certificate", "exported transit key", "exported ca key", "totp seed"]
LEFT = ["user", "user", "revocations of X.509 certificates", "key", "issuer", "key"]


def main() -> None:
    prepare()
    actions = {"rita": revoke, "leon": leak, "otto": offboard, "dina": disable, "dean": delete, "gwen": delete_and_offboard, "nora": nothing}
    columns, saved = [Column(name, 3) for name in actions], backup()
    with beyond_the_cut():
        for column, action in zip(columns, actions.values(), strict=True):
            action(column)
        Column("newt", 1)
    left = [change for change in follow_advice(TABLE) if change["class"] in ("revocation", "key") and "newt" not in change["path"]]
    equal(sorted(change["type"] for change in left), sorted(LEFT), f"what is left of {left}")
    for name in BY_HAND:
        columns[0].credentials[name][0].revoke()
    command("operator", "activate")
    for column in columns:
        column.judge("advice")
    call("POST", SNAPSHOT, saved)
    for column in columns:
        column.works |= {row.name: None for row in ROWS if row.is_transient and column.works[row.name]}
        column.judge("restore")
    TABLE.end()


if __name__ == "__main__":
    main()
