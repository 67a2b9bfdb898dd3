"""The proxy of `conclave run` for guarded keys, with curl, git, urllib and Node.js. It kills the node.

Usage: run_guarded.py [PART...]
"""

import base64
import json
import os
import signal
import subprocess
import sys
import time
import urllib.parse

from basics import TIMEOUT_S, check, equal, eventually, free_port
from run_flags import read_until
from run_guarded_provider import (
    PROJECT,
    CompanyProxy,
    Provider,
    Server,
    guard,
    log_in,
    real,
    team,
)
from team_dev import Person, api
from wire import NODES

BEARER = f"Bearer {real('API_KEY')}"
MASKED = f"Bearer {'*' * len(real('API_KEY'))}"
CURL = 'curl -sS -H "Authorization: Bearer $API_KEY"'
URLLIB = """
import os, ssl, sys, urllib.request
tls = ssl.create_default_context()
tls.verify_flags |= ssl.VERIFY_X509_STRICT
call = urllib.request.Request(sys.argv[1], b"sent", {"Authorization": "Bearer " + os.environ["API_KEY"]})
print(urllib.request.urlopen(call, context=tls).read().decode())
"""
NODE_HEADERS = "const headers = {authorization: `Bearer ${process.env.API_KEY}`}, url = process.argv[2];"
FETCH = NODE_HEADERS + "fetch(url, {method: 'POST', body: 'sent', headers}).then(answer => answer.text()).then(console.log);"
HTTPS = NODE_HEADERS + "require('https').request(url, {method: 'POST', headers}, answer => answer.pipe(process.stdout)).end('sent');"
# The second part is sent only once the first has come back.
DUPLEX = NODE_HEADERS + """
const call = require('https').request(url, {method: 'POST', headers}, answer => answer.once('data', () => call.end('two')).pipe(process.stdout));
call.write('one ');
"""
WEBSOCKET = NODE_HEADERS + """
const socket = new WebSocket(url, {headers: process.argv[3] ? {} : headers}), messages = process.argv[3] ? ['hello'] : ['hello', 'key'];
socket.onopen = () => socket.send(messages.shift());
socket.onmessage = event => { console.log(event.data); messages.length ? socket.send(messages.shift()) : socket.close(1000); };
socket.onclose = event => console.log(event.code);
"""


class World:
    def __init__(self, developer, lead, folder):
        self.developer, self.lead, self.folder = developer, lead, folder
        self.provider = Provider(folder)
        self.url = f"{self.provider.url}/v1"
        guard(lead, "API_KEY", f"-guard={self.provider.host}", "'-allow=* /v1/*'")
        lead.sh("conclave set MODE=test")

    def person(self, **variables):
        return Person(self.developer.home, self.developer.variables | variables)

    def run(self, script, *expected, flags="", code=0, **variables):
        (self.developer.home / "code/script").write_text(script)
        return self.person(**variables).sh(f"conclave run {flags} -- sh -e script", *expected, code=code)

    def program(self, interpreter, text, arguments):
        (self.developer.home / "code/program").write_text(text)
        return self.run(f"{interpreter} program {arguments}", SSL_CERT_FILE=str(self.folder / "ca.pem"))

    def start(self, script, *flags, **variables):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        person = self.person(**variables)
        return subprocess.Popen(["conclave", "run", *flags, "--", "sh", "-c", script], env=person.environment(), cwd=person.home / "code", bufsize=0, **pipes)

    def start_asking(self, *flags, **variables):
        """Starts a command that prints the status of a request for each line of its input."""
        process = self.start(f"echo ready; while read path; do {CURL} -o /dev/null -w '%{{http_code}}\\n' {self.url}/$path; done", *flags, **variables)
        equal(line(process), "ready", "the start")
        return process


def line(process):
    return read_until(process.stdout.fileno(), b"\n").decode().strip()


def ask(process, path="a"):
    process.stdin.write(f"{path}\n".encode())
    return line(process)


def clients(world):
    provider, url = world.provider, f"{world.url}/a%20b?c=%2F"
    for name, call in {
        "HTTP/1.1": lambda: world.run(f"{CURL} --http1.1 -d sent '{url}'", f"Guarded: API_KEY works only at {provider.host}"),
        "HTTP/2": lambda: world.run(f"{CURL} --http2 -d sent -w '%{{stderr}}version %{{http_version}}' '{url}'", "version 2"),
        "by path": lambda: world.run(f"{CURL} -d sent '{url}'", flags=f"-path=secret/{PROJECT}/dev/app"),
        "urllib": lambda: world.program(sys.executable, URLLIB, f"'{url}'"),
        "fetch": lambda: world.program("node", FETCH, f"'{url}'"),
        "https": lambda: world.program("node", HTTPS, f"'{url}'"),
    }.items():
        answer = json.loads(call())
        equal((answer["key"], answer["body"]), (MASKED, "sent"), f"the answer to {name}")
        seen = provider.seen.pop()
        equal((seen.path, seen.headers["Authorization"], seen.headers["Host"]), ("/v1/a%20b?c=%2F", BEARER, provider.host), f"the request of {name}")
        check(not seen.headers["Proxy-Authorization"], "the proxy's password stays here")

    equal(world.run(f"{CURL} -o /dev/null -w '%{{http_code}}' {world.url}/teapot"), "418", "the provider's status")
    world.run(f"{CURL} -I --http1.1 {world.url}/a; {CURL} -I {world.url}/a", "content-length")
    equal(provider.last("Transfer-Encoding"), None, "the body of a request without one")

    guard(world.lead, "BY_ADDRESS", f"-guard=127.0.0.1:{provider.server_port}", "-header=X-Key")
    world.run(f'curl -sS -H "X-Key: $BY_ADDRESS" https://127.0.0.1:{provider.server_port}/a')
    equal(provider.last("X-Key"), real("BY_ADDRESS"), "the key at an address")
    world.lead.sh("conclave unset BY_ADDRESS")


def refusals(world):
    count = len(world.provider.seen)
    process = world.start(f"for _ in 1 2; do {CURL} {world.provider.url}/admin; echo; done; {CURL} -H 'Host: other.test' {world.url}/a")
    output, errors = (text.decode() for text in process.communicate(timeout=TIMEOUT_S))
    messages = [json.loads(answer)["error"]["message"] for answer in output.splitlines()]
    check("Host" in messages[2] and errors.count(messages[0].removeprefix("conclave: ")) == 1, f"{messages}\n{errors}")
    world.run(f"{CURL} --cacert {world.folder}/ca.pem {world.url}/a", "does not trust the proxy", "SSL_CERT_FILE", code=60)

    address = '"http://${HTTPS_PROXY#*@}"'
    world.run(f"{CURL} -x {address} {world.url}/a", "407", code=56)
    world.run(f"{CURL} -x {address} -U conclave:wrong {world.url}/a", "407", code=56)
    world.run(f"{CURL} {address}/conclave-guarded/wrong/{world.provider.host}/v1/a", "serves only the command")
    equal(len(world.provider.seen), count, "the requests at the provider")


def streams(world):
    provider = world.provider
    for version in ("--http1.1", "--http2"):
        for end, rest, is_whole in (("whole", b"second\n", True), ("broken", b"", False)):
            process = world.start(f"{CURL} {version} -N {world.url}/stream/{end}")
            equal(line(process), "first", "the part before the provider goes on")
            provider.go_on.set()
            equal((process.communicate(timeout=TIMEOUT_S)[0], process.returncode == 0), (rest, is_whole), f"a {end} stream with {version}")

        provider.client_has_left.clear()
        process = world.start(f"{CURL} {version} -N {world.url}/stream/forever & read _; kill $!; read _")
        equal(line(process), "first", "the first part")
        process.stdin.write(b"\n")
        check(provider.client_has_left.wait(TIMEOUT_S), f"the provider's connection stays after the client of {version} has left")
        process.communicate(timeout=TIMEOUT_S)
    equal(world.program("node", DUPLEX, f"{world.url}/duplex"), "ONE TWO", "both directions at once")


def websockets(world):
    url = f"wss://{world.provider.host}/v1/realtime"
    equal(world.program("node", WEBSOCKET, url).splitlines(), ["hello", MASKED, "1000"], "the messages")
    equal(world.provider.last("Authorization"), BEARER, "the handshake's key")
    equal(world.program("node", WEBSOCKET, f"{url} direct").splitlines(), ["hello", "1000"], "the messages without a key")


def base_urls(world):
    provider = world.provider
    guard(world.lead, "OPENAI_API_KEY", "-guard=openai", f"-guard={provider.host}")
    call = 'curl -sSf --noproxy "*" -H "Authorization: Bearer $OPENAI_API_KEY"'
    for script, variables, path in (
        (f"{call} $OPENAI_BASE_URL/models", {}, "/v1/models"),
        (f"{call} https${{OPENAI_BASE_URL#http}}/models", {}, "/v1/models"),
        (f"{call} $OPENAI_BASE_URL/models", {"OPENAI_BASE_URL": f"{provider.url}/v1/own/"}, "/v1/own/models"),
        (f"conclave run -- sh -c '{call} $OPENAI_BASE_URL/inner'", {}, "/v1/inner"),
    ):
        world.run(script, flags="-with-token", **variables)
        equal((provider.seen[-1].path, provider.last("Authorization"), provider.last("Host")), (path, f"Bearer {real('OPENAI_API_KEY')}", provider.host), script)
    equal(world.run("echo $OPENAI_BASE_URL", "names a server at which", OPENAI_BASE_URL="https://a.test"), "https://a.test\n", "another server")
    world.lead.sh("conclave unset OPENAI_API_KEY")


def other_traffic(world):
    provider, other, plain, company = world.provider, Provider(world.folder), Provider(world.folder, has_tls=False), Server(CompanyProxy)
    authority = str(world.folder / "ca.pem")

    # The earlier certificates still count: in a tunnel, and for a request that the proxy sends itself.
    world.run(f"curl -sSv {other.url}/a", "issuer: CN=authority", CURL_CA_BUNDLE=authority)
    world.run(f"curl -sS {other.url}/a", code=60)
    world.run(f"node -e 'fetch(\"{other.url}/a\").then(answer => console.log(answer.status))'", "200", NODE_EXTRA_CA_CERTS=authority)
    own = f'curl -sS -H "Authorization: Bearer mine" -H "X-Other: $API_KEY" {provider.url}/admin'
    world.run(own, "Bearer mine", SSL_CERT_FILE=authority)
    check(provider.last("X-Other").startswith("conclave-"), "a placeholder in another header stays")
    world.run(own, "localhost did not answer")
    check(int(world.run("grep -c BEGIN $REQUESTS_CA_BUNDLE")) > 50, "the bundle has the usual certificates")

    proxy = f"http://ann:p%40ss@127.0.0.1:{company.server_port}"
    variables = {"SSL_CERT_FILE": authority, "https_proxy": proxy, "http_proxy": proxy, "no_proxy": "127.0.0.1,localhost"}
    world.run(f"curl -sSf https://a.corp.test:{other.server_port}/a; curl -sSf {other.url}/a {plain.url}/a http://b.corp.test/a; {CURL} -f {world.url}/a",
              "from the proxy", MASKED, **variables)
    login = "Basic " + base64.b64encode(b"ann:p@ss").decode()
    equal([(seen.path, seen.headers["Proxy-Authorization"]) for seen in company.seen],
          [(f"a.corp.test:{other.server_port}", login), ("http://b.corp.test/a", login)], "the requests at the company's proxy")
    world.run(f"{CURL} -f {world.url}/a", MASKED, NO_PROXY="*")
    world.run("true", "ALL_PROXY must be", code=1, ALL_PROXY=f"socks5://127.0.0.1:{free_port()}")


def git(world, megabytes=2):
    guard(world.lead, "GITHUB_TOKEN", "-guard=github", f"-guard={world.provider.host}")
    world.developer.sh(f"git init -q --bare -b main {world.folder}/team/shop.git; git config --global credential.helper store; "
                       "git config --global core.compression 0")
    world.developer.sh(f"git init -q -b main first; cd first; head -c {megabytes}000000 /dev/urandom > file; git add file; git commit -qm a")
    url = f"{world.provider.url}/team/shop.git"
    # git's first request has no key, so this machine must trust the server too.
    authority = str(world.folder / "ca.pem")
    for script in (f"git -C first push -q {url} main", f"git clone -q {url} second; cmp first/file second/file"):
        process = world.start(f"set -e; {script}", GIT_TERMINAL_PROMPT="0", SSL_CERT_FILE=authority)
        errors = process.communicate(timeout=10 * TIMEOUT_S)[1]
        equal(process.returncode, 0, f"{script}: {errors}")

    # git's own settings lead it neither around the proxy, nor away from its other certificates.
    world.developer.sh(f"git config --global http.proxy 127.0.0.1:{free_port()}; git config --global http.sslCAInfo {authority}")
    world.run(f'git ls-remote {url}; test -z "$GIT_SSL_CAINFO"', "refs/heads/main", SSL_CERT_FILE=authority)
    check(not (world.developer.home / ".git-credentials").exists(), "git has stored a password")
    world.developer.sh("rm ~/.gitconfig")
    world.lead.sh("conclave unset GITHUB_TOKEN")


def flags(world):
    for flag in ("-only=MODE", "-except=API_KEY"):
        equal(world.run("echo $HTTPS_PROXY$SSL_CERT_FILE", flags=flag), "\n", f"the proxy with {flag}")
    world.run(f'curl -sSf -H "Authorization: Bearer $(cat $API_KEY)" {world.url}/a', MASKED, flags="-file=API_KEY")
    world.run(f"{CURL} -f {world.url}/a; echo $HTTPS_PROXY", MASKED, "http://conclave:***@127.0.0.1:", flags="-mask")

    everything = world.run("env; cat $SSL_CERT_FILE $NODE_EXTRA_CA_CERTS")
    for secret in (real("API_KEY"), world.developer.variables["CONCLAVE_TOKEN"], "PRIVATE KEY", "guarded=keys"):
        check(secret not in everything, "the command can see a secret")
    world.run("openssl x509 -in $NODE_EXTRA_CA_CERTS -noout -text", "Name Constraints: critical", "DNS:localhost", "Certificate Sign")

    for script, code in (("exit 7", 7), ("kill -TERM $$", -signal.SIGTERM)):
        equal(world.start(script).wait(TIMEOUT_S), code, script)
    process = world.start(f"trap '{CURL} {world.url}/last; exit 9' TERM; echo ready; while :; do sleep 0.1; done")
    line(process)
    process.terminate()
    equal((process.wait(TIMEOUT_S), world.provider.seen[-1].path), (9, "/v1/last"), "a request while the command shuts down")
    world.developer.sh("conclave run -- nowhere", code=127)
    equal(list(world.developer.home.glob("conclave-run-*")), [], "the folders that are left")

    (world.folder / "docker").symlink_to("/bin/true")
    world.developer.sh("conclave run -- docker", "inside the container")


def watching(world):
    second = Provider(world.folder)
    process = world.start('echo "started $LATER"; while read url; do curl -sS -H "Authorization: $LATER" $url; echo; done', "-watch")
    equal(line(process), "started", "the first start")
    guard(world.lead, "LATER", f"-guard={world.provider.host}")
    started = line(process)
    ask(process, f"{world.url}/a")
    equal(world.provider.last("Authorization"), real("LATER"), "a key that was guarded later")

    guard(world.lead, "LATER", f"-guard={world.provider.host}", f"-guard={second.host}")
    equal(line(process), started, "the start with another host and the same placeholder")
    ask(process, f"{second.url}/a")
    equal(second.last("Authorization"), real("LATER"), "the key at its new host")
    process.communicate(timeout=TIMEOUT_S)
    world.lead.sh("conclave unset LATER")


def logins(world):
    api("auth/userpass/users/proxied-dev", token_ttl="10s")
    short = log_in()
    process = world.start_asking(CONCLAVE_TOKEN=short)
    time.sleep(11)
    equal(ask(process), "200", "a request after the token's first lifetime")
    api("auth/token/revoke", token=short)
    equal(ask(process), "403", "a request after the revocation")
    process.communicate(timeout=TIMEOUT_S)

    narrow = world.developer.sh(f"conclave token create -project={PROJECT} -env=dev -access=read -field=token").strip()
    world.run(f"{CURL} -f {world.url}/a", MASKED, CONCLAVE_TOKEN=narrow)
    credential = api(f"sys/projects/{PROJECT}/services/dev/web")["data"]
    world.run(f"{CURL} -f {world.url}/a", MASKED, CONCLAVE_TOKEN="", CONCLAVE_ROLE_ID=credential["role_id"], CONCLAVE_SECRET_ID=credential["secret_id"])


def agent(world):
    code = world.developer.home / "code"
    (code / "token").write_text(world.developer.variables["CONCLAVE_TOKEN"])
    login = f'vault {{ address = "{NODES[0]["api_addr"]}" }}\nauto_auth {{ method "token_file" {{ config = {{ token_file_path = "token" }} }} }}\n'
    contents = f'contents = "{{{{ with secret \\"secret/data/{PROJECT}/dev/app\\" }}}}{{{{ .Data.data.API_KEY }}}}{{{{ end }}}}"'
    (code / "script").write_text(f"{CURL} {world.url}/a")
    (code / "exec.hcl").write_text(f'{login}env_template "API_KEY" {{ {contents} }}\nexec {{ command = ["sh", "script"] }}\n')
    world.developer.sh("conclave agent -config=exec.hcl", MASKED)
    (code / "file.hcl").write_text(f'{login}exit_after_auth = true\ntemplate {{\n{contents}\ndestination = "out"\n}}\n')
    world.developer.sh("conclave agent -config=file.hcl", "only the placeholder of the guarded key API_KEY")

    address = f"127.0.0.1:{free_port()}"
    (code / "proxy.hcl").write_text(f'{login}listener "tcp" {{\naddress = "{address}"\ntls_disable = true\n}}\napi_proxy {{ use_auto_auth_token = true }}\n')
    with subprocess.Popen(["conclave", "agent", "-config=proxy.hcl"], env=world.developer.environment(), cwd=code, stderr=subprocess.DEVNULL) as process:
        try:
            eventually(lambda: subprocess.run(["curl", "-so", "/dev/null", address], check=False).returncode == 0, "the agent does not listen")
            world.run(f"{CURL} {world.url}/a", "the nodes' own addresses", CONCLAVE_ADDR=f"http://{address}")
        finally:
            process.terminate()


def outage(world):
    process = world.start_asking()
    equal(ask(process), "200", "a request before the outage")
    os.kill(NODES[0]["pid"], signal.SIGKILL)
    eventually(lambda: ask(process) == "503", "no request is answered with 503")
    equal(ask(process), "503", "the next request")
    port = str(urllib.parse.urlsplit(NODES[0]["api_addr"]).port)
    said = [text for text in process.communicate(timeout=TIMEOUT_S)[1].decode().splitlines() if "API_KEY cannot be used" in text]
    check(len(said) == 1 and port in said[0], f"the cause is said once: {said}")
    world.run(f"{CURL} {world.url}/a", "Using the values of", "API_KEY cannot be used")


PARTS = (clients, refusals, streams, websockets, base_urls, other_traffic, git, flags, watching, logins, agent, outage)

if __name__ == "__main__":
    with team() as members:
        shared = World(*members)
        for part in PARTS:
            if part.__name__ in sys.argv[1:] or len(sys.argv) == 1:
                print(part.__name__, flush=True)
                part(shared)
