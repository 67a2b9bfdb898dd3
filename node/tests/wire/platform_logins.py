"""Logins with an identity in Google Cloud or Azure: by hvac, the command line and the agent.

One local server stands in for the metadata services, the token services and the published keys of both.
"""

import base64
import json
import time
import urllib.parse
from email.message import Message
from pathlib import Path
from typing import Any

import hvac
from agent_runs import CONCLAVE, CONNECTION, Run, write
from signer import Signer, sign
from wire import CA_CERT, NODES, TOKEN, check, conclave, equal, eventually, request

ACCOUNT = "web@shop.iam.gserviceaccount.com"
RESOURCE = "https://management.azure.com/"
KEY_FILE = Path(__file__).parents[2] / "rules/keys/src/jose/vectors/rsa.txt"
INSTANCE = {"instance_id": "77", "instance_name": "web-1", "project_id": "shop", "project_number": 42, "zone": "europe-west3-a",
            "instance_creation_timestamp": 1_700_000_000}


def valid(**claims: object) -> str:
    return str(sign({"iat": int(time.time()), "exp": int(time.time()) + 3_600, **claims}))


def of_azure(resource: str, object_id: str = "o1") -> str:
    machine = "/subscriptions/s1/resourcegroups/shop/providers/Microsoft.Compute/virtualMachines/web-1"
    return valid(iss="https://sts.example/t-1/", aud=resource, oid=object_id, xms_mirid=machine)


class Platforms(Signer):
    def tell(self, target: str, body: bytes | None, headers: Message) -> tuple[int, Any]:
        path, _, query = target.partition("?")
        given = dict(urllib.parse.parse_qsl(query))
        if path in ("/oauth2/v3/certs", f"/service_accounts/v1/metadata/jwk/{ACCOUNT}", "/discovery/keys"):
            return tuple(super().tell("/keys", None, headers))
        if path.endswith("/default/identity") and headers["Metadata-Flavor"] == "Google" and given["format"] == "full":
            return 200, valid(iss="https://accounts.google.com", aud=given["audience"], sub="1001", email=ACCOUNT, email_verified=True,
                              google={"compute_engine": INSTANCE}).encode()
        if path.endswith("/default/token") and headers["Metadata-Flavor"] == "Google":
            return 200, {"access_token": "of-instance", "expires_in": 3_600}
        if path == f"/v1/projects/-/serviceAccounts/{ACCOUNT}:signJwt" and headers["Authorization"] == "Bearer of-instance":
            return 200, {"signedJwt": sign(json.loads(json.loads(body or b"")["payload"]))}
        if path == "/t-1/.well-known/openid-configuration":
            return 200, {"issuer": "https://sts.example/t-1/", "jwks_uri": f"{self.url}/discovery/keys"}
        if path == "/metadata/identity/oauth2/token" and headers["Metadata"] == "true":
            return 200, {"access_token": of_azure(given["resource"], given.get("object_id", "o1")), "expires_in": "3600"}
        return 404, {}


def metadata(token: str) -> dict[str, str]:
    answer = request(NODES[-1]["api_addr"], "GET", "/v1/auth/token/lookup-self", token=token.strip())
    equal(answer.status, 200, "the token of a login")
    return dict(answer.json["data"]["meta"])


def by_agent(method: str, config: str, variables: dict[str, str]) -> dict[str, str]:
    run = Run()
    sink = 'sink "file" { config = { path = "sink" } }'
    (run.folder / "agent.hcl").write_text(f'auto_auth {{\nmethod "{method}" {{\nconfig = {{\n{config}\n}}\n}}\n{sink}\n}}')
    run.start([CONCLAVE, "agent", "-config=agent.hcl", "-exit-after-auth"], {**CONNECTION, **variables})
    run.ends(0, f"the agent's login by {method}")
    return metadata(run.text("sink"))


def main(platforms: Platforms) -> None:
    local = {"GCE_METADATA_HOST": platforms.url.removeprefix("http://"), "AZURE_POD_IDENTITY_AUTHORITY_HOST": platforms.url,
             "CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS": platforms.url, "AZURE_AUTHORITY_HOST": platforms.url}

    def by_command(method: str, *options: str) -> dict[str, str]:
        return metadata(conclave("login", "-token-only", f"-method={method}", *options, node=-1, **local))

    client = hvac.Client(url=NODES[-1]["api_addr"], token=TOKEN, verify=CA_CERT or True)
    for method in ("gcp", "azure"):
        eventually(lambda method=method: request(NODES[0]["api_addr"], "POST", f"/v1/sys/auth/{method}", {"type": method}).status == 204,
                   f"{method} is enabled")
    write("auth/gcp/config", {"custom_endpoint": {"api": platforms.url}})
    client.auth.gcp.create_role("machines", "gce", "shop", bound_regions=["europe-west3"], policies=["web"])
    client.auth.gcp.create_role("accounts", "iam", "shop", bound_service_accounts=[ACCOUNT])
    equal(client.auth.gcp.list_roles()["keys"], ["accounts", "machines"], "the roles")
    equal(client.auth.gcp.read_role("machines")["bound_projects"], ["shop"], "a role")
    jwt = sign({"sub": ACCOUNT, "aud": "vault/accounts", "exp": int(time.time()) + 600})
    equal(client.auth.gcp.login("accounts", jwt, use_token=False)["auth"]["metadata"]["project_id"], "shop", "a login by hvac")

    equal(by_command("gcp", "role=machines")["instance_name"], "web-1", "an instance")
    equal(by_command("gcp", "role=accounts", f"service_account={ACCOUNT}")["service_account_email"], ACCOUNT, "signed by Google's IAM")
    der = base64.b64decode("".join(line for line in KEY_FILE.read_text().splitlines() if not line.startswith(("-", "#"))))
    pem = f"-----BEGIN PRIVATE KEY-----\n{base64.encodebytes(der).decode()}-----END PRIVATE KEY-----\n"
    key = json.dumps({"type": "service_account", "client_email": ACCOUNT, "private_key_id": "k", "private_key": pem})
    equal(by_command("gcp", "role=accounts", f"credentials={key}")["role"], "accounts", "signed with a key file")
    refusal = conclave("login", "-method=gcp", "role=accounts", f"credentials={key}", "jwt_exp=1h", code=2, **local)
    check("within 900 seconds" in refusal, f"a token that lasts too long: {refusal}")
    equal(by_agent("gcp", 'type = "gce"\nrole = "machines"', local)["zone"], "europe-west3-a", "the agent on an instance")
    config = f'type = "iam"\nrole = "accounts"\nservice_account = "{ACCOUNT}"\nproject = "shop"\njwt_exp = 5'
    equal(by_agent("gcp", config, local)["role"], "accounts", "the agent as an account")

    client.auth.azure.configure("t-1", RESOURCE, client_id="c", client_secret="never needed")
    write("auth/azure/config", {"authority_host": platforms.url})
    client.auth.azure.create_role("machines", bound_subscription_ids=["s1"], bound_service_principal_ids=["o1"])
    answer = client.auth.azure.login("machines", of_azure(RESOURCE), subscription_id="s1", resource_group_name="shop", use_token=False)
    equal(answer["auth"]["metadata"]["vm_name"], "web-1", "a login by hvac")
    equal(by_command("azure", "role=machines")["subscription_id"], "s1", "a managed identity")
    refusal = conclave("login", "-method=azure", "role=machines", "object_id=o2", code=2, **local)
    check("bound_service_principal_ids" in refusal, f"another identity: {refusal}")
    equal(by_agent("azure", f'role = "machines"\nresource = "{RESOURCE}"', local)["resource_group_name"], "shop", "the agent")


if __name__ == "__main__":
    with Platforms() as server:
        main(server)
