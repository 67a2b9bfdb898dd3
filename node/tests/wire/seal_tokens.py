"""The end of a transit seal's token is warned of in the log, by `doctor` and `seals list`, and in the metrics."""

import re
from typing import Any

from basics import check, equal
from hosts import CONCLAVE, FIRST_LOGIN, Host, new_folder, static_seal

# By the seal's name: its token, and whether that ends soon.
TOKENS: dict[str, tuple[dict[str, Any], bool]] = {
    "periodic": ({"period": "30m"}, False),
    "distant": ({"ttl": "700h"}, False),
    "capped": ({"explicit_max_ttl": "30m"}, True),
    "periodic-capped": ({"period": "10m", "explicit_max_ttl": "48h"}, True),
    "unrenewable": ({"ttl": "30m", "renewable": False}, True),
    "plain": ({"ttl": "30m"}, True),
}

kms, node = (Host(new_folder(), name, "http") for name in ("kms", "n1"))
kms.config.write_text(static_seal(1) + FIRST_LOGIN)
kms.start()
kms.serves()
admin = kms.log_in()
kms.insist("POST", "sys/mounts/transit", {"type": "transit"}, admin)
config = FIRST_LOGIN
for name, (fields, _) in TOKENS.items():
    token = kms.insist("POST", "auth/token/create-orphan", fields, admin)["auth"]["client_token"]
    config += f'seal "transit" {{ name = "{name}" address = "{kms.url}" mount_path = "transit" key_name = "{name}" token = "{token}" }}\n'
node.config.write_text(config)
node.start()
node.serves()
admin = node.log_in()
ending = {name for name, (_, ends) in TOKENS.items() if ends}
# The node asks about its tokens in the background.
node.until(lambda: all(f"token of the seal {name} may expire" in node.log.read_text() for name in ending), "the log lacks a warning")
for place, text in {
    "seals list": node.run(CONCLAVE, "operator", "seals", "list", token=admin),
    "doctor": node.run(CONCLAVE, "doctor", token=admin, code=2),
    "the log": node.log.read_text(),
}.items():
    equal(set(re.findall(r"token of the seal (\S+) may expire", text)), ending, f"the seals that {place} warns of")
metrics = node.insist("GET", "sys/metrics?format=prometheus", token=admin)
left = dict(re.findall(r'conclave_seal_token_left_seconds{seal="(.*)"} (.*)', metrics))
check(left["periodic"] == "NaN" and 1500 < float(left["capped"]) <= 1800, f"the metric: {left}")
