"""A maintainer rotates a credential, and adds services that write or run in GitLab CI. A local issuer signs GitLab's claims."""

import json
import os
import shlex
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import yaml
from signer import Signer, sign
from team_people import call, invite, join
from wire import CA_CERT, NODES, TOKEN, check, conclave, equal, request

NODE = NODES[0]["api_addr"]
CLAIMS = {"sub": "project_path:shop/mail:ref_type:branch:ref:main", "project_id": "20", "project_path": "shop/mail", "ref": "main",
          "ref_type": "branch", "ref_path": "refs/heads/main", "ref_protected": "true", "pipeline_source": "push"}


def service(line: str, token: str = "") -> Any:
    return json.loads(conclave("project", "service", *line.split(), "-format=json", BAO_TOKEN=token or MAINTAINER))


def refuses(line: str, words: str) -> None:
    message = conclave("project", "service", *line.split(), BAO_TOKEN=MAINTAINER, code=2)
    check(words in message, f"{line}: {message}")


def log_in(setup: Any, **proof: str) -> str:
    """Empty if it is refused."""
    answer = request(NODE, "POST", f"/v1/{setup['login_path']}", proof or {name: setup[name] for name in ("role_id", "secret_id")}, "")
    check(answer.status in (200, 400), f"a login: {answer.status} {answer.body!r}")
    return str(answer.json["auth"]["client_token"]) if answer.status == 200 else ""


def reads(token: str) -> bool:
    return bool(request(NODE, "GET", "/v1/secret/data/mail/prod/app", token=token).status == 200)


def shell(lines: list[str], **variables: str) -> tuple[str, list[str]]:
    """Returns the output, and the files that are left."""
    with tempfile.TemporaryDirectory() as home:
        variables |= {"HOME": home, "TMPDIR": home, "CONCLAVE_CACERT": CA_CERT, "PATH": f"{Path(os.environ['CONCLAVE']).parent}:{os.defpath}"}
        script = "\n".join(lines).replace("YOUR_COMMAND", "printenv TF_VAR_db_password")
        output = subprocess.check_output(["sh", "-ec", script], cwd=home, env=variables, text=True, timeout=60)
        return output, [path.name for path in Path(home).rglob("*") if path.is_file()]


def credentials(field: str) -> list[Any]:
    return [one[field] for one in service("credential list mail/prod api")["credentials"]]


def a_credential_is_rotated_without_a_gap(backup: str) -> None:
    old = service("add mail/prod api")
    retire_old = f"credential retire mail/prod api {old['credential_id']}"
    refuses(retire_old, "last credential")
    with ThreadPoolExecutor(8) as pool:
        tokens = list(pool.map(log_in, [old] * 8))
    new = service("credential add mail/prod api")
    equal([credentials("state"), credentials("token_count")], [["in-use", "unused"], [8, 0]], "the credentials")
    before = credentials("last_used_time")
    call("POST", "auth/token/renew-self", tokens[0])
    check(credentials("last_used_time")[0] != before[0] and before[1] is None, "a renewal is a use")
    refuses(retire_old, "is in use")
    for token in tokens:
        call("POST", "auth/token/revoke-self", token)
    refuses(retire_old, "no other has logged in")
    running = log_in(new)
    check(credentials("state") == ["idle", "in-use"] and all(credentials("last_used_time")), "a login outlasts its token")
    spare = service("credential add mail/prod api")
    forced = log_in(spare)
    conclave("operator", "snapshot", "save", backup)
    service(retire_old)
    service(f"credential retire -force mail/prod api {spare['credential_id']}")
    refuses(retire_old, "no such credential")
    check(reads(running) and not (reads(forced) or log_in(old) or log_in(spare)), "what has ended")
    conclave("operator", "snapshot", "restore", "-yes", backup)
    check(reads(running) and not (reads(forced) or log_in(old) or log_in(spare)), "what has ended, after a restore")
    # Its logins are not recorded.
    call("POST", f"auth/approle/role/{new['role']}/secret-id", num_uses=5)
    equal(credentials("state"), ["in-use", "unknown"], "unknown is not unused")


def a_service_writes_only_its_environment() -> None:
    writer = service("add -write mail/staging deploy")
    shell([block["text"] for block in writer["instructions"]])
    equal(call("GET", "secret/data/mail/staging/app")["data"], {"TF_VAR_db_password": "staging", "KEY": "VALUE"}, "after the printed lines")
    token = log_in(writer)
    call("POST", "secret/data/mail/staging/app", log_in(service("add mail/staging reader")), "permission denied", data={})
    call("POST", "secret/data/mail/prod/app", token, "permission denied", data={})
    call("DELETE", "secret/data/mail/staging/app", token, "permission denied")
    change: dict[str, Any] = {"changes": [{"set": {"KEY": "other"}}], "reason": "needed"}
    for dry_run in (True, False):
        call("POST", "sys/projects/mail/changes", token, "permission denied", environment="prod", dry_run=dry_run, **change)
    conclave("project", "update", "-approve-changes=staging", "mail")
    call("POST", "secret/data/mail/staging/app", token, "approv", data={})
    for way in ({}, {"propose": True}, {"emergency": True}):
        call("POST", "sys/projects/mail/changes", token, "errors", environment="staging", **change, **way)
    service("remove mail/staging deploy")
    check("project.mail.staging.write" not in conclave("policy", "list"), "the policy outlives the last writer")


def gitlab_admits_only_the_meant_jobs(url: str) -> None:
    def id_token(audience: str, **claims: str) -> str:
        return str(sign({"iss": url, "aud": audience, "iat": int(time.time()), "exp": int(time.time()) + 300, **CLAIMS, **claims}))

    def admits(setup: Any, **claims: str) -> bool:
        return bool(log_in(setup, role=setup["role"], jwt=id_token(setup["role"], **claims)))

    add = f"add -gitlab=20 -gitlab-url={url}/"
    refuses(f"{add} mail/dev test", "trust GitLab")
    test = service(f"{add} -write mail/dev test", TOKEN)
    refuses(f"{add} mail/prod job", "name a protected")
    refuses(f"{add}other mail/dev job", f"trusts {url}")
    refuses(f"add -gitlab=shop/mail -gitlab-url={url} mail/dev job", "by its ID")
    main = service(f"{add} -write -branch=main mail/prod job")
    job, write = (block["text"] for block in main["instructions"])
    variables = {name: id_token(one["aud"]) for name, one in yaml.safe_load(job)["id_tokens"].items()}
    output, files = shell([*yaml.safe_load(job)["script"], write], **variables)
    equal([output.split()[0], files, call("GET", "secret/data/mail/prod/app")["data"]["KEY"]], ["prod", [], "VALUE"], "the printed job")
    for claim, value in (("project_id", "21"), ("ref_path", "refs/tags/main"), ("ref_protected", "false"), ("iss", f"{url}/other"),
                         ("aud", test["role"]), ("pipeline_source", "merge_request_event"), ("pipeline_source", "parent_pipeline")):
        check(not admits(main, **{claim: value}), f"{claim}={value} logs in")
    tags = service(f"{add} -tag=v* -allow-events=parent_pipeline mail/prod release")
    check(admits(tags, ref_path="refs/tags/v2", pipeline_source="parent_pipeline") and not admits(tags, ref_path="refs/heads/v2"), "tags")
    live = service(f"{add} -gitlab-environment=live mail/prod live")
    equal([admits(live, environment="live", environment_protected=flag) for flag in ("true", "false")], [True, False], "an environment")

    check(admits(test, ref_protected="false", pipeline_source="merge_request_event"), "a merge request reads dev")
    conclave("project", "update", "-production=dev,prod", "mail")
    [finding] = [one for one in call("GET", "sys/doctor")["findings"] if one["code"] == "github-services"]
    for command in finding["commands"]:
        conclave(*shlex.split(command.replace("BRANCH", "main"))[1:])
    check(admits(test) and not admits(test, ref_protected="false") and service("show mail/dev test")["write"], "after the remedy")


conclave("project", "create", "mail")
for environment in ("staging", "prod"):
    call("POST", f"secret/data/mail/{environment}/app", data={"TF_VAR_db_password": environment})
MAINTAINER = join(invite("mail-max", projects="mail", role="maintainer"))
with tempfile.TemporaryDirectory() as directory:
    a_credential_is_rotated_without_a_gap(f"{directory}/backup")
with Signer() as issuer:
    gitlab_admits_only_the_meant_jobs(issuer.url)
a_service_writes_only_its_environment()
