"""A real sshd, whose trusted keys and revocation list an agent keeps: certificates, `bao ssh`, `conclave ssh`, and one-time passwords.

Each login has its own sshd, which talks to the client through pipes: nothing listens. Its users and its PAM configuration are its own.
"""

import os
import subprocess
import sys
from pathlib import Path

from agent_runs import CONCLAVE, Run
from pki import Data, post, public
from wire import (
    BAO,
    CA_CERT,
    NODES,
    TOKEN,
    check,
    conclave,
    environment,
    equal,
    eventually,
    request,
)

UNPACKED = Path(sys.prefix, "../databases/ssh").resolve()
HOST = "127.0.0.1"
KINDS: tuple[Data, ...] = (*({"key_type": "ec", "key_bits": bits} for bits in (256, 384, 521)),
                           {"key_type": "rsa", "key_bits": 2048}, {"key_type": "ed25519"})
# As root, sshd needs a user and a folder of the system. So it runs as another user, who may read all files.
UID, GID = (os.getuid(), os.getgid()) if os.getuid() else (65534, 65534)
AS_USER = "" if os.getuid() else f"setpriv --reuid={UID} --regid={GID} --clear-groups --inh-caps=+dac_override --ambient-caps=+dac_override"


def token_of(name: str, rules: dict[str, str]) -> str:
    """Of a person, who has an entity."""
    post(f"sys/policies/acl/{name}", {"policy": "".join(f'path "{path}" {{ capabilities = ["{may}"] }}\n' for path, may in rules.items())})
    post(f"auth/ssh-people/users/{name}", {"password": "pw", "token_policies": name})
    return str(request(NODES[1]["api_addr"], "POST", f"/v1/auth/ssh-people/login/{name}", {"password": "pw"}, None).json["auth"]["client_token"])


class Host:
    def __init__(self) -> None:
        self.agent = Run()
        self.folder = folder = self.agent.folder
        (folder / "token").write_text(token_of("host", {"ssh/trust": "read", "sys/events/subscribe/*": "read"}))
        # Only an event can have it read again in time.
        self.agent.agent("""
template_config { static_secret_render_interval = "1h" }
template { destination = "revoked" contents = "{{ with secret `ssh/trust` }}{{ base64Decode .Data.krl }}{{ end }}" }
template { destination = "trusted" contents = "{{ with secret `ssh/trust` }}{{ .Data.public_keys }}{{ end }}" }
""")
        libraries = next(UNPACKED.glob("usr/lib/*/libpam_wrapper.so")).parent
        # OpenSSH has these since 9.8 and 10.0.
        parts = "".join(f"Sshd{part.title()}Path {path}\n" for part in ("session", "auth") for path in UNPACKED.glob(f"usr/lib/openssh/sshd-{part}"))
        (folder / "pam").mkdir()
        files = {
            "passwd": f"deploy:x:{UID}:{GID}::/:/bin/sh\n", "group": f"deploy:x:{GID}:\n",
            "sshd_config": f"HostKey {folder}/host\nHostCertificate {folder}/host-cert.pub\nTrustedUserCAKeys {folder}/trusted\n{parts}"
                           f"RevokedKeys {folder}/revoked\nAuthorizedKeysFile none\nUsePAM yes\nKbdInteractiveAuthentication no\nPidFile none\n",
            "pam/sshd": f"auth requisite pam_exec.so quiet expose_authtok {folder}/verify\n"
                        + "".join(f"{step} required pam_permit.so\n" for step in ("auth", "account", "session")),
            # What vault-ssh-helper does.
            "verify": f"#!/bin/sh\nuser=$(tr -d '\\0' | {CONCLAVE} write -address={NODES[-1]['api_addr']} -ca-cert={CA_CERT} "
                      '-field=username ssh/verify otp=-)\n[ "$user" = "$PAM_USER" ]\n',
            "sshd": f"#!/bin/sh\nexec {AS_USER} env LD_LIBRARY_PATH={libraries} LD_PRELOAD='libnss_wrapper.so libpam_wrapper.so' PAM_WRAPPER=1 "
                    f"PAM_WRAPPER_SERVICE_DIR={folder}/pam NSS_WRAPPER_PASSWD={folder}/passwd NSS_WRAPPER_GROUP={folder}/group "
                    f"{UNPACKED}/usr/sbin/sshd -i -e -f {folder}/sshd_config\n",
            "config": f"ProxyCommand {folder}/sshd\nUserKnownHostsFile {folder}/known\nGlobalKnownHostsFile none\nStrictHostKeyChecking yes\n"
                      "IdentitiesOnly yes\nIdentityAgent none\nNumberOfPasswordPrompts 1\n",
        }
        for name, text in files.items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o755)

    def issue(self, name: str, body: Data, token: str = TOKEN) -> str:
        issued = request(NODES[0]["api_addr"], "POST", "/v1/ssh/issue/any", body, token).json["data"]
        (self.folder / name).write_text(issued["private_key"])
        (self.folder / name).chmod(0o600)
        (self.folder / f"{name}-cert.pub").write_text(issued["signed_key"])
        return str(issued["serial_number"])

    def run(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        variables = {**environment(NODES[1]), "PATH": f"{UNPACKED}/usr/bin:{os.environ['PATH']}"}
        return subprocess.run(words, cwd=self.folder, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)

    def admits(self, name: str) -> bool:
        done = self.run("ssh", "-F", "config", "-oBatchMode=yes", "-i", name, f"deploy@{HOST}", "true")
        check(done.returncode == 0 or "Permission denied" in done.stderr, done.stderr)
        return done.returncode == 0


def certificates_work_until_they_are_revoked(host: Host, kind: Data) -> None:
    authority = post("ssh/config/ca", kind)["public_key"]
    (host.folder / "known").write_text(f"@cert-authority {HOST} {authority}")
    eventually(lambda: authority in host.agent.text("trusted"), f"{kind}: the agent brings the new key")
    host.issue("host", {**kind, "cert_type": "host", "valid_principals": HOST})
    serial = host.issue("first", {**kind, "valid_principals": "deploy"})
    host.issue("second", {**kind, "valid_principals": "deploy"})
    host.issue("other", {**kind, "valid_principals": "somebody"})
    check(host.admits("first") and not host.admits("other"), f"{kind}: only the principal logs in")
    # In decimal, as sshd logs it.
    post("ssh/revoke", {"serial_number": str(int(serial, 16))}, 1)
    eventually(lambda: (host.folder / "revoked").read_bytes() == public("ssh/krl"), f"{kind}: the agent brings the list")
    check(not host.admits("first") and host.admits("second"), f"{kind}: only the revoked certificate is refused")


def offboarding_locks_out(host: Host) -> None:
    host.issue("bob", {"key_type": "ed25519", "valid_principals": "deploy"}, token_of("bob", {"ssh/issue/any": "update"}))
    check(host.admits("bob"), "Bob logs in")
    conclave("identity", "offboard", "-mount=ssh-people", "bob")
    eventually(lambda: not host.admits("bob"), "Bob is locked out")
    check(host.admits("second"), "others are not")


def a_person_is_revoked_by_name_with_merged_entities(host: Host) -> None:
    ids = []
    for name in ("ann", "anne"):
        token = token_of(name, {"ssh/issue/any": "update"})
        host.issue(name, {"key_type": "ed25519", "valid_principals": "deploy"}, token)
        ids.append(post("auth/token/lookup", {"token": token})["entity_id"])
    # Both have an alias at one mount, and an entity can keep only one.
    alias = request(NODES[0]["api_addr"], "GET", f"/v1/identity/entity/id/{ids[1]}").json["data"]["aliases"][0]["id"]
    conclave("delete", f"identity/entity-alias/id/{alias}")
    post("identity/entity/merge", {"to_entity_id": ids[0], "from_entity_ids": [ids[1]]})
    post(f"identity/entity/id/{ids[0]}", {"name": "Ann Example"})
    check("nothing was revoked" in conclave("write", "ssh/revoke", "entity_id=nobody", code=2), "an unknown entity")
    check(host.admits("ann") and host.admits("anne"), "Ann logs in")
    post("ssh/revoke", {"entity_id": "Ann Example"})
    eventually(lambda: not host.admits("ann") and not host.admits("anne"), "Ann is locked out")


def commands_log_in(host: Host) -> None:
    equal(host.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "own").returncode, 0, "a key")
    post("ssh/roles/otp", {"key_type": "otp", "default_user": "deploy", "cidr_list": "127.0.0.0/8"})
    by_key = ("-mode=ca", "-role=any", "-public-key-path=own.pub", "-private-key-path=own", "-host-key-mount-point=ssh")
    for program in (BAO, CONCLAVE):
        for flags in (by_key, ("-mode=otp", "-role", "otp", "-strict-host-key-checking=yes")):
            done = host.run(program, "ssh", *flags, f"deploy@{HOST}", "-F", "config", "echo", "-ab", "$USER", ";", "exit", "7")
            equal((done.returncode, done.stdout.strip()), (7, "-ab deploy"), f"{program} ssh {flags}: {done.stderr}")
    password = host.run(CONCLAVE, "ssh", "-mode=otp", "-role=otp", "-no-exec", "-field=key", "--", "-F", "config", "-l", "deploy", HOST).stdout
    logins = [host.run("sshpass", "-p", password, "ssh", "-F", "config", f"deploy@{HOST}", "true").returncode for _ in range(2)]
    check(logins[0] == 0 != logins[1], f"a password works once: {logins}")
    refused = host.run(CONCLAVE, "ssh", "-role=otp", "-private-key-path=own", f"deploy@{HOST}", "-F", "config")
    equal(refused.returncode, 2, f"a role of the other mode: {refused.stderr}")
    post("ssh/revoke", {"signed_key": (host.folder / "host-cert.pub").read_text()})
    refused = host.run(CONCLAVE, "ssh", *by_key, f"deploy@{HOST}", "-F", "config", "true")
    check(refused.returncode == 255 and "revoked" in refused.stderr, f"a host whose certificate is revoked: {refused.stderr}")


def main() -> None:
    check((UNPACKED / "usr/sbin/sshd").exists(), "sshd is not unpacked: run make setup")
    post("sys/mounts/ssh", {"type": "ssh"})
    post("sys/auth/ssh-people", {"type": "userpass"})
    post("ssh/roles/any", {"key_type": "ca", "allow_user_certificates": True, "allow_host_certificates": True, "allowed_users": "*",
                           "allowed_domains": "*", "allowed_extensions": "*", "ttl": "1h"})
    host = Host()
    for kind in KINDS:
        certificates_work_until_they_are_revoked(host, kind)
    offboarding_locks_out(host)
    a_person_is_revoked_by_name_with_merged_entities(host)
    commands_log_in(host)
    host.agent.stop()


if __name__ == "__main__":
    main()
