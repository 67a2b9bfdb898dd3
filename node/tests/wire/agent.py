"""Runs `bao agent` and `conclave agent` with the files of `deploy/compose`, set up by the commands in `node/docs/operating/containers.md`."""

import os
import shutil
import subprocess
import tempfile

from wire import BAO, CA_CERT, NODES, check, environment, equal, eventually

ROOT = os.path.join(os.path.dirname(__file__), "..", "..", "..")


def commands():
    """Returns the commands of the section on Compose that need no Docker. `in_pods.py` runs the others."""
    with open(os.path.join(ROOT, "node/docs/operating/containers.md"), encoding="utf-8") as page:
        section = page.read().split("\n## Docker Compose\n")[1].split("\n## ")[0]
    lines = [line[2:] for line in section.splitlines() if line.startswith("$ ")]
    check(lines[1] == "docker compose up", "the section begins with the start")
    return "\n".join(line for line in lines if not line.startswith(("cd ", "docker ")))


def main():
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(os.path.join(ROOT, "deploy/compose/agent"), os.path.join(folder, "agent"))
        os.symlink(os.environ["CONCLAVE"], os.path.join(folder, "conclave"))
        variables = {**environment(NODES[0]), "PATH": f"{folder}:{os.environ['PATH']}", "VAULT_CACERT": CA_CERT}
        done = subprocess.run(["bash", "-euo", "pipefail", "-c", commands()], cwd=folder, env=variables, capture_output=True, text=True, check=False)
        equal(done.returncode, 0, f"the commands of the page: {done.stdout}{done.stderr}")
        config = os.path.join(folder, "agent/agent.hcl")
        with open(config, encoding="utf-8") as file:
            text = file.read().replace('"/agent/', f'"{folder}/agent/').replace('"/secrets/', f'"{folder}/').replace('"1m"', '"1s"')
            text = text.replace('"/credentials/', f'"{folder}/credentials/')
        with open(config, "w", encoding="utf-8") as file:
            file.write(text)
        for program in (BAO, os.environ["CONCLAVE"]):
            keeps_a_file(program, config, folder, variables)


def keeps_a_file(program, config, folder, variables):
    path = os.path.join(folder, "app.env")

    def written():
        try:
            with open(path, encoding="utf-8") as file:
                return file.read().strip()
        except FileNotFoundError:
            return None

    def put(key):
        subprocess.run(["conclave", "kv", "put", "secret/shop", f"api_key={key}"], env=variables, check=True, capture_output=True,
                       executable=os.environ["CONCLAVE"])

    put("sk-123")
    # A different node from the one at which the secrets were written.
    own = {**environment(NODES[2], ""), "BAO_TOKEN": ""}
    agent = subprocess.Popen([program, "agent", f"-config={config}"], env=own, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        eventually(lambda: written() == "API_KEY='sk-123'", f"{program} agent writes the file: {written()}")
        put("sk-456")
        eventually(lambda: written() == "API_KEY='sk-456'", f"{program} agent writes it again: {written()}")
    finally:
        agent.terminate()
        agent.wait(30)
        os.remove(path)


main()
