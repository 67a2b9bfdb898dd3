"""Every type of credential is withdrawn in every way at a site that is then lost. The advice must end the same ones, and no others."""

from credential_rows import prepare
from credential_table import TABLE, Column, delete, delete_and_offboard, disable, leak, nothing, offboard, revoke
from lost_sites import beyond_the_cut, follow_advice
from tables import SNAPSHOT, backup, call, command


def main() -> None:
    prepare()
    actions = {"rita": revoke, "leon": leak, "otto": offboard, "dina": disable, "dean": delete, "gwen": delete_and_offboard, "nora": nothing}
    columns, saved = [Column(name, 3) for name in actions], backup()
    with beyond_the_cut():
        for column, action in zip(columns, actions.values(), strict=True):
            action(column)
        Column("newt", 1)
    follow_advice(TABLE)
    command("operator", "activate")
    for column in columns:
        column.judge("advice")
    TABLE.end()


if __name__ == "__main__":
    main()
