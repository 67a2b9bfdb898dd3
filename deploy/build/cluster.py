"""Three nodes on this machine, by `conclave dev`: for the programs of this folder."""

import json
import os
import ssl
import subprocess
import urllib.error
import urllib.request

REQUEST_TIMEOUT_S = 2.0


class Failed(Exception):
    """The message is shown to the user."""


def run(command, env=None):
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"`{' '.join(command[:3])} ...` said: {(done.stderr or done.stdout).strip()}")
    return done.stdout.strip()


class Cluster:
    def __init__(self, program, folder, *flags):
        self.program = program
        self.folder = folder
        self.replaced = []
        run([program, "dev", "--nodes", "3", "--dir", folder, "--base-port", "0", "--detach", "--json", *flags])
        with open(os.path.join(folder, "cluster.json"), encoding="utf-8") as file:
            described = json.load(file)
        self.token = described["root_token"]
        self.ca_cert = described["ca_cert"]
        self.nodes = described["nodes"]
        self.tls = ssl.create_default_context(cafile=self.ca_cert) if self.ca_cert else None

    def environment(self, node):
        values = {"VAULT_ADDR": node["api_addr"], "VAULT_TOKEN": self.token, "HOME": self.folder}
        if self.ca_cert:
            values["VAULT_CACERT"] = self.ca_cert
        return {**os.environ, **values}

    def request(self, node, method, path, body=None, timeout=REQUEST_TIMEOUT_S):
        """The status and the JSON body; raises OSError when the node does not answer."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{node['api_addr']}/v1/{path}", data, method=method)
        request.add_header("X-Vault-Token", self.token)
        request.add_header("X-Vault-Request", "true")
        try:
            with urllib.request.urlopen(request, timeout=timeout, context=self.tls) as answer:
                return answer.status, json.loads(answer.read() or b"null")
        except urllib.error.HTTPError as error:
            return error.code, json.loads(error.read() or b"null")

    def leader(self):
        for node in self.nodes:
            try:
                status, answer = self.request(node, "GET", "sys/leader")
            except OSError:
                continue
            if status == 200 and answer.get("is_self"):
                return node
        return None

    def healthy(self, node):
        try:
            status, answer = self.request(node, "GET", "sys/health")
        except OSError:
            return False
        return status in (200, 429) and not answer["sealed"]

    def command_line(self, node):
        with open(f"/proc/{node['pid']}/cmdline", "rb") as file:
            command = [os.fsdecode(part) for part in file.read().split(b"\0") if part]
        # A node joins once; its token is used up and not needed again.
        if "--join-addr" in command:
            at = command.index("--join-addr")
            del command[at:at + 2]
        return command

    def start_again(self, node, command):
        with open(node["log"], "ab") as log:
            self.replaced.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    def stop(self):
        for process in self.replaced:
            process.terminate()
        for process in self.replaced:
            try:
                process.wait(15)
            except subprocess.TimeoutExpired:
                process.kill()
        subprocess.run([self.program, "dev", "--stop", self.folder], capture_output=True, check=False)
