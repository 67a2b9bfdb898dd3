"""Sends the same requests about users of RabbitMQ to OpenBao and to Conclave, each with a broker of its own: answers must be the same, and what
the brokers then have. For the comparison see same_transit.py.
"""

import json

from broker import RabbitMq
from databases import ROOT
from same_identity import compare
from same_transit import Refusing
from wire import Answer

Q = "/v1/mqs"
C, T, R = f"{Q}/config/connection", f"{Q}/config/lease", f"{Q}/roles"
MAIN = {"connection_uri": "http://127.0.0.1:{port}", "username": ROOT[0], "password": ROOT[1]}
L = "/v1/sys/leases"
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
VHOSTS = json.dumps({"/": ALL, "a/b": {"read": "x"}})
TOPICS = json.dumps({"/": {"amq.topic": {"write": "^a", "read": ".*"}}})
MISTYPED = json.dumps({"/": {"raed": ".*"}})
USER = {"user": "data.username", "password": "data.password", "lease": "lease_id"}

STEPS = [
    ("POST", "/v1/sys/mounts/mqs", {"type": "rabbitmq"}), ("GET", "/v1/sys/mounts/mqs"), ("LIST", R), ("GET", R), ("POST", R, {}), ("GET", f"{R}/none"), ("DELETE", f"{R}/none"),
    ("GET", f"{Q}/creds/none"), ("GET", f"{Q}/creds"), ("POST", f"{Q}/creds/none", {}), ("GET", T), ("GET", C), ("DELETE", C), ("LIST", f"{Q}/config"), ("GET", f"{Q}/nothing"),
    ("POST", C, {}), ("POST", C, {"connection_uri": "http://127.0.0.1:{port}"}), ("POST", C, {"connection_uri": "http://127.0.0.1:{port}", "username": "x"}),
    ("POST", C, {**MAIN, "password": "wrong"}), ("POST", C, {**MAIN, "username_template": "{{"}), ("POST", C, {**MAIN, "verify_connection": "maybe"}),
    ("POST", C, {**MAIN, "unknown": 1}), ("POST", C, MAIN), ("POST", C, {**MAIN, "password": "wrong", "verify_connection": False}), ("POST", C, MAIN),
    ("POST", f"{R}/bad", {}), ("POST", f"{R}/bad", {"vhost_topics": TOPICS}), ("POST", f"{R}/bad", {"vhosts": "x"}), ("POST", f"{R}/bad", {"tags": "a", "vhost_topics": "[]"}),
    ("POST", f"{R}/bad", {"vhosts": {"/": ALL}}), ("POST", f"{R}/bad", {"vhosts": MISTYPED}), ("DELETE", f"{R}/bad"), ("GET", f"{R}/bad"),
    ("POST", f"{R}/a", {"tags": "management", "vhosts": VHOSTS, "vhost_topics": TOPICS}), ("GET", f"{R}/a"), ("LIST", R), ("LIST", f"{R}?limit=1"),
    ("POST", f"{R}/b", {"tags": "management,monitoring"}), ("GET", f"{R}/b"), ("POST", f"{R}/c", {"vhosts": "{}"}), ("GET", f"{R}/c"),
    ("POST", f"{R}/nowhere", {"vhosts": json.dumps({"nowhere": ALL})}),
    ("PUT", "/broker/vhosts/a%2Fb"),
    ("GET", f"{Q}/creds/a", None, USER), ("GET", "/broker/users/{user}"), ("GET", "/broker/users/{user}/permissions"), ("GET", "/broker/users/{user}/topic-permissions"),
    ("PUT", f"{L}/lookup", {"lease_id": "{lease}"}), ("PUT", f"{L}/revoke", {"lease_id": "{lease}", "sync": True}), ("GET", "/broker/users/{user}"),
    ("POST", T, {"ttl": "1h", "max_ttl": 7200}), ("GET", T), ("GET", f"{Q}/creds/b", None, USER), ("GET", "/broker/users/{user}"),
    ("PUT", f"{L}/renew", {"lease_id": "{lease}", "increment": 5400}), ("LIST", f"{L}/lookup/mqs/creds"), ("PUT", f"{L}/revoke", {"lease_id": "{lease}", "sync": True}),
    ("POST", T, {"ttl": "x"}), ("POST", T, {}), ("GET", T), ("GET", f"{Q}/creds/c", None, USER), ("GET", "/broker/users/{user}"), ("GET", "/broker/users/{user}/permissions"),
    # After the list of leases: a user who may have been made has one until the leader has deleted the user.
    ("GET", f"{Q}/creds/nowhere"),
    ("DELETE", f"{R}/a"), ("GET", f"{R}/a"), ("DELETE", "/v1/sys/mounts/mqs"),
]

# Intended differences, with their reasons.
DIFFERENT = {
    f'POST {R}/bad {json.dumps({"vhosts": MISTYPED})}': "a permission that does not exist is refused, not ignored",
    f"GET {Q}/creds/nowhere": "an error of the broker gets 502, not 500",
}


class Broker(Refusing):
    def __init__(self, address, token):
        super().__init__(address, token)
        self.broker = RabbitMq()
        self.names["port"] = str(self.broker.port)

    def send(self, method, path, body, token):
        if not path.startswith("/broker/"):
            return super().send(method, path, body, token)
        status, told = self.broker.ask(method, path.removeprefix("/broker/"))
        if isinstance(told, dict):
            told.pop("password_hash", None)
        if isinstance(told, list):
            told.sort(key=json.dumps)
        return Answer(status, {}, json.dumps(told).encode())


if __name__ == "__main__":
    compare(STEPS, set(), DIFFERENT, Broker)
