"""Imports the file storage of a real Vault, and then the difference. OpenBao's snapshots and Vault's are in `moving_stores.py`."""

from basics import equal
from move import Move
from old_server import PROGRAMS, OldServer


def main() -> None:
    move = Move(OldServer("vault", "file"))
    old, here = move.old, move.here

    def bring() -> None:
        old.stop()
        move.run(f"-storage={old.data}")
        old.start()
        verified = move.verify()
        equal(verified["different"] + verified["unknown"], [], "what -verify finds")

    old.mount("files", "kv")
    old.write("files/_folder/_name", {"value": "first"})
    # Its storage key ends in a slash, which the name of its file lacks.
    old.write("identity/oidc/config", {"issuer": "https://vault.example"})
    old.policy("files", {"files/*": ["read"]})
    token = old.write("auth/token/create", {"policies": ["files"]})["client_token"]
    bring()
    equal(here.read("files/_folder/_name", token=token), {"value": "first"}, "the secret, by the old token")
    old.write("auth/token/revoke", {"token": token})
    bring()
    equal(here.status("GET", "files/_folder/_name", token=token), 403, "the token after its revocation there")


if PROGRAMS["vault"]:
    main()
else:
    print("SKIPPED: `make test-all` installs Vault from conda-forge, and has not done so here")
