"""Commands that stream a body work like all others while the first of several addresses is dead."""

import tempfile

from basics import equal, free_port
from wire import NODES, conclave

ADDRESSES = f"https://127.0.0.1:{free_port()},{NODES[0]['api_addr']}"


def run(line):
    return conclave(*line.split(), BAO_ADDR=ADDRESSES)


with tempfile.TemporaryDirectory() as folder:
    run("kv put secret/app key=first")
    run(f"operator snapshot save {folder}/backup")
    for restore, secret, expected in ("-dry-run", "app", "later"), ("-only=secret/app -to=secret/old", "old", "first"), ("-yes", "app", "first"):
        run("kv put secret/app key=later")
        run(f"operator snapshot restore {restore} {folder}/backup")
        equal(run(f"kv get -field=key secret/{secret}").strip(), expected, restore)
