"""The ACME server behind a round-robin balancer: certbot while the leader is killed, all challenges, and bad input."""

import hashlib
import json
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import requests
from acme_network import (
    BIN,
    CLIENTS,
    LINK_LOCAL,
    OWN,
    OWN_V6,
    URL,
    ZONE,
    Data,
    Network,
    network,
)
from acme_requests import JOSE, Client, Key, Site, b64, identifiers, refused
from basics import TIMEOUT_S, check, equal
from cryptography import x509
from cryptography.hazmat.primitives import serialization

WELL_KNOWN = "/.well-known/acme-challenge/"


def certbot_gets_renews_and_revokes(net: Network) -> None:
    def certbot(*arguments: str) -> str:
        folders = [f"--{kind}-dir={net.folder / 'certbot'}" for kind in ("config", "work", "logs")]
        return net.run(str(BIN / "certbot"), *arguments, "-n", f"--server={URL}/roles/web/acme/directory", *folders, REQUESTS_CA_BUNDLE=net.trusted)

    names, chain = [f"certbot.{ZONE}", f"www.{ZONE}"], net.folder / f"certbot/live/certbot.{ZONE}/fullchain.pem"
    eab = net.ask("POST", "pki/roles/web/acme/new-eab")
    net.kill_leader_at(names[0])
    certbot("certonly", "--standalone", f"--http-01-address={CLIENTS}", "-d", ",".join(names), "--agree-tos", f"--email=ann@{ZONE}", "--no-eff-email",
            f"--eab-kid={eab['id']}", f"--eab-hmac-key={eab['key']}")
    net.restart_killed()
    first = net.judge(chain.read_bytes(), *names)
    # It is new, so only the renewal information makes certbot replace it.
    net.ask("POST", "pki/revoke", {"serial_number": f"{first.serial_number:040x}"})
    certbot("renew", "--no-random-sleep-on-renew")
    second = net.judge(chain.read_bytes(), *names)
    check(second != first and not net.is_revoked(second), "certbot renews a certificate that was revoked")
    check("not due for renewal" in certbot("renew", "--no-random-sleep-on-renew"), "certbot keeps a certificate that is good")
    certbot("revoke", f"--cert-path={chain}", "--reason=keycompromise", "--no-delete-after-revoke")
    check(net.is_revoked(second), "certbot revokes")


def any_node_takes_any_nonce_once(net: Network) -> None:
    client = Client(net).register()

    def at(node: Data, method: str, path: str, **more: object) -> requests.Response:
        return requests.request(method, f"{node['api_addr']}/v1/pki/roles/web/acme/{path}", verify=net.cluster["ca_cert"], timeout=TIMEOUT_S, **more)  # type: ignore[arg-type]

    for node in net.nodes:
        head, get = at(node, "HEAD", "new-nonce"), at(node, "GET", "new-nonce")
        equal((head.status_code, get.status_code, head.headers["Cache-Control"]), (200, 204, "no-store"), "new-nonce")
        equal(get.links["index"]["url"], f"{client.base}/directory", "the link to the directory")
        for nonce in (head.headers["Replay-Nonce"], get.headers["Replay-Nonce"]):
            message = json.dumps(client.signed("new-order", identifiers(f"once.{ZONE}"), nonce=nonce))
            with ThreadPoolExecutor() as pool:
                sent = [pool.submit(at, other, "POST", "new-order", data=message, headers=JOSE) for other in net.nodes * 2]
            answers = sorted((one.result() for one in sent), key=lambda answer: answer.status_code)
            equal(answers[0].status_code, 201, answers[0].text)
            for answer in answers[1:]:
                refused(answer, "badNonce")
    equal(len(client.ok("orders")["orders"]), 2 * len(net.nodes), "orders that were made")
    equal(client.ok("directory")["renewalInfo"], f"{client.base}/renewal-info", "the directory by POST")


def malformed_requests_are_refused(net: Network) -> None:
    client, other, name = Client(net).register(), Client(net).register(), f"a.{ZONE}"
    good = client.signed("orders")
    for message in ({}, good | {"header": {}}, good | {"signature": b64(bytes(64))}, good | {"payload": b64({})}, good | {"protected": "="}, good | {"payload": "A" * 70_000}):
        refused(client.send("orders", message), "malformed")
    refused(client.http("POST", f"{client.base}/orders", json=good), "malformed", 415)
    refused(client.http("POST", f"{client.base}/orders", data=json.dumps(good), headers=JOSE | {"X-Conclave-Idempotency-Key": "k"}), "malformed")
    refused(client.send("new-order", good), "unauthorized", 403)
    equal(client.send("orders", good).status_code, 200, "a nonce that only forged requests have used")
    for algorithm in ("none", "HS256", "ES384", "RS256"):
        refused(client.post("orders", alg=algorithm), "badSignatureAlgorithm")
    for nonce in ("", None, "AAAA", "!"):
        refused(client.post("orders", nonce=nonce), "badNonce")
    refused(client.post("orders", jwk=client.key.jwk), "malformed")
    refused(client.post("orders", crit=["b64"]), "malformed")
    refused(client.post("orders", kid=other.url), "malformed")
    refused(client.post("orders", kid=f"{client.url}0"), "accountDoesNotExist")
    refused(Client(net, key=Key("RS256", 1024)).post("new-account", {}), "badPublicKey")
    refused(Client(net).post("new-account", {"contact": ["tel:1"]}), "unsupportedContact")
    refused(Client(net).post("new-account", {"contact": [f"mailto:a@{ZONE},b@{ZONE}"]}), "invalidContact")
    elsewhere = Client(net, "acme", client.key)
    refused(elsewhere.post("new-account", {"onlyReturnExisting": True}), "accountDoesNotExist")
    elsewhere.url = client.url.replace("roles/web/", "")
    refused(elsewhere.post("orders"), "accountDoesNotExist")
    refused(client.post("new-order", identifiers("example.org")), "rejectedIdentifier")
    anything = Client(net, "acme").register()
    for wrong in ("", f"{name}.", f"a..{ZONE}", f"a.*.{ZONE}", f"{name}/x", f"x@{name}", f"{name}:81", "0x7f.1", "2130706433", f"\u00e4.{ZONE}"):
        refused(anything.post("new-order", {"identifiers": [{"type": "dns", "value": wrong}]}), "rejectedIdentifier")
    refused(client.post("new-order", {"identifiers": [{"type": "email", "value": f"a@{ZONE}"}]}), "unsupportedIdentifier")
    refused(client.post("new-order", identifiers(*(f"{number}.{name}" for number in range(101)))), "malformed")
    order = client.order(name)
    refused(client.post(order["finalize"], Key().csr(name)), "orderNotReady", 403)
    for url in (order["url"], order["authorizations"][0], client.challenge(order["authorizations"][0], "http-01")[0]["url"]):
        refused(other.post(url), "malformed", 404)
    refused(other.post(client.url, {"status": "deactivated"}), "unauthorized", 403)
    client.ok(order["authorizations"][0], {"status": "deactivated"})
    equal(client.ok(order["url"])["status"], "invalid", "an order whose authorization was deactivated")


def accounts_change_their_keys_and_end(net: Network) -> None:
    client, other = Client(net).register(contact=[f"mailto:ann@{ZONE}"]), Client(net).register()

    def change(key: Key, **fields: object) -> requests.Response:
        inner = key.jws({"jwk": key.jwk, "url": f"{client.base}/key-change"}, {"account": client.url, "oldKey": client.key.jwk, **fields})
        return client.post("key-change", inner)

    refused(change(Key(), oldKey=other.key.jwk), "malformed")
    refused(change(Key(), account=other.url), "malformed")
    equal((change(other.key).status_code, change(other.key).headers["Location"]), (409, other.url), "a key that is in use")
    for algorithm in ("ES384", "ES512", "EdDSA", "RS256", "PS384"):
        old, key = client.key, Key(algorithm)
        equal(change(key).status_code, 200, algorithm)
        refused(Client(net, key=old).post("new-account", {"onlyReturnExisting": True}), "accountDoesNotExist")
        client.key = key
        equal(Client(net, key=key).ok("new-account", {})["url"], client.url, f"the account of the new key, by {algorithm}")
    equal(client.ok(client.url, {"contact": [f"mailto:bob@{ZONE}"]})["contact"], [f"mailto:bob@{ZONE}"], "a new contact")
    order, path = client.order(f"a.{ZONE}"), f"pki/acme/mgmt/account/keyid/{client.url.rpartition('/')[2]}"
    shown = net.ask("GET", path)
    equal((shown["directory"], [one["order_id"] for one in shown["orders"]]), ("roles/web/acme/", [order["url"].rpartition("/")[2]]), "an account")
    check(shown["key_id"] in net.ask("LIST", "pki/acme/mgmt/account/keyid")["keys"], "the account is listed")
    net.ask("POST", path, {"status": "revoked"})
    refused(client.post("orders"), "unauthorized", 401)
    net.ask("POST", path, {"status": "valid"})
    client.ok(client.url, {"status": "deactivated"})
    refused(Client(net, key=client.key).post("new-account", {}), "unauthorized", 401)


def respond(net: Network, site: Site, client: Client, order: Data, kind: str) -> Data:
    for url in order["authorizations"]:
        (challenge, proof), name = client.challenge(url, kind), client.ok(url)["identifier"]["value"]
        site.pages[WELL_KNOWN + challenge["token"]] = (200, f"{proof}\n")
        site.prove_by_alpn(name, proof)
        record = net.names.aliases.get(f"_acme-challenge.{name}", f"_acme-challenge.{name}")
        net.names.texts.setdefault(record, ["other"]).append(b64(hashlib.sha256(proof.encode()).digest()))
        equal(client.post(challenge["url"], {}).links["up"]["url"], url, "the link of a challenge")
    return order


def each_challenge_gives_certificates(net: Network, site: Site) -> None:
    name, client, v6 = f"own.{ZONE}", Client(net, "issuer/default/acme").register(), Site(net, OWN_V6)
    net.names.addresses |= {name: OWN, f"six.{ZONE}": OWN_V6}
    net.names.aliases[f"_acme-challenge.{name}"] = f"delegated.{ZONE}"
    for kind, at, names, algorithm in [("http-01", site, [name, OWN], "RS256"), ("tls-alpn-01", site, [name, OWN], "ES384"),
                                       ("http-01", v6, [f"six.{ZONE}", OWN_V6], "EdDSA"), ("tls-alpn-01", v6, [OWN_V6], "ES256"),
                                       ("dns-01", site, [name, f"*.{name}"], "ES256")]:
        order = respond(net, at, client, client.order(*names), kind)
        net.judge(client.finish(order, Key(algorithm).csr(*names)), *names)
    equal([one["type"] for one in client.ok(client.order(f"*.{name}")["authorizations"][0])["challenges"]], ["dns-01"], "challenges of a wildcard")
    # By the system's name server, and through a redirect to a server whose certificate is for another name.
    net.ask("POST", "pki/config/acme", {"dns_resolver": ""})
    order = client.order(name)
    challenge, proof = client.challenge(order["authorizations"][0], "http-01")
    site.pages |= {WELL_KNOWN + challenge["token"]: (302, f"https://{OWN}/moved"), "/moved": (200, proof)}
    client.ok(challenge["url"], {})
    client.finish(order, Key().csr(name))


def certificates_have_only_what_was_proven(net: Network, site: Site) -> None:
    name, client, key = f"own.{ZONE}", Client(net).register(), Key("ES512")
    order = respond(net, site, client, client.order(name.upper()), "http-01")
    client.outcome(order["authorizations"][0])
    for csr in (key.csr(name, f"b.{ZONE}"), key.csr(name, subject=f"CN=b.{ZONE}"), key.csr(), client.key.csr(name), {"csr": "AAAA"}, {}):
        refused(client.post(order["finalize"], csr), "badCSR")
    csr = key.csr(subject=f"CN={name},O=Forged", extension=x509.BasicConstraints(True, None))
    leaf = net.judge(client.finish(order, csr), name)
    equal((leaf.subject.rfc4514_string(), "CA:TRUE" in net.run("openssl", "x509", "-in", "leaf.pem", "-text")), (f"CN={name}", False), "the subject")
    equal([usage._name for usage in leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value], ["serverAuth"], "the purposes")
    equal(net.judge(client.finish(order, csr), name), leaf, "a request that is repeated")
    refused(client.post(order["finalize"], Key().csr(name)), "orderNotReady", 403)

    key_id = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    named = f"{b64(key_id)}.{b64(leaf.serial_number.to_bytes(20))}"
    window = client.http("GET", f"{client.base}/renewal-info/{named}").json()["suggestedWindow"]
    check(leaf.not_valid_before_utc.isoformat() < window["start"] < window["end"] < leaf.not_valid_after_utc.isoformat(), f"the window: {window}")
    refused(client.http("GET", f"{client.base}/renewal-info/AAAA.{named.partition('.')[2]}"), "malformed", 404)
    order = respond(net, site, client, client.order(name, replaces=named), "http-01")
    equal(order["replaces"], named, "the certificate that an order replaces")
    second = net.judge(client.finish(order, Key().csr(name)), name)
    refused(client.post("new-order", identifiers(name) | {"replaces": named}), "alreadyReplaced", 409)

    stranger, (own, next_one) = Client(net).register(), ({"certificate": b64(one.public_bytes(serialization.Encoding.DER))} for one in (leaf, second))
    for caller in (stranger, Client(net)):
        refused(caller.post("revoke-cert", own), "unauthorized", 403)
    refused(client.post("revoke-cert", own | {"reason": 6}), "badRevocationReason")
    Client(net, key=key).ok("revoke-cert", own)
    refused(client.post("revoke-cert", own), "alreadyRevoked")
    stranger.outcome(respond(net, site, stranger, stranger.order(name), "http-01")["authorizations"][0])
    stranger.ok("revoke-cert", next_one)
    check(net.is_revoked(leaf) and net.is_revoked(second), "revoked by the key, and by an account that has proven the name")


def wrong_proofs_fail(net: Network, site: Site) -> Callable[[], None]:
    """Returns the check, since each is tried for some seconds."""
    client, local, waiting = Client(net, "acme").register(), [Site(net, "127.0.0.1"), Site(net, LINK_LOCAL)], []
    net.names.addresses |= {f"loopback.{ZONE}": "127.0.0.1", f"link.{ZONE}": LINK_LOCAL}

    def attempt(kind: str, words: str, name: str = "", page: tuple[int, str] = (404, ""), **alpn: object) -> None:
        name = name or f"wrong{len(waiting)}.{ZONE}"
        net.names.addresses.setdefault(name, OWN)
        order = client.order(name)
        challenge, proof = client.challenge(order["authorizations"][0], kind)
        path = WELL_KNOWN + challenge["token"]
        site.pages[path] = (page[0], page[1].replace("PATH", path))
        site.prove_by_alpn(name, proof if alpn else "wrong", **alpn)  # type: ignore[arg-type]
        net.names.texts[f"_acme-challenge.{name}"] = ["canary"]
        # They would prove it, if they were asked.
        for forbidden in local:
            forbidden.pages[path] = (200, proof)
            forbidden.prove_by_alpn(name, proof)
        client.ok(challenge["url"], {})
        waiting.append((order, words))

    for host in ("127.0.0.1", "2130706433", "0.0.0.0", "[::ffff:127.0.0.1]", LINK_LOCAL, f"loopback.{ZONE}", f"link.{ZONE}"):
        attempt("http-01", "is not allowed", page=(302, f"http://{host}PATH"))
    for kind, name in [("http-01", f"loopback.{ZONE}"), ("http-01", LINK_LOCAL), ("tls-alpn-01", f"link.{ZONE}"), ("tls-alpn-01", "127.0.0.1")]:
        attempt(kind, "is not allowed", name)
    attempt("http-01", "port 80 or 443", page=(302, f"http://{OWN}:8200/"))
    attempt("http-01", "too many redirects", page=(302, "PATH"))
    attempt("http-01", "not the key authorization", page=(200, "canary"))
    attempt("http-01", "too long", page=(200, "canary" * 1000))
    attempt("http-01", "status 404")
    attempt("dns-01", "no TXT record has")
    attempt("tls-alpn-01", "critical extension")
    attempt("tls-alpn-01", "critical extension", critical=False)
    attempt("tls-alpn-01", "only this name", more=(f"b.{ZONE}",))
    attempt("tls-alpn-01", "acme-tls/1", alpn=False)

    def have_failed() -> None:
        for order, words in waiting:
            outcome = client.outcome(order["authorizations"][0])
            check(outcome["status"] == "invalid" and words in outcome["challenges"][0]["error"]["detail"] and "canary" not in str(outcome), f"{words}: {outcome}")
        refused(client.post(waiting[0][0]["finalize"], Key().csr(f"wrong0.{ZONE}")), "orderNotReady", 403)
        equal([forbidden.connections for forbidden in local], [0, 0], "connections to local addresses")
        net.ask("POST", "pki/config/acme", {"challenge_permitted_ip_ranges": "127.0.0.1"})
        attempt("http-01", "", f"loopback.{ZONE}")
        equal(client.outcome(waiting[-1][0]["authorizations"][0])["status"], "valid", "a local address that the operator has named")

    return have_failed


def floods_end_and_bindings_pass(net: Network) -> None:
    def index() -> int:
        return int(net.send("GET", "pki/config/acme").headers["X-Conclave-Index"])

    stranger, names = Client(net).register(), identifiers(*(f"{number}.{ZONE}" for number in range(100)))
    answers = [stranger.post("new-order", names) for _ in range(21)]
    refused(answers[-1], "rateLimited", 429)
    check(answers[0].ok and int(answers[-1].headers["Retry-After"]) > 0, "a flood of orders is told when to come back")
    net.ask("POST", "pki/config/acme", {"eab_policy": "new-account-required"})
    before = index()
    for _ in range(100):
        refused(stranger.post("new-order", {}, kid=f"{stranger.url}0"), "accountDoesNotExist")
    check(index() - before < 50, "nonces, and requests without an account, write nothing")

    client, (eab, other, deleted) = Client(net), (net.ask("POST", f"pki/{path}/new-eab") for path in ("roles/web/acme", "acme", "roles/web/acme"))
    net.ask("DELETE", f"pki/eab/{deleted['id']}")
    listed = net.ask("LIST", "pki/eab")["key_info"]
    equal({key: one["acme_directory"] for key, one in listed.items()}, {eab["id"]: "roles/web/acme/directory", other["id"]: "acme/directory"}, "bindings")
    refused(client.post("new-account", {}), "externalAccountRequired", 401)
    for wrong in (other, deleted, eab | {"key": other["key"]}):
        refused(client.post("new-account", client.binding(wrong)), "unauthorized", 403)
    refused(client.post("new-account", client.binding(eab, Key().jwk)), "malformed")
    made = client.ok("new-account", client.binding(eab), 201)
    equal(made["externalAccountBinding"], client.binding(eab)["externalAccountBinding"], "the binding in the new account")
    client.url = made["url"]
    client.ok("new-order", names, 201)
    second = Client(net)
    refused(second.post("new-account", second.binding(eab)), "unauthorized", 403)
    stranger.ok("orders")
    net.ask("POST", "pki/config/acme", {"eab_policy": "always-required"})
    refused(stranger.post("orders"), "externalAccountRequired", 401)
    client.ok("orders")


def settings_close_directories(net: Network) -> None:
    # Vault's instructions have this step.
    net.ask("POST", "sys/mounts/pki/tune", {"passthrough_request_headers": ["If-Modified-Since"], "allowed_response_headers": ["Last-Modified", "Location", "Replay-Nonce", "Link"]})
    for field, value in [("allowed_roles", "missing"), ("allowed_roles", "*,web"), ("allowed_issuers", "missing"), ("default_directory_policy", "role:missing"),
                         ("default_directory_policy", "x"), ("dns_resolver", f"ns.{ZONE}:53"), ("eab_policy", "x"), ("max_ttl", 0), ("challenge_excluded_ip_ranges", "x")]:
        equal(net.send("POST", "pki/config/acme", {field: value}).status_code, 400, f"{field}={value}")
    net.ask("POST", "pki/roles/other", {"allow_any_name": True})
    root = net.ask("POST", "pki/root/generate/internal", {"common_name": "Other", "key_type": "ec"})["issuer_id"]
    net.ask("POST", "pki/config/acme", {"allowed_roles": "web", "allowed_issuers": "default", "default_directory_policy": "forbid"})
    paths = ["roles/web/", "", "issuer/default/", "roles/other/", f"issuer/{root}/roles/web/"]
    equal([net.send("GET", f"pki/{path}acme/directory").status_code for path in paths], [200, 403, 403, 400, 403], "directories")
    for method, path in [("POST", "acme/new-eab"), ("LIST", "eab"), ("LIST", "acme/mgmt/account/keyid"), ("GET", "config/acme")]:
        equal(Client(net).http(method, f"{URL}/{path}").status_code, 403, f"{path} without a token")
    net.ask("POST", "pki/config/acme", {"enabled": False})
    equal(net.send("GET", "pki/roles/web/acme/directory").status_code, 404, "ACME is off")


def main(net: Network) -> None:
    site = Site(net, OWN)
    have_failed = wrong_proofs_fail(net, site)
    any_node_takes_any_nonce_once(net)
    malformed_requests_are_refused(net)
    accounts_change_their_keys_and_end(net)
    each_challenge_gives_certificates(net, site)
    certificates_have_only_what_was_proven(net, site)
    have_failed()
    floods_end_and_bindings_pass(net)
    settings_close_directories(net)


with network() as own_network:
    (certbot_gets_renews_and_revokes if sys.argv[1:] == ["certbot"] else main)(own_network)
