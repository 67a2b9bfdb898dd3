"""Guarded keys with the providers' own SDKs and the usual libraries: on Python 3.13, which checks certificates strictly, on Node.js, and on
Node.js 20, which ignores proxies. git moves 100 MB.

Usage: run_guarded_sdks.py [FOLDER]     with provider-venv/, provider-sdks/ and node-20/ [default: where the setup installs them]
"""

import sys
from pathlib import Path

from basics import equal
from run_guarded import World, git
from run_guarded_provider import guard, real, team

INSTALLED = Path(sys.argv[1]) if len(sys.argv) > 1 else Path(sys.prefix).parent / "databases"
PYTHON = INSTALLED / "provider-venv/bin/python"
OLD_NODE = INSTALLED / "node-20/bin/node"
# No SDK may fall back to its provider's real address.
PYTHON_START = """
import os
from os import environ
assert all(environ[name].startswith("http://127.0.0.1:") for name in ("OPENAI_BASE_URL", "ANTHROPIC_BASE_URL"))
url, headers = environ["MOCK"], {"Authorization": "Bearer " + environ["API_KEY"]}
"""
NODE_START = """
const {env} = process, url = env.MOCK;
for (const name of ['OPENAI_BASE_URL', 'ANTHROPIC_BASE_URL']) require('assert')(env[name].startsWith('http://127.0.0.1:'));
const stripeAt = {host: 'localhost', port: new URL(url).port};
"""
PYTHON_STRIPE = "import stripe; stripe.api_key = environ['STRIPE_KEY']; stripe.api_base = url; stripe.max_network_retries = 0\n"
# Each client, with the key that the provider must get. An SDK that is given the mock's address uses the proxy instead of the base URL.
PYTHON_CLIENTS = [
    ("API_KEY", "import urllib.request as u; u.urlopen(u.Request(url + '/v1/a', headers=headers)).read()"),
    ("API_KEY", "import requests; requests.post(url + '/v1/a', 'sent', headers=headers).raise_for_status()"),
    ("API_KEY", "import httpx; httpx.get(url + '/v1/a', headers=headers).raise_for_status()"),
    ("API_KEY", "import httpx; assert httpx.Client(http2=True).get(url + '/v1/a', headers=headers).raise_for_status().http_version == 'HTTP/2'"),
    ("OPENAI_API_KEY", "import openai; openai.OpenAI().models.list(); openai.OpenAI(base_url=url + '/v1').models.list()"),
    ("OPENAI_API_KEY", "import openai\nwith openai.OpenAI().realtime.connect(model='a') as c: c.send({'type': 'a'}); assert b'type' in c.recv_bytes()"),
    ("ANTHROPIC_API_KEY", "import anthropic; anthropic.Anthropic().models.list(); anthropic.Anthropic(base_url=url).models.list()"),
    ("STRIPE_KEY", PYTHON_STRIPE + "stripe.ca_bundle_path = os.environ['SSL_CERT_FILE']; stripe.Customer.list()"),
]
BY_BASE_URL = [
    ("OPENAI_API_KEY", "new (require('openai'))().models.list().then(() => {})"),
    ("ANTHROPIC_API_KEY", "new (require('@anthropic-ai/sdk'))().models.list().then(() => {})"),
    ("OPENAI_API_KEY", """const live = new (require('openai/realtime/ws').OpenAIRealtimeWS)({model: 'a'});
        live.socket.on('open', () => live.send({type: 'a'})); live.on('event', () => live.close())"""),
]
BY_PROXY = [
    ("OPENAI_API_KEY", "new (require('openai'))({baseURL: url + '/v1'}).models.list().then(() => {})"),
    ("ANTHROPIC_API_KEY", "new (require('@anthropic-ai/sdk'))({baseURL: url}).models.list().then(() => {})"),
    ("STRIPE_KEY", "const Stripe = require('stripe'); new Stripe(env.STRIPE_KEY, {...stripeAt, httpClient: Stripe.createFetchHttpClient()}).customers.list().then(() => {})"),
]


def run(world, interpreter, text, *expected, code=0):
    (world.developer.home / "code/program").write_text(text)
    person = world.person(MOCK=world.provider.url, NODE_PATH=str(INSTALLED / "provider-sdks/node_modules"))
    person.sh(f"conclave run -- {interpreter} program", *expected, code=code)


def gets_the_key(world, interpreter, text, key, *expected):
    world.provider.seen.clear()
    run(world, interpreter, text, *expected)
    keys = {(seen.headers["X-Api-Key"] or seen.headers["Authorization"]).removeprefix("Bearer ") for seen in world.provider.seen}
    equal(keys, {real(key)}, f"the keys from {interpreter}: {text}")


def main():
    with team() as members:
        world = World(*members)
        for key, preset in (("OPENAI_API_KEY", "openai"), ("ANTHROPIC_API_KEY", "anthropic"), ("STRIPE_KEY", "stripe")):
            guard(world.lead, key, f"-guard={preset}", f"-guard={world.provider.host}")

        for key, text in PYTHON_CLIENTS:
            gets_the_key(world, PYTHON, PYTHON_START + text, key)
        run(world, PYTHON, PYTHON_START + PYTHON_STRIPE + "stripe.Customer.list()", "stripe.ca_bundle_path = ", code=1)
        for key, text in BY_BASE_URL + BY_PROXY:
            gets_the_key(world, "node", NODE_START + text, key, "Stripe.createFetchHttpClient()")
        for key, text in BY_BASE_URL:
            gets_the_key(world, OLD_NODE, NODE_START + text, key, "ignores proxies", "OPENAI_BASE_URL")
        git(world, megabytes=100)


if __name__ == "__main__":
    main()
