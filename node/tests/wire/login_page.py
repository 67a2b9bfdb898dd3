"""The login page of an OpenID provider, in a real browser (Chromium): a wrong password, the right one, and a second factor. Each
page is opened at another node than the last."""

import http.server
import json
import os
import shutil
import subprocess
import tempfile
import threading
import time
import urllib.parse
import urllib.request

from signer import Signer
from wire import NODES, TIMEOUT_S, bao, bao_json, check, equal, eventually, free_port

FLAGS = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"]
# By this name the protocol hands over an element.
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
ENTER = "\ue007"


class Browser:
    """Chromium, through ChromeDriver, by the W3C's WebDriver protocol."""

    def __init__(self):
        port = free_port()
        self.profile = tempfile.mkdtemp(prefix="conclave-browser-")
        self.driver = subprocess.Popen([shutil.which("chromedriver"), f"--port={port}"], stdout=subprocess.DEVNULL)
        self.address = f"http://127.0.0.1:{port}"
        eventually(self.is_ready, "ChromeDriver does not start")
        # Chromium's own protection does not work for root.
        flags = [*FLAGS, f"--user-data-dir={self.profile}", *(["--no-sandbox"] if os.geteuid() == 0 else [])]
        wanted = {"acceptInsecureCerts": True, "goog:chromeOptions": {"binary": shutil.which("chromium"), "args": flags}}
        session = self.ask("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})
        self.address += f"/session/{session['sessionId']}"

    def ask(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        call = urllib.request.Request(self.address + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(call, timeout=TIMEOUT_S) as answer:
            return json.load(answer)["value"]

    def is_ready(self):
        try:
            return self.ask("GET", "/status")["ready"]
        except OSError:
            return False

    def open(self, url):
        """Returns when the page shows its form or an error, or has sent the browser on."""
        self.ask("POST", "/url", {"url": url})
        self.wait_for_page()

    def wait_for_page(self):
        script = "return !!document.querySelector('#login:not([hidden]), #failure:not(:empty)') || document.body?.textContent == 'welcome'"
        eventually(lambda: self.ask("POST", "/execute/sync", {"script": script, "args": []}), "the page does not start")

    def element(self, css):
        return self.ask("POST", "/element", {"using": "css selector", "value": css})[ELEMENT]

    def type(self, css, text):
        element = self.element(css)
        self.ask("POST", f"/element/{element}/clear", {})
        self.ask("POST", f"/element/{element}/value", {"text": text})

    def text(self, css):
        return self.ask("GET", f"/element/{self.element(css)}/text")

    def url(self):
        return self.ask("GET", "/url")

    def close(self):
        self.ask("DELETE", "")
        self.driver.terminate()
        self.driver.wait(TIMEOUT_S)
        shutil.rmtree(self.profile, ignore_errors=True)


class Application(http.server.BaseHTTPRequestHandler):
    """Where people come back to."""

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"<h1>welcome</h1>")

    def log_message(self, *arguments):
        pass


def main():
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Application)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    callback = f"http://127.0.0.1:{server.server_port}/callback"
    bao(NODES[0], "auth", "enable", "userpass")
    bao(NODES[0], "write", "auth/userpass/users/ann", "password=pw")
    bao(NODES[0], "write", "identity/oidc/client/app", f"redirect_uris={callback}", "assignments=allow_all")
    client = bao_json(NODES[0], "read", "identity/oidc/client/app")["data"]["client_id"]

    def page(node, state):
        asked = {"client_id": client, "redirect_uri": callback, "response_type": "code", "scope": "openid", "state": state, "code_challenge": "v" * 50}
        return f"{node['api_addr']}/ui/vault/identity/oidc/provider/default/authorize?{urllib.parse.urlencode(asked)}"

    def has_come_back(browser, state):
        eventually(lambda: browser.url().startswith(callback), "the browser is not sent back")
        answer = dict(urllib.parse.parse_qsl(urllib.parse.urlparse(browser.url()).query))
        check(answer.get("code"), "there is no code")
        equal(answer["state"], state, "the state that was sent")

    browser = Browser()
    try:
        browser.open(page(NODES[1], "a&b"))
        browser.type("#user", "ann")
        browser.type("#password", "wrong" + ENTER)
        eventually(lambda: browser.text("#message"), "a wrong password is not told")
        check(not browser.url().startswith(callback), "a wrong password is taken")
        browser.type("#password", "pw" + ENTER)
        has_come_back(browser, "a&b")
        refusals(browser, page(NODES[0], "r"), callback)
        second_factor(browser, page(NODES[2], "c"))
        has_come_back(browser, "c")
        with Signer() as signer:
            single_sign_on(browser, page(NODES[0], "d"), signer)
            has_come_back(browser, "d")
    except SystemExit:
        print(f"the page shows: {browser.text('body')}")
        raise
    finally:
        browser.close()


def refusals(browser, url, callback):
    """Errors go back to the client, if the redirect URI is its own. A request may be posted."""
    def error():
        eventually(lambda: browser.url().startswith(callback), "the browser is not sent back")
        answer = dict(urllib.parse.parse_qsl(urllib.parse.urlparse(browser.url()).query))
        equal((answer["state"], answer.get("code")), ("r", None), "the state, and no code")
        return answer["error"]

    browser.open(f"{url}&prompt=none")
    equal(error(), "login_required", "a silent login")
    browser.open(url.replace("response_type=code", "response_type=token"))
    equal(error(), "unsupported_response_type", "a request that cannot succeed")
    browser.open(url.replace("%2Fcallback", "%2Fother") + "&prompt=none")
    check("redirect_uri is not allowed" in browser.text("#failure") and not browser.text("#login"), "another redirect URI gets nothing")

    bao(NODES[0], "write", "identity/oidc/assignment/nobody", "entity_ids=")
    bao(NODES[0], "write", "identity/oidc/client/app", "assignments=nobody")
    browser.open(callback)
    action, _, query = url.partition("?")
    post = """const form = Object.assign(document.createElement("form"), { method: "post", action: arguments[0] });
        for (const [name, value] of new URLSearchParams(arguments[1])) form.append(Object.assign(document.createElement("input"), { name, value }));
        document.body.replaceChildren(form);
        form.submit();"""
    browser.ask("POST", "/execute/sync", {"script": post, "args": [action, query]})
    browser.wait_for_page()
    browser.type("#user", "ann")
    browser.type("#password", "pw" + ENTER)
    equal(error(), "access_denied", "a user who is not assigned")
    bao(NODES[0], "write", "identity/oidc/client/app", "assignments=allow_all")


def single_sign_on(browser: Browser, url: str, signer: Signer) -> None:
    callback = f"{NODES[0]['api_addr']}/ui/vault/auth/staff/oidc/callback"
    bao(NODES[0], "auth", "enable", "-path=staff", "-listing-visibility=unauth", "oidc")
    bao(NODES[0], "write", "auth/staff/config", f"oidc_discovery_url={signer.url}", "oidc_client_id=client", "oidc_client_secret=s3cret", "default_role=r")
    bao(NODES[0], "write", "auth/staff/role/r", "user_claim=sub", f"allowed_redirect_uris={callback}")
    browser.open(url)
    browser.ask("POST", f"/element/{browser.element('#submit')}/click", {})
    eventually(lambda: browser.url().startswith(signer.url), "the browser is not sent to the user's provider")
    state, code = signer.promise(browser.url(), {})
    browser.ask("POST", "/url", {"url": f"{callback}?{urllib.parse.urlencode({'state': state, 'code': code})}"})


def second_factor(browser, url):
    entity = bao_json(NODES[1], "write", "auth/userpass/login/ann", "password=pw")["auth"]["entity_id"]
    method = bao_json(NODES[0], "write", "identity/mfa/method/totp", "issuer=x")["data"]["method_id"]
    secret = bao_json(NODES[0], "write", "identity/mfa/method/totp/admin-generate", f"method_id={method}", f"entity_id={entity}")["data"]["url"]
    bao(NODES[0], "write", "identity/mfa/login-enforcement/all", f"mfa_method_ids={method}", f"identity_entity_ids={entity}")
    bao(NODES[0], "secrets", "enable", "totp")
    bao(NODES[0], "write", "totp/keys/ann", f"url={secret}")
    browser.open(url)
    browser.type("#user", "ann")
    browser.type("#password", "pw" + ENTER)
    eventually(lambda: browser.text("label[for=code]"), "the page does not ask for a code")
    # One that is about to end would be wrong by the time that it arrives.
    while time.time() % 30 > 25:
        time.sleep(0.5)
    code = bao_json(NODES[0], "read", "totp/code/ann")["data"]["code"]
    browser.type("#code", code + ENTER)


if __name__ == "__main__":
    main()
