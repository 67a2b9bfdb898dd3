"""Uses transit through `bao` and hvac at every node: two of three are followers. `openssl` checks the signatures, and keys move to
OpenBao and back, where their ciphertexts and signatures stay valid.
"""

import base64
import subprocess
import tempfile
from pathlib import Path

import hvac

from same_answers import OpenBao
from wire import CA_CERT, NODES, TOKEN, bao, bao_json, check, equal, request

TEXT = b"4111 1111 1111 1111"
ENCODED = base64.b64encode(TEXT).decode()
SHARED = ("aes128-gcm96", "aes256-gcm96", "chacha20-poly1305", "xchacha20-poly1305")
RSA = ("rsa-2048", "rsa-3072", "rsa-4096")
SIGNING = ("ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", *RSA)


def main():
    bao(NODES[0], "secrets", "enable", "transit")
    for number, node in enumerate(NODES):
        by_bao(node, NODES[(number + 1) % 3], f"b{number}")
        by_hvac(*(hvac.Client(url=one["api_addr"], token=TOKEN, verify=CA_CERT or True) for one in (node, NODES[(number + 1) % 3])), f"h{number}")
    openssl_verifies(NODES[1])
    with OpenBao() as openbao:
        keys_move(openbao, NODES[2]["api_addr"])


def by_bao(node, other, name):
    bao(node, "write", "-f", f"transit/keys/{name}")
    first = bao(node, "write", "-field=ciphertext", f"transit/encrypt/{name}", f"plaintext={ENCODED}").strip()
    bao(other, "write", "-f", f"transit/keys/{name}/rotate")
    equal(bao_json(node, "read", f"transit/keys/{name}")["data"]["latest_version"], 2, "versions after a rotation at another node")
    newest = bao(node, "write", "-field=ciphertext", f"transit/rewrap/{name}", f"ciphertext={first}").strip()
    check(newest.startswith("vault:v2:"), f"rewrapped with the latest version: {newest}")
    equal(bao(other, "write", "-field=plaintext", f"transit/decrypt/{name}", f"ciphertext={newest}").strip(), ENCODED, "a decryption elsewhere")
    bao(node, "write", f"transit/keys/{name}/config", "min_decryption_version=2", "min_encryption_version=2")
    bao(other, "write", f"transit/keys/{name}/trim", "min_available_version=2")
    for gone in (node, other):
        check("too old" in bao(gone, "write", f"transit/decrypt/{name}", f"ciphertext={first}", code=2), "a trimmed version opens nothing")
    bao(node, "delete", f"transit/keys/{name}", code=2)
    bao(node, "write", f"transit/keys/{name}/config", "deletion_allowed=true")
    bao(node, "delete", f"transit/keys/{name}")
    bao(other, "read", f"transit/keys/{name}", code=2)


def by_hvac(here, there, name):
    here, there = here.secrets.transit, there.secrets.transit
    here.create_key(name, key_type="ed25519", exportable=True)
    signature = here.sign_data(name, hash_input=ENCODED)["data"]["signature"]
    check(there.verify_signed_data(name, hash_input=ENCODED, signature=signature)["data"]["valid"], "a signature elsewhere")
    equal(list(there.export_key(name, "signing-key")["data"]["keys"]), ["1"], "versions that are exported")
    here.create_key(f"{name}-c", convergent_encryption=True, derived=True)
    context = base64.b64encode(b"customer 7").decode()
    same = {one.encrypt_data(f"{name}-c", plaintext=ENCODED, context=context)["data"]["ciphertext"] for one in (here, there, here)}
    equal(len(same), 1, "ciphertexts of equal texts with a convergent key")
    batch = here.encrypt_data(f"{name}-c", batch_input=[{"plaintext": ENCODED, "context": context}] * 3)["data"]["batch_results"]
    equal({item["ciphertext"] for item in batch}, same, "the same in a batch")
    equal(there.decrypt_data(f"{name}-c", ciphertext=same.pop(), context=context)["data"]["plaintext"], ENCODED, "the text again")
    key = here.generate_data_key(name=f"{name}-c", key_type="plaintext", context=context)["data"]
    equal(there.decrypt_data(f"{name}-c", ciphertext=key["ciphertext"], context=context)["data"]["plaintext"], key["plaintext"], "a data key")
    mac = here.generate_hmac(name, hash_input=ENCODED, algorithm="sha2-512")["data"]["hmac"]
    check(there.verify_signed_data(name, hash_input=ENCODED, hmac=mac, hash_algorithm="sha2-512")["data"]["valid"], "an HMAC elsewhere")
    equal(len(base64.b64decode(here.generate_random_bytes(n_bytes=24)["data"]["random_bytes"])), 24, "random bytes")


def openssl_verifies(node):
    with tempfile.TemporaryDirectory() as folder:
        folder = Path(folder)
        (folder / "text").write_bytes(TEXT)
        for name in SIGNING:
            bao(node, "write", "-f", f"transit/keys/{name}", f"type={name}")
            public = bao_json(node, "read", f"transit/keys/{name}")["data"]["keys"]["1"]["public_key"]
            if name == "ed25519":
                # 32 bytes in base64, with the prefix of such a key (RFC 8410).
                der = bytes.fromhex("302a300506032b6570032100") + base64.b64decode(public)
                public = f"-----BEGIN PUBLIC KEY-----\n{base64.b64encode(der).decode()}\n-----END PUBLIC KEY-----\n"
            (folder / "public.pem").write_text(public)
            for fields, options in ways_to_sign(name):
                signature = sent((node["api_addr"], TOKEN), f"transit/sign/{name}", input=ENCODED, **fields)["signature"]
                (folder / "signature").write_bytes(base64.b64decode(signature.split(":")[2]))
                for file, holds in (("text", True), ("public.pem", False)):
                    done = subprocess.run(["openssl", "pkeyutl", "-verify", "-pubin", "-inkey", "public.pem", "-rawin", "-in", file,
                                           "-sigfile", "signature", *options], cwd=folder, capture_output=True, text=True, check=False)
                    equal(done.returncode == 0, holds, f"openssl verifies {name} with {fields} of {file} ({done.stdout}{done.stderr})")


def ways_to_sign(name):
    """The fields of requests that reach each library, and what openssl must be told of them."""
    if name == "ed25519":
        return [({}, [])]
    pss = ["-pkeyopt", "rsa_padding_mode:pss", "-pkeyopt"]
    paddings = [({}, [*pss, "rsa_pss_saltlen:max"]), ({"salt_length": -1}, [*pss, "rsa_pss_saltlen:digest"]),
                ({"signature_algorithm": "pkcs1v15"}, [])] if name in RSA else [({}, [])]
    return [({"hash_algorithm": f"sha2-{bits}", **fields}, ["-digest", f"sha{bits}", *options])
            for bits in (224, 256, 384, 512) for fields, options in paddings]


def keys_move(openbao, address):
    """Moves keys in both directions, and checks ciphertexts, signatures and HMACs of each server in the other."""
    theirs = (openbao.address, openbao.token)
    ours = (address, TOKEN)
    sent(theirs, "sys/mounts/transit", type="transit")
    for name in (*SHARED, *SIGNING, "hmac", "convergent", "derived", "derived-ed25519"):
        settings = {
            "hmac": {"type": "hmac", "key_size": 32},
            "convergent": {"derived": True, "convergent_encryption": True},
            "derived": {"derived": True, "type": "chacha20-poly1305"},
            "derived-ed25519": {"derived": True, "type": "ed25519"},
        }.get(name, {"type": name})
        context = {"context": ENCODED} if settings.get("derived") else {}
        for number, (source, target) in enumerate(((theirs, ours), (ours, theirs))):
            key = f"{name}-{number}"
            sent(source, f"transit/keys/{key}", exportable=True, allow_plaintext_backup=True, **settings)
            made = []
            for _ in range(2):
                made.append(used(source, key, context, settings))
                sent(source, f"transit/keys/{key}/rotate")
            backup = answered(request(source[0], "GET", f"/v1/transit/backup/{key}", None, source[1]))["backup"]
            sent(target, f"transit/restore/{key}", backup=backup)
            for one in made:
                opened(target, key, context, one)
            # The first server decrypts and verifies what the other one creates now.
            opened(source, key, context, used(target, key, context, settings))


def used(server, key, context, settings):
    """Returns a ciphertext, a signature and an HMAC, as far as the key's type supports them."""
    made = {"hmac": sent(server, f"transit/hmac/{key}", input=ENCODED)["hmac"]}
    key_type = settings.get("type", "aes256-gcm96")
    if key_type in SHARED + RSA:
        made["ciphertext"] = sent(server, f"transit/encrypt/{key}", plaintext=ENCODED, **context)["ciphertext"]
    if key_type in SIGNING:
        made["signature"] = sent(server, f"transit/sign/{key}", input=ENCODED, **context)["signature"]
    return made


def opened(server, key, context, made):
    if "ciphertext" in made:
        equal(sent(server, f"transit/decrypt/{key}", ciphertext=made["ciphertext"], **context)["plaintext"], ENCODED, f"a ciphertext of {key}")
    for name in ("signature", "hmac"):
        if name in made:
            check(sent(server, f"transit/verify/{key}", input=ENCODED, **{name: made[name]}, **context)["valid"], f"a {name} of {key}")


def sent(server, path, **body):
    return answered(request(server[0], "POST", f"/v1/{path}", body, server[1]))


def answered(answer):
    check(answer.status < 300, f"{answer.status} {answer.body.decode()[:300]}")
    return (answer.json or {}).get("data")


if __name__ == "__main__":
    main()
