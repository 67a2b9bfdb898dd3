"""Users log in to other services through Conclave as the OpenID provider. The clients are a library that was not written for Conclave,
and Conclave's own `auth/oidc`. The redirect, the login and the token request go to different nodes.
"""

import contextlib
import http.client
import json
import os
import re
import subprocess
import urllib.parse

from authlib.integrations.requests_client import OAuth2Session
from joserfc import jwt
from joserfc.jwk import KeySet

from wire import BAO, CA_CERT, NODES, ROOT_TOKEN, TIMEOUT_S, bao, bao_json, check, environment, equal, free_port, request

PROVIDER = "identity/oidc/provider/staff"
CALLBACK = "https://app.example/callback"
OWN_CALLBACK = "http://localhost:8250/oidc/callback"
TEMPLATE = '{"name": {{identity.entity.name}}, "groups": {{identity.entity.groups.names}}}'


def told(address, path, token=None):
    answer = request(address, "GET", path, token=token)
    equal(answer.status, 200, path)
    return answer.json


def at_the_page(link, node):
    """Does what the login page does in a browser: logs the user in, and returns with an authorization code."""
    url = urllib.parse.urlparse(link)
    page = request(node["api_addr"], "GET", url.path, token=None)
    check(page.status == 200 and b"<form" in page.body and "script-src" in page.headers["Content-Security-Policy"], f"a page at {url.path}")
    login = request(node["api_addr"], "POST", "/v1/auth/people/login/ann", {"password": "pw"}, None).json["auth"]
    answer = told(node["api_addr"], f"/v1/{PROVIDER}/authorize?{url.query}", login["client_token"])
    asked = dict(urllib.parse.parse_qsl(url.query))
    equal(answer["state"], asked["state"], "the state comes back")
    return f"{asked['redirect_uri']}?{urllib.parse.urlencode(answer)}", login["entity_id"]


def library(client, discovery, method):
    for number, node in enumerate(NODES):
        other = NODES[(number + 1) % len(NODES)]
        session = OAuth2Session(client["client_id"], client["client_secret"], scope="openid profile", redirect_uri=CALLBACK,
                                code_challenge_method="S256", token_endpoint_auth_method=method)
        session.verify, session.trust_env = CA_CERT or True, False
        link, state = session.create_authorization_url(discovery["authorization_endpoint"], code_verifier="v" * 50, nonce="n-1")
        back, entity = at_the_page(link, node)
        endpoint = discovery["token_endpoint"].replace(NODES[0]["api_addr"], other["api_addr"])
        tokens = session.fetch_token(endpoint, authorization_response=back, state=state, code_verifier="v" * 50)
        keys = KeySet.import_key_set(told(other["api_addr"], f"/v1/{PROVIDER}/.well-known/keys"))
        claims = jwt.decode(tokens["id_token"], keys).claims
        expected = {"iss": discovery["issuer"], "aud": client["client_id"], "nonce": "n-1"}
        jwt.JWTClaimsRegistry(**{name: {"essential": True, "value": value} for name, value in expected.items()}).validate(claims)
        equal((claims["sub"], claims["name"], claims["groups"]), (entity, "ann", ["ops"]), "who has logged in")
        info = session.get(discovery["userinfo_endpoint"]).json()
        equal((info["sub"], info["name"]), (entity, "ann"), "what else may be known")
        for url, scheme in ((discovery["userinfo_endpoint"], 'Bearer error="invalid_token"'), (endpoint, "Basic")):
            form = {"grant_type": "authorization_code", "code": "c", "redirect_uri": CALLBACK, "client_id": "unknown"}
            refused = session.post(url, data=form, withhold_token=True)
            equal((refused.status_code, refused.headers["WWW-Authenticate"].split(",")[0]), (401, scheme), f"the challenge of {url}")


def own_logins(client, issuer):
    """The cluster is its own OpenID provider: users of `auth/oidc` log in through the provider of the same cluster."""
    config = [f"oidc_discovery_url={issuer}", f"oidc_client_id={client['client_id']}", f"oidc_client_secret={client['client_secret']}"]
    bao(NODES[0], "auth", "enable", "-path=through", "oidc")
    bao(NODES[0], "write", "auth/through/config", *config, *([f"oidc_discovery_ca_pem=@{CA_CERT}"] if CA_CERT else []))
    bao(NODES[0], "write", "auth/through/role/staff", "user_claim=name", "oidc_scopes=profile", f"allowed_redirect_uris={OWN_CALLBACK}", "groups_claim=groups")
    for number, node in enumerate(NODES):
        link = bao_json(node, "write", "auth/through/oidc/auth_url", "role=staff", f"redirect_uri={OWN_CALLBACK}")["data"]["auth_url"]
        back, _ = at_the_page(link, NODES[(number + 1) % len(NODES)])
        query = urllib.parse.urlparse(back).query
        nonce = dict(urllib.parse.parse_qsl(urllib.parse.urlparse(link).query))["nonce"]
        login = told(node["api_addr"], f"/v1/auth/through/oidc/callback?{query}&nonce={nonce}")["auth"]
        equal(login["metadata"]["role"], "staff", "a login through the cluster itself")
    bao(NODES[0], "write", "auth/through/config", *config, *([f"oidc_discovery_ca_pem=@{CA_CERT}"] if CA_CERT else []), "oidc_response_mode=form_post")
    for program in (os.environ["CONCLAVE"], BAO):
        by_posted_form(program)


def by_posted_form(program):
    """With `form_post` the browser posts the code to the port of the command. `bao` posts it on to the server, with the system's authorities."""
    port = free_port()
    line = [program, "login", "-no-store", "-format=json", "-method=oidc", "-path=through", "role=staff", "skip_browser=true", f"port={port}"]
    variables = {**environment(NODES[1]), "SSL_CERT_FILE": CA_CERT or ""}
    with subprocess.Popen(line, env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as waiting:
        try:
            link = next(found.group() for said in waiting.stderr if (found := re.search(r"https?://\S+/authorize\?\S+", said)))
            check("response_mode=form_post" in link, "the provider is asked for a form")
            form = at_the_page(link, NODES[2])[0].partition("?")[2]
            # The command may exit before the whole page is sent.
            with contextlib.suppress(OSError, http.client.HTTPException):
                request(f"http://localhost:{port}", "POST", "/oidc/callback", form, None)
            output, complaint = waiting.communicate(timeout=TIMEOUT_S)
            equal(waiting.returncode, 0, f"{program} login: {complaint}")
            equal(json.loads(output)["auth"]["metadata"]["role"], "staff", "a login by a posted form")
        finally:
            waiting.kill()


def main():
    bao(NODES[0], "auth", "enable", "-path=people", "userpass")
    bao(NODES[0], "write", "auth/people/users/ann", "password=pw")
    login = bao_json(NODES[1], "write", "auth/people/login/ann", "password=pw")["auth"]
    bao(NODES[0], "write", f"identity/entity/id/{login['entity_id']}", "name=ann")
    bao(NODES[0], "write", "identity/group", "name=ops", f"member_entity_ids={login['entity_id']}")
    bao(NODES[0], "write", "identity/oidc/scope/profile", f"template={TEMPLATE}")
    bao(NODES[1], "write", "identity/oidc/client/app", f"redirect_uris={CALLBACK},{OWN_CALLBACK}", "assignments=allow_all")
    client = bao_json(NODES[2], "read", "identity/oidc/client/app")["data"]
    bao(NODES[2], "write", PROVIDER, f"issuer={NODES[0]['api_addr']}", f"allowed_client_ids={client['client_id']}", "scopes_supported=profile")
    discovery = told(NODES[1]["api_addr"], f"/v1/{PROVIDER}/.well-known/openid-configuration")
    equal(discovery["issuer"], f"{NODES[0]['api_addr']}/v1/{PROVIDER}", "one issuer at all nodes")
    library(client, discovery, "client_secret_basic")
    library(client, discovery, "client_secret_post")
    own_logins(client, discovery["issuer"])
    tokens(login["client_token"], login["entity_id"])


def tokens(caller, entity):
    """Identity tokens without a provider."""
    bao(NODES[0], "write", "identity/oidc/config", f"issuer={NODES[0]['api_addr']}")
    bao(NODES[0], "write", "identity/oidc/role/service", "key=default", "client_id=billing", "ttl=1h")
    path = "/v1/identity/oidc/token/service"
    equal(request(NODES[0]["api_addr"], "GET", path, token=caller).status, 403, "without a right")
    equal(request(NODES[0]["api_addr"], "GET", path, token=ROOT_TOKEN).status, 400, "root is nobody")
    request(NODES[0]["api_addr"], "POST", "/v1/sys/policies/acl/billing", {"policy": 'path "identity/oidc/token/service" { capabilities = ["read"] }'})
    request(NODES[0]["api_addr"], "POST", f"/v1/identity/entity/id/{entity}", {"policies": "billing"})
    for number, node in enumerate(NODES):
        other = NODES[(number + 1) % len(NODES)]
        token = told(node["api_addr"], path, caller)["data"]["token"]
        keys = KeySet.import_key_set(told(other["api_addr"], "/v1/identity/oidc/.well-known/keys"))
        equal(jwt.decode(token, keys).claims["sub"], entity, "whom a token is about")
        active = request(other["api_addr"], "POST", "/v1/identity/oidc/introspect", {"token": token, "client_id": "billing"}).json["active"]
        equal(active, True, "what another node says of it")


if __name__ == "__main__":
    main()
