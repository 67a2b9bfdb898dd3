"""Seals in an HSM (SoftHSM), in Google Cloud KMS and Azure Key Vault (our stand-ins), and a transit seal's TLS settings.

`cloud_credentials.py` has AWS KMS.
"""

import glob
import json
import os
import shutil
import subprocess
from functools import partial
from pathlib import Path

from cloud_services import CANARY, CLIENT_SECRET, POD_TOKEN, Cloud, new_key
from sealed_server import Server, together
from wire import CA_CERT, NODES, TOKEN, check, equal, request

PIN = f"pin.{CANARY}"
FAULTS = {"denying": "403", "redirecting": "redirects are not followed", "endless": "more than 65536 bytes", "garbling": "without a valid",
          "rambling": ": 400: check", "lying": "returned a wrong key"}
APPLICATION = {"AZURE_TENANT_ID": "tenant", "AZURE_CLIENT_ID": "app"}


def google(cloud: Cloud, **variables: str) -> Server:
    return Server("gcpckms", {"project": "shop", "region": "global", "key_ring": "ring", "crypto_key": "root", "endpoint": cloud.url}, variables)


def azure(cloud: Cloud, **variables: str) -> Server:
    return Server("azurekeyvault", {"vault_name": "shop", "key_name": "root", "endpoint": cloud.url}, {"AZURE_AUTHORITY_HOST": cloud.url, **variables})


def misbehaving(server: Server, cloud: Cloud, faults: dict[str, str]) -> None:
    """No fault initializes or unseals. After the last one, the node unseals itself by an old version of the key."""
    server.start()
    for cloud.fault, reason in faults.items():
        server.refuses_init(reason)
    check("/elsewhere" not in cloud.paths, "a redirect was followed")
    cloud.fault = ""
    server.founds()
    cloud.rotate()
    cloud.fault = "lying"
    server.waits(FAULTS["lying"])
    cloud.fault = ""
    server.unseals()


def in_google() -> None:
    cloud = Cloud()
    server = google(cloud, GOOGLE_APPLICATION_CREDENTIALS="account.json")
    server.write("account.json", cloud.service_account())
    misbehaving(server, cloud, FAULTS | {"corrupting": "checksum"})
    server.waits("404 NOT_FOUND", crypto_key="other")
    server.waits("invalid_grant", credentials=cloud.service_account(new_key()))
    server.write("pod", json.dumps({"id_token": POD_TOKEN}))
    federated = {"type": "external_account", "audience": "pool", "subject_token_type": "jwt", "token_url": f"{cloud.url}/v1/token",
                 "service_account_impersonation_url": f"{cloud.url}/v1/seal:generateAccessToken",
                 "credential_source": {"file": "pod", "format": {"type": "json", "subject_token_field_name": "id_token"}}}
    user = {"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": CLIENT_SECRET, "token_uri": f"{cloud.url}/token"}
    del server.variables["GOOGLE_APPLICATION_CREDENTIALS"]
    impersonated = {"type": "impersonated_service_account", "source_credentials": user, "delegates": ["between"],
                    "service_account_impersonation_url": f"{cloud.url}/v1/seal@shop.example:generateAccessToken"}
    for credentials in (federated, user, impersonated):
        server.write("given.json", json.dumps(credentials))
        server.start(credentials="given.json")
        server.unseals()
    check("/v1/seal@shop.example:generateAccessToken" in cloud.paths, "the source has served in the place of the account")
    server.waits("no Google credentials")
    server.variables["GCE_METADATA_HOST"] = cloud.host
    server.start()
    server.unseals()
    server.stop()


def in_azure() -> None:
    cloud = Cloud()
    server = azure(cloud, **APPLICATION, AZURE_CLIENT_SECRET=CLIENT_SECRET)
    misbehaving(server, cloud, FAULTS)
    del server.variables["AZURE_CLIENT_SECRET"]
    server.waits("AADSTS7000215", client_secret="wrong")
    server.waits("404 KeyNotFound", client_secret=CLIENT_SECRET, key_name="other")
    server.waits("no Azure credentials")
    server.write("pod", POD_TOKEN)
    before = server.variables
    for variables in ({"AZURE_FEDERATED_TOKEN_FILE": "pod"}, {"AZURE_POD_IDENTITY_AUTHORITY_HOST": cloud.url},
                      {"IDENTITY_ENDPOINT": f"{cloud.url}/msi/token", "IDENTITY_HEADER": POD_TOKEN}):
        server.variables, cloud.issued = before | variables, 0
        server.start()
        server.unseals()
        equal(cloud.issued, 1, f"tokens that were fetched with {list(variables)}")
    server.stop()


def busy() -> None:
    """`init` is tried only once, so it shows what a single call outlasts."""
    cloud = Cloud()
    server = azure(cloud, AZURE_CLIENT_ID="app", AZURE_POD_IDENTITY_AUTHORITY_HOST=cloud.url)
    cloud.outages = {"/token": [429] * 1000}
    server.start()
    said = server.init().body.decode()
    check("429" in said and "no Azure credentials" not in said, f"a metadata service that stays busy: {said}")
    cloud.outages = {"/token": [429, 410], "/wrapkey": [500], "/unwrapkey": [503]}
    server.founds()
    server.stop()


def slow() -> None:
    cloud = Cloud()
    server = google(cloud, GCE_METADATA_HOST=cloud.host)
    server.start()
    server.founds()
    cloud.fault = "slow"
    server.waits("it took too long")
    cloud.fault = ""
    server.unseals()
    server.stop()


def soft_hsm() -> str:
    found = glob.glob("/usr/lib*/softhsm/libsofthsm2.so")
    check(found, "SoftHSM is missing: run make setup")
    return found[0]


def in_hsm(is_rsa: bool) -> None:
    library = soft_hsm()
    settings = {"lib": library, "token_label": "shop", "pin": "file://pin", "key_label": "root"}
    server = Server("pkcs11", settings | ({"mechanism": "0x0009", "rsa_oaep_hash": "sha1"} if is_rsa else {}), {"SOFTHSM2_CONF": "hsm.conf"})
    server.write("hsm.conf", f"directories.tokendir = {server.folder}/tokens\n")
    server.write("pin", PIN)
    (server.folder / "tokens").mkdir()

    def run(program: str, *words: str) -> None:
        subprocess.run([shutil.which(program) or program, *words], cwd=server.folder, env=server.variables, check=True, capture_output=True)

    def create(label: str) -> None:
        kind = ["--keypairgen", "--key-type", "rsa:2048"] if is_rsa else ["--keygen", "--key-type", "aes:32", "--sensitive"]
        run("pkcs11-tool", "--module", library, "--token-label", "shop", "--pin", PIN, *kind, "--label", label)

    server.start()
    server.refuses_init("no such token")
    run("softhsm2-util", "--init-token", "--free", "--label", "shop", "--pin", PIN, "--so-pin", "officer")
    server.refuses_init("no such AES key or RSA key pair")
    create("root")
    create("other")
    if not is_rsa:
        source, strict = Path(__file__).with_name("strict_hsm.c"), str(server.folder / "strict.so")
        subprocess.run(["cc", "-shared", "-fPIC", f'-DMODULE="{library}"', "-o", strict, source, "-ldl"], check=True)
        server.start(lib=strict)
        server.write("keeps-zeros", "")
        server.refuses_init("HSM")
        (server.folder / "keeps-zeros").unlink()
        server.founds()
        server.stop()
        shutil.rmtree(server.folder / "data")
        server.start()
    server.founds()
    server.waits("wrapped", key_label="other")
    if not is_rsa:
        server.waits("cannot load the PKCS#11 module", lib=str(server.folder / "hsm.conf"))
    server.write("pin", "wrong")
    server.waits("refused the PIN")
    server.write("pin", PIN)
    server.unseals()
    server.stop()


def blocked() -> None:
    """The module waits for ever, for a configuration that is a pipe."""
    server = Server("pkcs11", {"lib": soft_hsm(), "slot": "0", "pin": PIN, "key_label": "root"}, {"SOFTHSM2_CONF": "hsm.conf"})
    os.mkfifo(server.folder / "hsm.conf")
    server.start()
    server.refuses_init("did not answer within 10 s")
    server.process.terminate()
    equal(server.process.wait(30), 0, "the exit code of a server whose module is blocked")


def by_transit() -> None:
    address = NODES[0]["api_addr"]
    equal(request(address, "POST", "/v1/sys/mounts/kms/transit", {"type": "transit"}).status, 204, "a transit mount")
    server = Server("transit", {"address": address, "mount_path": "kms/transit/", "key_name": "root", "token_file": "token",
                                "tls_ca_path": "authorities", "tls_server_name": "localhost"})
    server.write("token", f"{TOKEN}\n")
    server.write("authorities/README", "no certificate")
    shutil.copy(CA_CERT, server.folder / "authorities")
    server.round_trip()
    server.waits("certificate", tls_server_name="other.example")
    server.waits("not trusted here", tls_ca_path="")
    server.start(tls_ca_path="", tls_skip_verify="true")
    server.unseals()
    server.stop()


if __name__ == "__main__":
    together([slow, blocked, busy, in_google, in_azure, partial(in_hsm, False), partial(in_hsm, True), by_transit])
