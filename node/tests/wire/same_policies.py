"""Sends the same requests about policies, password policies and capabilities to OpenBao and to Conclave.

Requests, names in answers and comparisons are those of same_identity.py.
"""

import base64

import same_identity
from same_identity import CLIENT_TOKEN, MAKE, compare, named

ACL, OLD, PASSWORD = "/v1/sys/policies/acl", "/v1/sys/policy", "/v1/sys/policies/password"
MAY, MAY_SELF, BY_ACCESSOR = "/v1/sys/capabilities", "/v1/sys/capabilities-self", "/v1/sys/capabilities-accessor"
ALL_RULES = "/v1/sys/internal/ui/resultant-acl"

READ = 'path "a/b" { capabilities = ["read"] }'
# Capabilities below are checked with one of these policies and with both.
RULES = """
path "kv/*" { capabilities = ["create", "read", "update", "delete", "list", "patch"] }
path "kv/none" { capabilities = ["deny"] }
path "kv/secret" { capabilities = ["sudo", "read"] }
path "kv/empty" { capabilities = [] }
path "old/*" { policy = "write" }
path "lists/" { capabilities = ["list"] }
path "lists/+/deep" { capabilities = ["read"] }
path "some*" { capabilities = ["scan", "list"] }
path "bound" {
  capabilities = ["update"]
  allowed_parameters = { "x" = ["1", "2"], "*" = [] }
  denied_parameters = { "y" = [] }
  required_parameters = ["x"]
  min_wrapping_ttl = "1m"
  max_wrapping_ttl = "1h"
}
path "sys/capabilities*" { capabilities = ["update"] }
path "sys/internal/ui/resultant-acl" { capabilities = ["read"] }
"""
MORE = 'path "kv/*" { capabilities = ["sudo"] }\npath "old/x" { capabilities = ["read"] }\npath "lists/" { capabilities = ["deny"] }'
PAGED = 'path "paged/*" {\n capabilities = ["list"]\n pagination_limit = 5\n}\npath "sys/internal/ui/resultant-acl" { capabilities = ["read"] }'
PATHS = ["kv/x", "/kv/x", "kv/none", "kv/secret", "kv/empty", "kv/", "kv", "old/x", "old/y", "lists", "lists/", "lists/a/deep", "lists/a/b/deep", "something", "bound",
         "nowhere", "sys/capabilities-self", "auth/token/lookup-self", "kv/*", "kv/+"]
CHARS = 'rule "charset" {{ charset = "{}" min-chars = {} }}'
ONLY_A = "length = 20\n" + CHARS.format("a", 20)


def coded(text):
    return base64.b64encode(text.encode()).decode()


def writes(path, *bodies):
    return [step for body in bodies for step in (("PUT", path, body), ("GET", path))]


# Invalid policies, password policies, and conditions of a policy.
BAD = [("PUT", f"{path}/three", {"policy": text}) for path in (ACL, OLD) for text in (
    5, "bad", 'path "x" {', 'path "x" { capabilities = ["bogus"] }', 'path "x" { bogus = 1 }', 'bogus "x" {}', 'path "x+*" { capabilities = ["read"] }',
    'path "x" { policy = "bogus" }')]
BAD_PASSWORD = [("PUT", f"{PASSWORD}/bad", body) for body in ({}, *({"policy": text} for text in (
    "", 5, "bad", "length = 20", ONLY_A.replace("20", "3", 1), ONLY_A.replace("20", "200", 1), "length = 4\n" + CHARS.format("a", 5), CHARS.format("a", 1),
    "length = 20\n" + CHARS.format("", 1), 'length = 20\nrule "bogus" {}')))]
BAD_TERMS = [("PUT", f"{ACL}/terms", {"policy": READ, **terms}) for terms in ({"cas": "x"}, {"cas_required": "x"}, {"ttl": -5}, {"ttl": "x"}, {"expiration": "x"})]
# These paths exist, and do not support the operation.
NOT_DONE = [("GET", ACL), ("PUT", ACL, {"policy": READ}), ("GET", PASSWORD), ("PUT", PASSWORD, {"policy": ONLY_A}), ("LIST", f"{PASSWORD}/mine"),
            ("GET", MAY), ("GET", MAY_SELF), ("GET", BY_ACCESSOR), ("POST", ALL_RULES, {})]
# Capabilities of other tokens and of the caller: path, subject, token of the request.
ASKED = [(MAY, {"token": "{rules}"}, None), (BY_ACCESSOR, {"accessor": "{rules_accessor}"}, None), (MAY_SELF, {}, "{rules}")]
EMPTY_PATH = [("POST", path, {**whom, "paths": ["kv/x", ""]}, {}, token) for path, whom, token in ASKED]
NO_TEXT = [("POST", path, {**whom, "paths": 5}, {}, token) for path, whom, token in ASKED]
DENIED = [("POST", MAY_SELF, {"paths": PATHS}, {}, "{nothing}"), ("POST", MAY, {"token": "{rules}", "path": "x"}, {}, "{nothing}"), ("GET", ALL_RULES, None, {}, "{nothing}")]
UNKNOWN = [("POST", MAY, {"token": "s.none", "path": "x"}), ("POST", BY_ACCESSOR, {"accessor": "none", "path": "x"})]
NO_TOKEN = [("POST", MAY, {"path": "x"}), ("POST", MAY, {"token": "", "path": "x"})]
NO_JSON = [("PUT", f"{ACL}/three", "{bad"), ("POST", MAY_SELF, "{bad")]
NO_PASSWORD_POLICY = [("GET", f"{PASSWORD}/none"), ("GET", f"{PASSWORD}/none/generate"), ("GET", f"{PASSWORD}/mine"), ("GET", f"{PASSWORD}/mine/generate")]

STEPS = [
    # Policies by both names of the API.
    ("LIST", ACL), ("GET", f"{ACL}?list=true"), ("LIST", f"{ACL}/"), ("GET", OLD), ("LIST", OLD), *NOT_DONE,
    *((method, f"{path}/{name}") for path in (ACL, OLD) for name in ("root", "none", "response-wrapping", "Root", "default") for method in ("DELETE", "GET")),
    *(("PUT", f"{path}/{name}", {"policy": READ}) for path in (ACL, OLD) for name in ("root", "response-wrapping")),
    *writes(f"{ACL}/One", *({"policy": text} for text in (READ, READ, coded(READ), f"\n {READ} \n", '{"path": {"a/b": {"capabilities": ["read"]}}}')), {"policy": READ, "bogus": 1}),
    *writes(f"{OLD}/two", {"policy": READ}, {"rules": READ}, {"rules": READ, "policy": ""}, {"rules": "bad", "policy": READ}), ("POST", f"{ACL}/two", {"policy": READ}),
    ("GET", f"{OLD}/one"), ("GET", f"{ACL}/TWO"), ("PUT", f"{ACL}/team/a", {"policy": READ}), ("GET", f"{ACL}/team/a"), ("LIST", ACL), ("GET", OLD), ("LIST", f"{ACL}/team"),
    ("LIST", f"{ACL}?limit=1"), *((method, f"{path}/three", body) for method in ("POST", "PUT") for path in (ACL, OLD) for body in ({}, {"policy": ""})),
    ("PUT", f"{ACL}/three", {"rules": READ}), ("PUT", f"{ACL}/", {"policy": READ}), *BAD, *NO_JSON,
    ("DELETE", f"{ACL}/two"), ("DELETE", f"{OLD}/one"), ("DELETE", f"{ACL}/team/a"), ("GET", f"{ACL}/one"), ("LIST", ACL),
    # Check-and-set, and expiry.
    *writes(f"{ACL}/terms", *({"policy": READ, **terms} for terms in (
        {"cas": 1}, {"cas": 0}, {"cas": 1}, {"cas": -1}, {"cas": 7}, {"cas": -2}, {"cas": "2"}, {"cas": None}, {"cas_required": True}, {"cas_required": True, "cas": 3}, {},
        {"cas": 4}, {}, {"ttl": "1h"}, {}, {"ttl": 0}, {"expiration": "2020-01-01T00:00:00Z"}, {"expiration": "2100-01-01T01:00:00+01:00"}, {"expiration": 4_102_444_800},
        {"expiration": "2100-01-01T00:00:00Z", "ttl": "1h"}, {"allow_slashes_in_identity_templates": False, "allow_wildcards_in_identity_templates": False}))), *BAD_TERMS,
    ("PUT", f"{OLD}/terms", {"policy": READ, "ttl": "1h", "cas": -1}), ("PUT", f"{OLD}/terms", {"policy": READ, "ttl": "1h"}), ("GET", f"{OLD}/terms"),
    ("DELETE", f"{ACL}/terms"), ("PUT", f"{ACL}/terms", {"policy": READ, "cas": -1}), ("DELETE", f"{ACL}/terms"),
    ("PUT", f"{ACL}/leave", {"policy": READ, "allow_slashes_in_identity_templates": True}), ("DELETE", f"{ACL}/leave"), ("PUT", f"{ACL}/default", {"policy": READ, "ttl": "1h"}),
    # Passwords.
    ("LIST", PASSWORD), ("DELETE", f"{PASSWORD}/none"), *writes(f"{PASSWORD}/Mine", {"policy": ONLY_A}), *NO_PASSWORD_POLICY, ("GET", f"{PASSWORD}/Mine/generate"),
    *writes(f"{PASSWORD}/coded", {"policy": coded(ONLY_A)}), ("GET", f"{PASSWORD}/coded/generate"), ("LIST", PASSWORD), ("GET", f"{PASSWORD}?list=true"), *BAD_PASSWORD,
    ("PUT", f"{PASSWORD}/key", {"policy": "bogus = 1\n" + ONLY_A}), ("DELETE", f"{PASSWORD}/key"), ("POST", f"{PASSWORD}/Mine/generate", {"policy": ONLY_A}),
    ("DELETE", f"{PASSWORD}/mine"), ("LIST", PASSWORD), ("DELETE", f"{PASSWORD}/Mine"), ("DELETE", f"{PASSWORD}/coded"), ("LIST", PASSWORD),
    # Capabilities.
    *(("PUT", f"{ACL}/{name}", {"policy": text}) for name, text in (("rules", RULES), ("more", MORE), ("paged", PAGED))),
    *(("POST", MAKE, {"policies": policies, "no_default_policy": True, "ttl": "1h"}, {name: CLIENT_TOKEN, f"{name}_accessor": "auth.accessor"})
      for name, policies in (("rules", ["rules"]), ("both", ["rules", "more"]), ("paged", ["paged"]), ("nothing", ["gone"]))),
    *(("POST", path, {**whom, "paths": PATHS}, {}, token) for path, whom, token in [
        *ASKED, (MAY, {"token": "{both}"}, None), (MAY, {"token": "{nothing}"}, None), (BY_ACCESSOR, {"accessor": "{both_accessor}"}, None), (MAY_SELF, {}, "{both}"), (MAY_SELF, {}, None)]),
    *(("POST", path, {**whom, **body}, {}, token) for path, whom, token in ASKED for body in (
        {}, {"path": "kv/x"}, {"paths": "kv/x,kv/none"}, {"path": ["kv/x", "kv/none"]}, {"paths": []}, {"paths": ["kv/x"], "path": "kv/none"}, {"paths": ["kv/x", "kv/x"]},
        {"path": ""}, {"path": "capabilities"})),
    *EMPTY_PATH, *NO_TEXT, *DENIED, *UNKNOWN, *NO_TOKEN, ("POST", BY_ACCESSOR, {"path": "x"}), ("POST", MAY_SELF, {"path": "x"}, {}, "s.none"),
    ("GET", ALL_RULES), *(("GET", ALL_RULES, None, {}, token) for token in ("{rules}", "{both}", "{paged}", "s.none")),
    ("DELETE", f"{ACL}/rules"), ("DELETE", f"{ACL}/more"), ("DELETE", f"{ACL}/paged"), ("POST", MAY, {"token": "{rules}", "path": "kv/x"}),
]

# Refusals with the same status and an error message of Conclave's own: OpenBao wraps its message in a list of one, or names Go's types.
OWN_WORDS = {named(step) for step in [*BAD, *BAD_PASSWORD, *BAD_TERMS, *NOT_DONE, *DENIED, *UNKNOWN]}

# Intended differences, with their reasons.
_TEXT = "the built-in policies have texts of our own"
_WARNED = "the answer warns about likely mistakes in the policy"
DIFFERENT = {
    **dict.fromkeys([f"GET {path}/{name}" for path in (ACL, OLD) for name in ("default", "response-wrapping")], _TEXT),
    f"LIST {ACL}/team": "all policies are one list, whatever slashes their names have",
    f"LIST {ACL}?limit=1": "all lists support pages",
    named(("PUT", f"{ACL}/default", {"policy": READ, "ttl": "1h"})): "nearly all tokens depend on this policy, so it cannot expire",
    named(("PUT", f"{ACL}/leave", {"policy": READ, "allow_slashes_in_identity_templates": True})): "the value of a template is data, and never more than one segment of a path",
    **dict.fromkeys([named(step) for step in NO_PASSWORD_POLICY], "there is no such path: 404 without an error message"),
    named(("PUT", f"{PASSWORD}/key", {"policy": "bogus = 1\n" + ONLY_A})): "an unknown key is refused",
    named(("POST", f"{PASSWORD}/Mine/generate", {"policy": ONLY_A})): "the path stands for a policy with that name, which is refused",
    **dict.fromkeys([named(("PUT", f"{ACL}/{name}", {"policy": text})) for name, text in (("rules", RULES), ("more", MORE))], _WARNED),
    **dict.fromkeys([named(step) for step in EMPTY_PATH], "a blank item beside others is dropped, as in every list"),
    **dict.fromkeys([named(step) for step in NO_TOKEN], "a missing token in the body gets 400, not 500"),
    f"GET {ALL_RULES} as {{paged}}": "the answer also has pagination_limit",
}

if __name__ == "__main__":
    same_identity.MOMENTS.update({"modified", "expiration"})
    same_identity.UNORDERED.update({"policies", "capabilities"})
    compare(STEPS, OWN_WORDS, DIFFERENT)
