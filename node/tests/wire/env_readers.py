"""The real programs that read `.env` files, for tests to ask what they get."""

import json
import shutil
import sys
from pathlib import Path

from dotenv import dotenv_values
from team_dev import Person

TARGET = Path(sys.prefix).parent
NODE = shutil.which("node", path=TARGET / "node/bin") or "node"
COMPOSE = TARGET / "databases/helm/bin/docker-compose"
# Vite has version 12 of dotenv-expand. Next.js comes last, because it changes the variables of the process.
LOADERS = """
const load = (processEnv) => ({ ...require("dotenv").config({ quiet: true, processEnv }), processEnv });
console.log(JSON.stringify({
  "dotenv": load({}).parsed,
  "dotenv-expand": require("dotenv-expand").expand(load({})).parsed,
  "dotenv-expand 12": require("dotenv-expand-12").expand(load({})).parsed,
  "Next.js": require("@next/env").loadEnvConfig(".").parsedEnv,
}));
"""


def variables(printed: str) -> dict[str, str]:
    """Parses the output of `printenv -0`."""
    return dict(variable.split("=", 1) for variable in printed.split("\0")[:-1])


def by_libraries(person: Person) -> dict[str, dict[str, str | None]]:
    """Returns what each dotenv library reads from the person's `.env`."""
    read = json.loads(person.sh(f"NODE_PATH='{TARGET}/npm-tools/node_modules' '{NODE}' -e '{LOADERS}'"))
    return read | {"python-dotenv": dotenv_values(person.home / "code/.env")}


def by_compose(person: Person) -> dict[str, str] | None:
    """Returns what Docker Compose reads from the person's `.env`, or `None` if it refuses the file."""
    (person.home / "code/compose.yaml").write_text("services: {app: {image: app, env_file: .env}}")
    printed = person.sh(f"DOCKER_HOST=\"unix://$HOME/no-engine\" '{COMPOSE}' config --format json || true")
    if not printed:
        return None

    # The output is a Compose file again, in which each $ is doubled.
    return {name: value.replace("$$", "$") for name, value in json.loads(printed)["services"]["app"]["environment"].items()}
