"""1,000 volumes at one CSI provider, each with a login and a database user: its memory, and what a restart keeps."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from agent_runs import CONCLAVE, CONNECTION, Run, put, write
from csi_driver import call_mount, connect, pod_attributes
from databases import PostgreSql
from signer import public_key, sign
from wire import check, equal, eventually

VOLUMES = 1_000
MEMORY_MIB_MAX = 100
OBJECTS = """- {objectName: key, secretKey: key, secretPath: secret/data/shop}
- {objectName: username, secretKey: username, secretPath: database/creds/app}"""


def mount_all(provider: Run, token: str) -> list[str]:
    """Starts the provider, and returns the users of its volumes."""
    socket = provider.folder / "conclave.sock"
    provider.start([CONCLAVE, "agent", "kubernetes-csi", f"-endpoint={socket}", "-cache=cache"], CONNECTION)
    eventually(socket.exists, "the provider listens")
    channel = connect(socket)

    def mount(number: int) -> str:
        attributes = {"roleName": "shop", "vaultAuthMountPath": "jwt", "objects": OBJECTS, **pod_attributes("prod", "shop", f"pod-{number}", str(number)),
                      "csi.storage.k8s.io/serviceAccount.tokens": json.dumps({"vault": {"token": token}})}
        files = call_mount(channel, attributes)
        check(isinstance(files, dict), f"volume {number}: {files}")
        return files["username"][1]

    with ThreadPoolExecutor(4) as pool:
        users = list(pool.map(mount, range(VOLUMES)))
    peak_mib = int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{provider.process.pid}/status").read_text())[0]) / 1024
    print(f"{VOLUMES} volumes: at most {peak_mib:.0f} MiB")
    check(peak_mib < MEMORY_MIB_MAX, "the provider takes too much memory")
    channel.close()
    provider.stop()
    return users


def main() -> None:
    database, provider = PostgreSql(), Run()
    put("shop", key="value")
    write("sys/policies/acl/shop", {"policy": 'path "+/+/+" { capabilities = ["read"] }'})
    write("sys/mounts/database", {"type": "database"})
    write("database/config/main", database.settings())
    write("database/roles/app", {"db_name": "main", "creation_statements": ['CREATE ROLE "{{name}}"'], "default_ttl": "1h"})
    write("sys/auth/jwt", {"type": "jwt"})
    write("auth/jwt/config", {"jwt_validation_pubkeys": [public_key()]})
    write("auth/jwt/role/shop", {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault", "token_policies": "shop"})
    token = sign({"sub": "shop", "aud": "vault", "iat": int(time.time()), "exp": int(time.time()) + 3600})
    first = mount_all(provider, token)
    check(mount_all(provider, token) == first, "a restart has replaced users")
    equal(len(database.users()), VOLUMES, "users")


main()
