"""Configurations and variables of the shape that Vault's injector for Kubernetes gives a pod's containers. moto stands in for AWS."""

import json
from pathlib import Path

from agent_runs import ADDRESS, CONCLAVE, Run, put, write
from amazon import start_moto
from wire import CA_CERT, equal, free_port, request

ROLE = "arn:aws:iam::123456789012:role/shop"
TEMPLATES = {
    "map": '{{ with secret "secret/data/pod" }}{{ range $k, $v := .Data.data }}{{ $k }}: {{ $v }}\n{{ end }}{{ end }}',
    "optional": '{{ with secret "secret/data/pod" }}{{ if .Data.data.user }}user{{ else }}{{ or .Data.data.port 80 }}{{ end }}{{ end }}',
    "keystore": '{{- with secret "secret/data/pod" -}}\n{{ base64Decode .Data.data.keystore }}\n{{- end }}',
}
FILES = {"map": b"keystore: /u3+\n7Q==\n", "optional": b"80", "keystore": b"\xfe\xed\xfe\xed"}


def configuration(folder: Path, kind: str, options: dict[str, str], is_init: bool, port: int) -> dict[str, object]:
    """The injector leaves out what is false, and names the pod's token for every method."""
    return {
        "auto_auth": {
            "method": {"type": kind, "mount_path": f"auth/{kind}", "config": {"role": "shop", "token_path": f"{folder}/pod", **options}},
            "sink": [{"type": "file", "config": {"path": f"{folder}/{name}"}} for name in (".vault-token", "injected")],
        },
        "exit_after_auth": is_init,
        "pid_file": f"{folder}/.pid",
        "vault": {"address": ADDRESS},
        "template": [{"destination": f"{folder}/secrets/{name}", "contents": text, "left_delimiter": "{{", "right_delimiter": "}}"}
                     for name, text in TEMPLATES.items()],
        "listener": [{"type": "tcp", "address": f"127.0.0.1:{port}", "tls_disable": True, "agent_api": {"enable_quit": True}}],
        "cache": {"use_auto_auth_token": "true", "persist": {"type": "kubernetes", "path": f"{folder}/agent-cache"}},
        "template_config": {"exit_on_retry_failure": True, "max_connections_per_host": 10},
        "disable_keep_alives": ["auto-auth"],
        "telemetry": {"enable_hostname_label": True, "prefix_filter": ["+vault.agent"], "prometheus_retention_time": "5s"},
    }


def pod(run: Run, kind: str, options: dict[str, str], variables: dict[str, str]) -> None:
    """Its init container, and then its sidecar."""
    port = free_port()
    (run.folder / "pod").write_text("a.pods.token")
    (run.folder / "vault").symlink_to(CONCLAVE)
    variables = {**variables, "VAULT_CACERT_BYTES": Path(CA_CERT).read_text(), "VAULT_LOG_LEVEL": "info", "VAULT_LOG_FORMAT": "standard",
                 "VAULT_MAX_RETRIES": "2", "VAULT_CLIENT_TIMEOUT": "60s", "NAMESPACE": "default"}

    def container(is_init: bool) -> None:
        (run.folder / "config.json").write_text(json.dumps(configuration(run.folder, kind, options, is_init, port)))
        run.start(["./vault", "agent", "-config=config.json"], variables)

    container(is_init=True)
    run.ends(0, f"the init container with {kind}")
    equal({name: (run.folder / "secrets" / name).read_bytes() for name in FILES}, FILES, "the files")
    equal(request(ADDRESS, "GET", "/v1/secret/data/pod", token=run.text("injected")).status, 200, "a read with the injected token")
    (run.folder / "secrets/optional").unlink()
    container(is_init=False)
    run.gets("secrets/optional", "80")
    equal(request(f"http://127.0.0.1:{port}", "GET", "/v1/secret/data/pod", token=None).status, 200, "a read through the sidecar")
    run.stop()


def with_approle() -> None:
    write("sys/auth/approle", {"type": "approle"})
    write("auth/approle/role/shop", {"token_policies": "shop", "role_id": "shop"})
    run = Run()
    (run.folder / "role-id").write_text("shop")
    (run.folder / "secret-id").write_text(request(ADDRESS, "POST", "/v1/auth/approle/role/shop/secret-id", {}).json["data"]["secret_id"])
    pod(run, "approle", {"role_id_file_path": "role-id", "secret_id_file_path": "secret-id"}, {})


def with_a_role_of_aws() -> None:
    moto, url = start_moto()
    try:
        write("sys/auth/aws", {"type": "aws"})
        write("auth/aws/config/client", {"sts_endpoint": url})
        write("auth/aws/role/shop", {"bound_iam_principal_arn": ROLE, "resolve_aws_unique_ids": False, "token_policies": "shop"})
        pod(Run(), "aws", {"type": "iam"}, {"AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": "pod", "AWS_ENDPOINT_URL_STS": url})
    finally:
        moto.kill()


if __name__ == "__main__":
    put("pod", keystore="/u3+\n7Q==")
    write("sys/policies/acl/shop", {"policy": 'path "secret/data/pod" { capabilities = ["read"] }'})
    with_approle()
    with_a_role_of_aws()
