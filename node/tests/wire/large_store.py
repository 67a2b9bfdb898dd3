"""Makes a snapshot with many secrets and tokens in Vault's format, without a Vault. As a program, it measures their import.

    python large_store.py PROGRAM [--count 100000] [--nodes 3]

It imports the snapshot into a new cluster, and then a later one that lacks one secret and token in a hundred. It needs Linux, the package
`cryptography`, and about 10 KiB of temporary disk space for each of `--count`.
"""

import argparse
import base64
import hashlib
import hmac
import io
import json
import multiprocessing
import os
import subprocess
import tarfile
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from basics import equal
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from measured_cluster import Cluster, temporary_cluster

# The share, the root key and the keyring's key in one: nothing here is secret.
KEY = bytes(range(32))
SHARE = base64.b64encode(KEY).decode()
CIPHER = AESGCM(KEY)
SALT = b"salt"
MOUNT = "secrets-large"
CREATED_S = int(time.time())
TTL_S = 30 * 86400
COUNT_MAX = 2_000_000
IMPORT_S_MAX = 3600


def token_of(number: int) -> str:
    return f"hvs.{number:024}"


def path_of(number: int) -> str:
    return f"team-{number // 1000}/service-{number}"


def password_of(number: int) -> str:
    return hashlib.sha512(b"%d" % number).hexdigest()


def varint(number: int) -> bytes:
    rest = number >> 7
    return bytes([number & 127 | 128]) + varint(rest) if rest else bytes([number])


def field(tag: int, value: bytes | int) -> bytes:
    """Of protobuf."""
    return varint(tag << 3) + varint(value) if isinstance(value, int) else varint(tag << 3 | 2) + varint(len(value)) + value


def text(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def encrypted(value: bytes, associated: str = "") -> bytes:
    nonce = os.urandom(12)
    return nonce + CIPHER.encrypt(nonce, value, associated.encode())


def stored(key: str, value: bytes) -> tuple[str, bytes]:
    return key, b"\0\0\0\1\2" + encrypted(value, key)


def salted(name: str) -> str:
    return hashlib.sha256(SALT + name.encode()).hexdigest()


def token_name(number: int) -> str:
    return "h" + hmac.digest(SALT, token_of(number).encode(), "sha256").hex()


def version_name(number: int) -> str:
    name = salted(f"{path_of(number)}|1")
    return f"{name[:3]}/{name[3:]}"


def entries(numbers: list[int]) -> Iterator[tuple[str, bytes]]:
    """In the order of their keys. Tokens and leases are about as long as Vault's."""

    def many(folder: str, name: Callable[[int], str], value: Callable[[int], bytes]) -> Iterator[tuple[str, bytes]]:
        return (stored(folder + key, value(number)) for key, number in sorted((name(number), number) for number in numbers))

    def mount(path: str, kind: str, **more: object) -> dict[str, object]:
        return {"path": f"{path}/", "type": kind, "uuid": kind, "accessor": f"{kind}_1a", "backend_aware_uuid": "b", "config": {}, **more}

    def common(number: int) -> dict[str, object]:
        unset = {f"unset_field_{index}": None for index in range(14)}
        return {"accessor": f"a{number:023}", "policies": ["default", MOUNT], "display_name": "token", **unset}

    def token(number: int) -> bytes:
        return text({"type": 1, "id": token_of(number), "path": "auth/token/create", "creation_time": CREATED_S, "ttl": TTL_S * 10**9,
                     "namespace_id": "root", "cubbyhole_id": f"c{number:023}", **common(number)})

    def lease(number: int) -> bytes:
        auth = {"lease": TTL_S * 10**9, "renewable": True, "client_token": token_of(number), **common(number)}
        return text({"lease_id": f"auth/token/create/{token_name(number)}", "client_token": token_of(number), "path": "auth/token/create",
                     "auth": auth, "issue_time": issued, "expire_time": expires})

    issued, expires = (time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(CREATED_S + later)) for later in (0, TTL_S))
    created = field(1, CREATED_S)
    history = field(2, field(1, 1) + field(2, field(1, created))) + field(3, 1) + field(5, created) + field(6, created)
    mounts = [mount("sys", "system"), mount("cubbyhole", "cubbyhole"), mount(MOUNT, "kv", options={"version": "2"})]
    yield stored("core/auth", text({"entries": [mount("token", "token")]}))
    yield stored("core/cluster/local/info", text({"id": MOUNT}))
    yield "core/hsm/barrier-unseal-keys", field(1, encrypted(text([SHARE])))
    yield stored("core/index-header-hmac-key", SALT)
    yield stored("core/keyring", text({"Keys": [{"Term": 1, "Value": SHARE}]}))
    yield stored("core/mounts", text({"entries": mounts}))
    yield "core/seal-config", text({"type": "shamir", "secret_shares": 1, "secret_threshold": 1})
    yield from many("logical/kv/b/metadata/", lambda n: salted(path_of(n)), lambda n: field(1, path_of(n).encode()) + history)
    yield stored("logical/kv/b/salt", SALT)
    yield from many("logical/kv/b/versions/", version_name, lambda n: field(1, text({"password": password_of(n)})) + field(2, created))
    yield from many("sys/expire/id/auth/token/create/", token_name, lease)
    yield stored(f"sys/policy/{MOUNT}", text({"Version": 2, "Raw": f'path "{MOUNT}/*" {{ capabilities = ["read"] }}'}))
    yield from many("sys/token/accessor/", lambda n: salted(str(n)), lambda n: text({"token_id": token_of(n), "accessor_id": f"a{n:023}"}))
    yield from many("sys/token/id/", token_name, token)
    yield stored("sys/token/salt", SALT)


def write(path: Path, count: int, *, is_later: bool = False) -> None:
    """A later snapshot lacks the numbers that end in 00."""
    with tempfile.TemporaryFile(dir=path.parent) as state:
        checksum = hashlib.sha256()
        for key, value in entries([number for number in range(count) if number % 100 or not is_later]):
            entry = field(1, key.encode()) + field(2, value)
            entry = varint(len(entry)) + entry
            checksum.update(entry)
            state.write(entry)
        meta = text({"Index": 1 + is_later})
        sums = f"{hashlib.sha256(meta).hexdigest()}  meta.json\n{checksum.hexdigest()}  state.bin\n".encode()
        members = {"meta.json": io.BytesIO(meta), "state.bin": state, "SHA256SUMS": io.BytesIO(sums),
                   "SHA256SUMS.sealed": io.BytesIO(field(1, encrypted(sums)))}
        with tarfile.open(path, "w:gz", compresslevel=1) as archive:
            for name, content in members.items():
                member = tarfile.TarInfo(name)
                member.size, member.mtime = content.seek(0, os.SEEK_END), CREATED_S
                content.seek(0)
                archive.addfile(member, content)


def start(program: str, snapshot: Path, variables: dict[str, str]) -> subprocess.Popen[str]:
    share = snapshot.with_suffix(".share")
    share.write_text(f"{SHARE}\n")
    with share.open() as shares:
        command = [program, "import", "vault", "-format=json", f"-snapshot={snapshot}"]
        return subprocess.Popen(command, env=variables, stdin=shares, stdout=subprocess.PIPE, text=True)


def measure(program: str, cluster: Cluster, count: int) -> None:
    snapshot, variables = cluster.folder / "large.snap", cluster.variables
    for is_later in (False, True):
        # In a process of its own: the peak memory of a child includes that of its parent.
        maker = multiprocessing.get_context("fork").Process(target=write, args=(snapshot, count), kwargs={"is_later": is_later})
        maker.start()
        maker.join()
        equal(maker.exitcode, 0, "making the snapshot")
        began, process = time.monotonic(), start(program, snapshot, variables)
        limit = threading.Timer(IMPORT_S_MAX, process.kill)
        limit.daemon = True
        limit.start()
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
        seconds = time.monotonic() - began
        limit.cancel()
        equal(status, 0, "the import")
        report, suffix = json.loads(output), " as they were" if is_later else ""
        expected = count - len(range(0, count, 100)) * is_later
        equal((report["left"], report["taken"][f"secrets{suffix}"], report["taken"][f"tokens{suffix}"]), ([], expected, expected), "report")
        for number, is_here in ((count - 1, True), (0, not is_later)):
            read = subprocess.run([program, "kv", "get", "-field=password", f"{MOUNT}/{path_of(1)}"], capture_output=True, text=True,
                                  env={**variables, "VAULT_TOKEN": token_of(number)}, timeout=60, check=False)
            equal(read.stdout.strip(), password_of(1) * is_here, f"a read with token {number}")
        print(f"{'difference' if is_later else 'first import'} of {count} secrets and as many tokens ({snapshot.stat().st_size >> 20} MiB): "
              f"{seconds:.1f} s; importer {usage.ru_utime + usage.ru_stime:.1f} s of processor, {usage.ru_maxrss >> 10} MiB; "
              f"largest node {cluster.peak_mib()} MiB", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the time and peak memory of an import from a large snapshot.")
    parser.add_argument("program")
    parser.add_argument("--count", type=int, default=100_000, help="of secrets, and of tokens")
    parser.add_argument("--nodes", type=int, default=3)
    arguments = parser.parse_args()
    if arguments.count not in range(100, COUNT_MAX + 1, 100):
        parser.error(f"--count must be a multiple of 100, and at most {COUNT_MAX}")
    program = str(Path(arguments.program).resolve())
    with temporary_cluster(program, arguments.nodes) as cluster:
        measure(program, cluster, arguments.count)


if __name__ == "__main__":
    main()
