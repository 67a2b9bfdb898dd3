"""Replicas in the mounts of other regions, by boto3: they are current whichever API writes, and need rights at both ends."""

import json
from typing import Any

from aws_clients import LEADER, api, client, refused
from aws_rights import client_with, errors, rules
from wire import check, conclave, equal, request

EU, ASIA = "eu-west-1", "ap-south-1"
HOME, IN_EU, IN_ASIA = client(), client(region=EU), client(region=ASIA, url=LEADER)


def statuses(answer: dict[str, Any]) -> dict[str, str]:
    return {replica["Region"]: replica["Status"] for replica in answer.get("ReplicationStatus", [])}


def expect_same(name: str, after: str) -> None:
    """All that Vault's API shows of the primary and its replica."""
    metadata = api("GET", f"secret/metadata/{name}")
    of_replica = api("GET", f"eu/metadata/{name}")
    equal((metadata.pop("replicas")[EU], [*of_replica.pop("replica_of").values()]), (f"eu/{name}", [f"secret/{name}"]), "the other ends")
    equal(of_replica, metadata, f"the metadata after {after}")
    for number in metadata["versions"]:
        primary, replica = (request(LEADER, "GET", f"/v1/{mount}/data/{name}?version={number}").json["data"] for mount in ("secret", "eu"))
        equal(replica, primary, f"version {number} after {after}")


def stays_current() -> None:
    made = HOME.create_secret(Name="shop/db", SecretString="first", Tags=[{"Key": "team", "Value": "shop"}], AddReplicaRegions=[{"Region": EU}])
    equal(statuses(made), {EU: "InSync"}, "the replicas of a new secret")
    arn = made["ARN"].replace("us-east-1", EU)
    described = IN_EU.describe_secret(SecretId=arn)
    equal((described["ARN"], described["PrimaryRegion"], described["Tags"]), (arn, "us-east-1", [{"Key": "team", "Value": "shop"}]), "the replica")
    HOME.put_secret_value(SecretId="shop/db", SecretBinary=b"\xff\x00", VersionStages=["AWSPENDING"])
    equal(IN_EU.get_secret_value(SecretId="shop/db", VersionStage="AWSPENDING")["SecretBinary"], b"\xff\x00", "a labelled version")
    equal(IN_EU.get_secret_value(SecretId="shop/db")["VersionId"], made["VersionId"], "the current version")
    for method, path, body in (
        ("POST", "data", {"data": {"password": "third"}}),
        ("POST", "metadata", {"custom_metadata": {"team": "pay"}, "max_versions": 4}),
        ("POST", "delete", {"versions": [3]}),
        ("POST", "undelete", {"versions": [3]}),
        ("POST", "destroy", {"versions": [1]}),
        *(("POST", "data", {"data": {"password": str(number)}}) for number in range(4)),
    ):
        api(method, f"secret/{path}/shop/db", body)
        expect_same("shop/db", path)
    equal(statuses(HOME.replicate_secret_to_regions(SecretId="shop/db", AddReplicaRegions=[{"Region": ASIA}])), {EU: "InSync", ASIA: "InSync"}, "two replicas")
    conclave("kv", "patch", "secret/shop/db", "port=5432")
    equal(json.loads(IN_ASIA.get_secret_value(SecretId="shop/db")["SecretString"]), {"password": "3", "port": "5432"}, "a later replica")
    listed = IN_EU.list_secrets(Filters=[{"Key": "primary-region", "Values": ["us-east-1"]}])["SecretList"]
    equal([secret["Name"] for secret in listed], ["shop/db"], "the replicas in a region")


def is_guarded() -> None:
    for call, arguments in (
        (IN_EU.put_secret_value, {"SecretString": "other"}),
        (IN_EU.tag_resource, {"Tags": [{"Key": "a", "Value": "b"}]}),
        (IN_EU.delete_secret, {}),
        (IN_EU.delete_secret, {"ForceDeleteWithoutRecovery": True}),
        (IN_EU.rotate_secret, {"RotationLambdaARN": "any"}),
        (IN_EU.replicate_secret_to_regions, {"AddReplicaRegions": [{"Region": ASIA}]}),
        (HOME.delete_secret, {}),
        (HOME.delete_secret, {"ForceDeleteWithoutRecovery": True}),
        (HOME.stop_replication_to_replica, {}),
    ):
        refused("InvalidRequestException", call, "replica", SecretId="shop/db", **arguments)
    history = {"metadata": {"versions": {}}, "data": {}, "options": {"cas": api("GET", "eu/metadata/shop/db")["current_version"]}}
    for method, path, body in (
        ("POST", "eu/data", {"data": {"a": "b"}}), ("POST", "eu/destroy", {"versions": [7]}), ("POST", "eu/import", history),
        ("POST", "eu/rotation", {"url": "http://127.0.0.1:1/"}), ("DELETE", "eu/metadata", None), ("DELETE", "secret/metadata", None),
    ):
        check("replica" in errors(400, method, f"{path}/shop/db", body), f"{method} {path} does not say why it is refused")
    conclave("kv", "copy", "secret/shop/db", "secret/copied")
    conclave("kv", "copy", "eu/shop/db", "eu/copied")
    api("POST", "eu/data/copied", {"data": {"a": "b"}})
    equal(statuses(HOME.describe_secret(SecretId="copied")), {}, "the replicas of a copy")
    for regions in [{"Region": "sa-east-1"}], [{"Region": "us-east-1"}], [{"Region": EU}, {"Region": EU}]:
        refused("InvalidParameterException", HOME.replicate_secret_to_regions, SecretId="copied", AddReplicaRegions=regions)
    refused("InvalidParameterException", HOME.create_secret, "sa-east-1", Name="half", SecretString="x", AddReplicaRegions=[{"Region": "sa-east-1"}])
    refused("ResourceNotFoundException", HOME.describe_secret, SecretId="half")


def needs_rights_at_both_ends() -> None:
    command = {"SecretId": "copied", "AddReplicaRegions": [{"Region": EU}]}
    equal(statuses(HOME.replicate_secret_to_regions(**command)), {EU: "Failed"}, "a name that is taken")
    api("POST", "secret/data/copied", {"data": {"password": "newer"}})
    equal(api("GET", "eu/data/copied")["data"], {"a": "b"}, "the secret that has the name")
    needed = {"update": ["secret/metadata/*"], "read": ["secret/data/*", "secret/metadata/*"], "create": ["eu/data/*", "eu/metadata/*"], "delete": ["eu/metadata/*"]}
    for missing in needed:
        caller = client_with(rules(**{name: paths for name, paths in needed.items() if name != missing}))
        refused("AccessDeniedException", caller.replicate_secret_to_regions, ForceOverwriteReplicaSecret=True, **command)
    caller = client_with(rules(**needed))
    equal(statuses(caller.replicate_secret_to_regions(ForceOverwriteReplicaSecret=True, **command)), {EU: "InSync"}, "with all rights")
    expect_same("copied", "overwriting")
    removal = {"SecretId": "copied", "RemoveReplicaRegions": [EU]}
    refused("AccessDeniedException", client_with(rules(update=needed["update"])).remove_regions_from_replication, "eu/metadata", **removal)
    equal(statuses(caller.remove_regions_from_replication(**removal)), {}, "after the removal")
    errors(404, "GET", "eu/metadata/copied")
    refused("InvalidParameterException", HOME.remove_regions_from_replication, EU, **removal)
    HOME.delete_secret(SecretId="copied")


def outlasts_mounts() -> None:
    conclave("secrets", "disable", "eu")
    api("POST", "secret/data/shop/db", {"data": {"password": "missed"}})
    equal(statuses(HOME.describe_secret(SecretId="shop/db")), {EU: "Failed", ASIA: "InSync"}, "without the mount")
    conclave("trash", "restore", "eu/")
    equal(statuses(HOME.describe_secret(SecretId="shop/db"))[EU], "InSync", "a replica that was in the trash")
    expect_same("shop/db", "the mount is back")

    IN_ASIA.stop_replication_to_replica(SecretId="shop/db")
    IN_ASIA.put_secret_value(SecretId="shop/db", SecretString="its own")
    HOME.put_secret_value(SecretId="shop/db", SecretString="the primary's")
    equal([client.get_secret_value(SecretId="shop/db")["SecretString"] for client in (IN_ASIA, IN_EU)], ["its own", "the primary's"], "after a promotion")
    equal(statuses(HOME.describe_secret(SecretId="shop/db")), {EU: "InSync"}, "the replicas after a promotion")

    IN_ASIA.create_secret(Name="orphan", SecretString="first", AddReplicaRegions=[{"Region": EU}])
    conclave("secrets", "disable", "asia")
    IN_EU.stop_replication_to_replica(SecretId="orphan")
    IN_EU.put_secret_value(SecretId="orphan", SecretString="second")


def main() -> None:
    for mount in "eu", "asia":
        api("POST", f"sys/mounts/{mount}", {"type": "kv-v2"})
    api("POST", "sys/config/cloud-apis", {"aws_regions": {EU: "eu", ASIA: "asia"}})
    stays_current()
    is_guarded()
    needs_rights_at_both_ends()
    outlasts_mounts()


if __name__ == "__main__":
    main()
