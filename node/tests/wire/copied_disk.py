"""A copy of a member's disk is not unsealed at another address, key shares are not lost unnoticed, and sealed nodes are not given up.

Arguments: the names of the parts to run.
"""

import json
import time
from typing import Any

from basics import check, equal
from machines import THRESHOLD, Machine, Site, audit_records, run_parts

# A sealed node asks its peers for the root key four times a second.
ASKS_S = 2


def refusals(node: Machine) -> list[Any]:
    """The audit records of this node about root keys that n3 was not given."""
    records = [record for record in audit_records(node.data / "audit", "*.jsonl") if "sys/cluster/unseal/n3" in json.dumps(record)]
    return [record for record in records if record["type"] == "response" and record.get("error")]


def stays_sealed(site: Site, node: Machine) -> Any:
    """Returns doctor's finding."""
    node.until(lambda: site.findings("node-moved") or node.health() == 200, "doctor does not say that it has moved")
    time.sleep(ASKS_S)
    equal(node.status()["sealed"], True, f"whether {node.name} is sealed at another address")
    [finding] = site.findings("node-moved")
    equal(finding["nodes"], [node.name], "who has moved")
    return finding


def copy_of_a_disk() -> None:
    site = Site()
    n1, n2, n3 = site.nodes
    site.ask("POST", "kv/secret", {"value": "one"})
    equal(site.ask("GET", "kv/secret", at=n3), {"value": "one"}, "the secret at n3")
    copy = n3.copy()
    n3.shut_down()
    copy.start()
    finding = stays_sealed(site, copy)
    check(f"127.0.0.1:{copy.cluster_port}" in finding["problem"], f"the finding does not say where the copy runs: {finding}")
    equal(copy.ask("GET", "kv/secret", token=site.token)[0], 503, "a read at the copy")
    told = site.run("doctor", code=2)
    check("node-moved" in told and "operator unseal" not in told, f"doctor does not name the move, or advises key shares: {told}")

    def alerts() -> list[str]:
        return [alert["display_name"] for alert in site.ask("GET", "sys/alerts")["alerts"] if alert["rule"] == "node-key"]

    n1.until(alerts, "there is no alert")
    n1.until(lambda: refusals(n1) and refusals(n2), "a refusal is not recorded")
    equal([len(refusals(node)) for node in (n1, n2)], [1, 1], "the audit records of each member that was asked")
    equal(alerts(), ["n3"], "the alerts")


def real_node_after_its_copy() -> None:
    site = Site()
    n1, _, n3 = site.nodes
    n3.shut_down()
    copy = n3.copy()
    copy.start()
    stays_sealed(site, copy)
    # The copy gets this entry, and the real node does not.
    site.ask("POST", "kv/secret", {"value": "two"})
    copy.stop()
    n3.start()
    n3.serves()
    equal(site.ask("GET", "kv/secret", at=n3), {"value": "two"}, "the secret at the real node")
    n1.until(lambda: not site.findings("node-moved"), "the finding outlasts the copy")
    n1.has_voters(3, site.token)


def moved_by_the_operator() -> None:
    site = Site()
    _, n2, n3 = site.nodes
    n3.restart()
    n3.serves()
    for node in (n3, n2):
        node.shut_down()
        node.move()
        logged = len(node.log.read_text())
        node.start()
        finding = stays_sealed(site, node)
        if node is n3:
            [command] = finding["commands"]
            site.run(command.split(maxsplit=1)[1])
        else:
            node.unseal(site.shares)
            node.until(lambda logged=logged: "at which peers unseal" in n2.log.read_text()[logged:], "its address is not saved")
        node.serves()
        site.first.until(lambda: not site.findings("node-moved"), f"the finding about {node.name} stays")
        node.restart()
        node.serves()
    equal(site.hold(), None, "the hold")


def rekey_by_api(site: Site) -> None:
    """As Vault's clients do by default: without a verification."""
    nonce = site.first.insist("PUT", "sys/rekey/init", {"secret_shares": 3, "secret_threshold": THRESHOLD}, site.token)["nonce"]
    answers = [site.first.insist("PUT", "sys/rekey/update", {"key": share, "nonce": nonce}, site.token) for share in site.shares[:THRESHOLD]]
    site.shares = answers[-1]["keys"]


def lost_output_of_a_rekey() -> None:
    site = Site()
    n1, n2, n3 = site.nodes
    equal(site.findings("shares-unchecked"), [], "the findings before a rekey")

    site.run(f"operator rekey -init -key-shares=3 -key-threshold={THRESHOLD}")
    site.run(f"operator rekey {site.shares[0]}")
    with open("/dev/full", "wb") as full:
        done = site.attempt(f"operator rekey {site.shares[1]}", output=full.fileno())
    check(done.returncode != 0, "a rekey whose output is lost reports success")
    site.kill()
    site.start()
    site.run(f"operator check-share {site.shares[2]}")
    equal(site.findings("shares-unchecked"), [], "the findings while the old shares are valid")
    site.run("operator rekey -cancel")

    old = site.shares
    rekey_by_api(site)
    told = site.run("doctor", code=2)
    check("shares-unchecked" in told and "operator check-share" in told, f"doctor does not report the new shares: {told}")
    site.run(f"operator check-share {old[1]}", code=2)
    for node in (n2, n3):
        site.run(f"operator check-share {site.shares[0]}", at=node)
    [finding] = site.findings("shares-unchecked")
    check("1 more" in finding["remedy"], f"an old share, or one that is shown twice, counts: {finding}")
    site.run(f"operator check-share {site.shares[2]}", at=n3)
    for node in site.nodes:
        equal(site.findings("shares-unchecked", at=node), [], f"the findings at {node.name} after a quorum was checked")

    rekey_by_api(site)
    check(site.findings("shares-unchecked"), "the check of earlier shares counts for the next ones")
    site.shut_down()
    # The first node is unsealed before it has a leader.
    n1.start()
    n1.unseal(site.shares)
    n2.start()
    n3.start()
    site.serves()
    n1.until(lambda: not site.findings("shares-unchecked"), "the finding outlasts an unseal with the new shares")


def doctor_until(site: Site, node: Machine, words: str, never: str) -> str:
    told = ""

    def says() -> bool:
        nonlocal told
        done = site.attempt("doctor", at=node)
        told = done.stdout + done.stderr
        check(never not in told, f"doctor advises {never!r}: {told}")
        return words in told

    node.until(says, f"doctor does not advise {words!r}")
    return told


def power_cut_in_strict_mode() -> None:
    site = Site()
    n1, n2, n3 = site.nodes
    site.run("write sys/cluster/strict enabled=true")
    n1.until(lambda: not site.findings("node-key"), "a member keeps its key on the disk")
    n3.stop()
    site.ask("POST", "kv/latest", {"value": "n3 lacks it"})
    site.kill()
    for node in site.nodes:
        node.start()
    for node in site.nodes:
        node.responds()
    n3.unseal(site.shares)
    told = doctor_until(site, n3, f"operator unseal -address={n1.url}", never="operator recover")
    check(f"operator unseal -address={n2.url}" in told, f"doctor does not name n2: {told}")
    refusal = site.run("operator recover -apply", at=n3, code=2)
    check("only sealed" in refusal, f"the refusal does not say why: {refusal}")
    for node in (n1, n2):
        node.unseal(site.shares)
    site.serves()
    equal(site.ask("GET", "kv/latest", at=n3), {"value": "n3 lacks it"}, "the last write")
    equal(site.hold(), None, "the hold after a power cut")

    site.kill()
    n3.start()
    n3.unseal(site.shares)
    doctor_until(site, n3, "operator recover", never=f"operator unseal -address={n1.url}")
    site.run("operator recover -apply", at=n3)
    n3.serves()
    equal(site.ask("GET", "kv/latest", at=n3), {"value": "n3 lacks it"}, "the secret after a recovery")
    site.ask("POST", "kv/latest", {"value": "n3 alone"}, at=n3)


run_parts(copy_of_a_disk, real_node_after_its_copy, moved_by_the_operator, lost_output_of_a_rekey, power_cut_in_strict_mode)
