"""Key shares and root tokens that are encrypted to PGP keys: a real `gpg` makes the keys, and decrypts what it is sent."""

import base64
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from wire import (
    CLUSTER,
    NODES,
    bao,
    bao_json,
    check,
    conclave,
    equal,
    eventually,
    free_port,
    request,
)

# By name: the algorithms of the primary key and of its subkey. Without one, the primary key encrypts.
KINDS = {
    "curve": ("ed25519", "cv25519"),
    "rsa": ("rsa2048", "rsa3072"),
    "nist": ("nistp256", "nistp256"),
    "large": ("nistp521", "nistp521"),
    "mixed": ("nistp384", "nistp384"),
    "single": ("rsa2048", None),
}


class Keyring:
    """A gpg of its own, with the private keys of all holders."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def run(self, *arguments: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        command = ["gpg", "--homedir", str(self.folder), "--batch", "--pinentry-mode", "loopback", "--passphrase", "", *arguments]
        done = subprocess.run(command, input=given, capture_output=True, timeout=120, check=False)
        equal(done.returncode, 0, f"gpg {' '.join(arguments)}: {done.stderr.decode()}")
        return done

    def make(self, name: str, primary: str, subkey: str | None, *options: str, lifetime: str = "never") -> None:
        usage = "sign,encr" if primary.startswith("rsa") and not subkey else "sign"
        self.run(*options, "--quick-generate-key", f"{name}@example.com", primary, usage, lifetime)
        if subkey:
            self.run(*options, "--quick-add-key", self.fingerprint(name), subkey, "encr", "never")

    def fingerprints(self, name: str) -> list[str]:
        """Of the primary key, and of its subkeys in the order in which they were made."""
        lines = self.run("--with-colons", "--list-keys", f"<{name}@example.com>").stdout.decode().splitlines()
        return [line.split(":")[9].lower() for line in lines if line.startswith("fpr:")]

    def fingerprint(self, name: str) -> str:
        return self.fingerprints(name)[0]

    def file(self, name: str, form: str = "binary") -> str:
        how = {"armour": ["--armor", "--export"], "private": ["--export-secret-keys"]}.get(form, ["--export"])
        exported = self.run(*how, self.fingerprint(name)).stdout
        path = self.folder / f"{name}.{form}"
        path.write_bytes(base64.encodebytes(exported) if form == "base64" else exported)
        return str(path)

    def decrypt(self, text: str, name: str, subkey: int = -1) -> str:
        """The text in a message, which must be whole, and for this holder's subkey."""
        done = self.run("--status-fd", "2", "--decrypt", given=base64.b64decode(text))
        status = done.stderr.decode().lower()
        check(f"enc_to {self.fingerprints(name)[subkey][-16:]}" in status and "goodmdc" in status, f"for {name}: {status}")
        return done.stdout.decode()


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        keyring = Keyring(Path(folder))
        try:
            for name, (primary, subkey) in KINDS.items():
                keyring.make(name, primary, subkey)
            initialised(keyring)
            initialised_with_recovery_keys(keyring)
            refused(keyring)
            shares = rekeyed(keyring, CLUSTER["unseal_keys"][:3])
            root_tokens(keyring, shares)
            for command in ("rotate-keys", "rekey"):
                shares = verified_by_bao(keyring, command, shares)
        finally:
            subprocess.run(["gpgconf", "--homedir", folder, "--kill", "gpg-agent"], check=False)


def operator(command: str, *arguments: str, node: int = 0, **variables: str) -> Any:
    return json.loads(conclave("operator", command, "-format=json", *arguments, node=node, **variables))


def submit(command: str, nonce: str, shares: list[str]) -> Any:
    """Each share goes to another node; the last answer."""
    return [operator(command, f"-nonce={nonce}", share, node=number % 3) for number, share in enumerate(shares)][-1]


def refused(keyring: Keyring) -> None:
    keyring.make("signer", "ed25519", None)
    keyring.make("small", "rsa1024", None)
    keyring.make("expired", "ed25519", "cv25519", "--faked-system-time", "20200101T000000!", lifetime="1y")
    keyring.make("revoked", "ed25519", "cv25519")
    revocation = keyring.folder / "openpgp-revocs.d" / f"{keyring.fingerprint('revoked').upper()}.rev"
    keyring.run("--import", given=revocation.read_bytes().replace(b":-----BEGIN", b"-----BEGIN"))
    for name, why in (("signer", "no subkey for encryption"), ("small", "2048 bits"), ("expired", "has expired"), ("revoked", "is revoked")):
        said = conclave("operator", "generate-root", "-init", f"-pgp-key={keyring.file(name)}", code=2)
        check(why in said, f"{name}: {said}")
    said = conclave("operator", "generate-root", "-init", f"-pgp-key={keyring.file('curve', 'private')}", code=1)
    check("private key" in said, said)
    check(not operator("generate-root", "-status")["started"], "nothing has begun")


def rekeyed(keyring: Keyring, old: list[str]) -> list[str]:
    """One share for each kind of key, and all are needed."""
    files = [keyring.file(name, ("binary", "armour", "base64")[number % 3]) for number, name in enumerate(KINDS)]
    begun = operator("rekey", "-init", f"-key-shares={len(KINDS)}", f"-key-threshold={len(KINDS)}", f"-pgp-keys={','.join(files)}", "-backup")
    equal(begun["pgp_fingerprints"], [keyring.fingerprint(name) for name in KINDS], "the holders")
    made = submit("rekey", begun["nonce"], old)
    equal([bytes.fromhex(share) for share in made["keys"]], [base64.b64decode(share) for share in made["keys_base64"]], "both encodings")
    kept = {keyring.fingerprint(name): [share] for name, share in zip(KINDS, made["keys_base64"], strict=True)}
    equal(operator("rekey", "-backup-retrieve", node=1)["keys_base64"], kept, "the backup")
    equal(request(NODES[2]["api_addr"], "GET", "/v1/sys/rekey/backup", token=None).status, 403, "the backup without a token")
    conclave("operator", "rekey", "-backup-delete")
    check("no backed-up keys" in conclave("operator", "rekey", "-backup-retrieve", code=2), "the backup is gone")
    return [keyring.decrypt(share, name) for name, share in zip(KINDS, made["keys_base64"], strict=True)]


def expect_root(token: str, address: str = NODES[-1]["api_addr"]) -> None:
    equal(request(address, "GET", "/v1/auth/token/lookup-self", token=token).json["data"]["policies"], ["root"], "the token's policies")


def root_tokens(keyring: Keyring, shares: list[str]) -> None:
    # The newest subkey is revoked, so the one before it must be used.
    keyring.make("careful", "ed25519", "cv25519", "--faked-system-time", "20200101T000000!")
    keyring.run("--quick-add-key", keyring.fingerprint("careful"), "cv25519", "encr", "never")
    keyring.run("--command-fd", "0", "--edit-key", keyring.fingerprint("careful"), given=b"key 2\nrevkey\ny\n0\n\ny\nsave\n")
    begun = operator("generate-root", "-init", f"-pgp-key={keyring.file('careful', 'armour')}")
    equal((begun["pgp_fingerprint"], begun["otp"]), (keyring.fingerprint("careful"), ""), "the recipient")
    expect_root(keyring.decrypt(submit("generate-root", begun["nonce"], shares)["encoded_token"], "careful", subkey=1))
    # As long as the passwords of Vault and of OpenBao.
    for otp in ("v" * 28, "b" * 26):
        encoded = submit("generate-root", operator("generate-root", "-init", f"-otp={otp}")["nonce"], shares)["encoded_token"]
        expect_root(bao(NODES[0], "operator", "generate-root", f"-decode={encoded}", f"-otp={otp}").strip())


def verified_by_bao(keyring: Keyring, command: str, shares: list[str]) -> list[str]:
    rotate = ("operator", command)
    nonce = bao_json(NODES[0], *rotate, "-init", "-key-shares=1", "-key-threshold=1", f"-pgp-keys={keyring.file('rsa')}", "-backup", "-verify")["nonce"]
    made = [bao_json(NODES[1], *rotate, f"-nonce={nonce}", share) for share in shares][-1]
    share = keyring.decrypt(made["keys_base64"][0], "rsa")
    bao(NODES[2], *rotate, "-verify", f"-nonce={made['verification_nonce']}", share)
    check(made["keys_base64"][0] in bao(NODES[0], *rotate, "-backup-retrieve", form="json"), "the backup of verified shares")
    return [share]


@contextmanager
def new_node(folder: Path, *flags: str) -> Iterator[str]:
    """A node that is not initialised; its address."""
    folder.mkdir()
    api, cluster = free_port(), free_port()
    address = f"http://127.0.0.1:{api}"
    where = [f"--data-dir={folder / 'data'}", f"--api-listen=127.0.0.1:{api}", f"--cluster-listen=127.0.0.1:{cluster}"]
    with (folder / "log").open("wb") as log:
        server = subprocess.Popen([os.environ["CONCLAVE"], "server", "--tls-disable", *where, *flags], stdout=log, stderr=log)
    try:
        eventually(lambda: answers(address), "the node does not answer")
        yield address
    finally:
        server.kill()
        server.wait()


def answers(address: str) -> bool:
    try:
        return request(address, "GET", "/v1/sys/init").status == 200
    except OSError:
        return False


def initialised(keyring: Keyring) -> None:
    with new_node(keyring.folder / "shamir") as address:
        two, files = ("-key-shares=2", "-key-threshold=2"), f"{keyring.file('curve')},{keyring.file('rsa', 'base64')}"
        for wrong, why in ((f"-pgp-keys={keyring.file('curve')}", "incorrect number"), (f"-recovery-pgp-keys={files}", "not applicable")):
            check(why in conclave("operator", "init", *two, wrong, code=2, BAO_ADDR=address), why)
        made = operator("init", *two, f"-pgp-keys={files}", f"-root-token-pgp-key={keyring.file('nist')}", BAO_ADDR=address)
        for name, share in zip(("curve", "rsa"), made["unseal_keys_b64"], strict=True):
            status = operator("unseal", keyring.decrypt(share, name), BAO_ADDR=address)
        check(not status["sealed"], "the shares unseal")
        expect_root(keyring.decrypt(made["root_token"], "nist"), address)


def initialised_with_recovery_keys(keyring: Keyring) -> None:
    key = keyring.folder / "static.key"
    key.touch(mode=0o600)
    key.write_bytes(os.urandom(32))
    with new_node(keyring.folder / "static", f"--seal-key-file={key}") as address:
        made = operator("init", "-recovery-shares=1", "-recovery-threshold=1", f"-recovery-pgp-keys={keyring.file('curve')}", BAO_ADDR=address)
        at = {"BAO_ADDR": address, "BAO_TOKEN": made["root_token"]}
        one = ("-key-shares=1", "-key-threshold=1", f"-pgp-keys={keyring.file('rsa')}", "-backup")
        nonce = operator("rekey", "-target=recovery", "-init", *one, **at)["nonce"]
        new = operator("rekey", "-target=recovery", f"-nonce={nonce}", keyring.decrypt(made["recovery_keys_b64"][0], "curve"), **at)
        kept = operator("rekey", "-target=recovery", "-backup-retrieve", **at)
        equal(kept["keys"], {keyring.fingerprint("rsa"): new["keys"]}, "the backup of the recovery keys")


if __name__ == "__main__":
    main()
