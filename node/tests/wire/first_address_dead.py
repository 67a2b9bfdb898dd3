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
    for restore in ("-dry-run", "-only=secret/app", "-yes"):
        run("kv put secret/app key=later")
        run(f"operator snapshot restore {restore} {folder}/backup")
        equal(run("kv get -field=key secret/app").strip(), "later" if restore == "-dry-run" else "first", restore)
