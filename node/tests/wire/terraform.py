"""Runs HashiCorp's Terraform provider: creates the resources of terraform.tf at a follower, finds them unchanged at every node, changes
them at another one, and removes them by `terraform destroy`."""

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from wire import CA_CERT, NODES, TOKEN, check, equal, request

TERRAFORM = Path(os.environ["TERRAFORM"])
PASSWORD = "p$1 \"quoted\" ü"
TIMEOUT_S = 240
# Exit codes of `terraform plan -detailed-exitcode`.
NO_CHANGES, CHANGES = 0, 2


def main():
    with tempfile.TemporaryDirectory(prefix="conclave-terraform-") as folder:
        folder = Path(folder)
        shutil.copy(Path(__file__).with_name("terraform.tf"), folder / "main.tf")
        shutil.copy(Path(__file__).with_name("terraform_certificates.tf"), folder)
        (folder / "terraform.rc").touch()
        secrets = {"password": PASSWORD, **key_pair(folder)}
        first, second, third = NODES

        run(folder, second, secrets, "init", f"-plugin-dir={TERRAFORM / 'plugins'}")
        run(folder, second, secrets, "apply", "-auto-approve")
        for node in NODES:
            run(folder, node, secrets, "plan", "-detailed-exitcode", code=NO_CHANGES)
        equal(output(folder, second, secrets, "password"), PASSWORD, "the password as Terraform reads it")
        equal(output(folder, second, secrets, "secrets"), ["database"], "the list as Terraform reads it")
        login_reads_the_secret(third, output(folder, second, secrets, "approle_token"))

        secrets["password"] = "another"
        run(folder, first, secrets, "plan", "-detailed-exitcode", code=CHANGES)
        run(folder, first, secrets, "apply", "-auto-approve")
        equal(output(folder, first, secrets, "password"), "another", "the password after it was changed")

        run(folder, third, secrets, "destroy", "-auto-approve")
        nothing_is_left(first)


def key_pair(folder):
    """Returns a self-signed certificate and its public key, for the logins that need one of them."""
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-keyout", "key.pem", "-out", "certificate.pem", "-subj", "/CN=shop.example.com", "-days", "30"],
                   cwd=folder, check=True, capture_output=True)
    public = subprocess.run(["openssl", "pkey", "-in", "key.pem", "-pubout"], cwd=folder, check=True, capture_output=True)
    return {"certificate": (folder / "certificate.pem").read_text(), "public_key": public.stdout.decode()}


def run(folder, node, secrets, command, *arguments, code=0):
    values = {"VAULT_ADDR": node["api_addr"], "VAULT_TOKEN": TOKEN, "CHECKPOINT_DISABLE": "1",
              "TF_CLI_CONFIG_FILE": str(folder / "terraform.rc")}
    if CA_CERT:
        values["VAULT_CACERT"] = CA_CERT
    values.update({f"TF_VAR_{name}": value for name, value in secrets.items()})
    options = ["-no-color"] if command == "output" else ["-no-color", "-input=false"]
    done = subprocess.run([TERRAFORM / "bin/terraform", command, *options, *arguments], cwd=folder,
                          env={**os.environ, **values}, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    check(done.returncode == code, f"terraform {command} at {node['id']}: exit code {done.returncode}, expected {code}\n"
                                   f"{done.stdout}{done.stderr}")
    return done.stdout


def output(folder, node, secrets, name):
    return json.loads(run(folder, node, secrets, "output", "-json", name))


def login_reads_the_secret(node, token):
    found = request(node["api_addr"], "GET", "/v1/terraform/v2/data/shop/database", token=token)
    equal(found.status, 200, "the token of Terraform's AppRole login")
    equal(found.json["data"]["data"]["password"], PASSWORD, "the secret, read by that token")


def nothing_is_left(node):
    for path in ("sys/mounts", "sys/auth", "sys/policies/acl?list=true", "sys/audit", "identity/entity/name?list=true",
                 "identity/group/name?list=true", "sys/quotas/rate-limit?list=true"):
        found = request(node["api_addr"], "GET", f"/v1/{path}")
        check(b"terraform" not in found.body, f"{path} after terraform destroy: {found.body}")


main()
