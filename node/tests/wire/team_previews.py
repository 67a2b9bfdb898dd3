"""Previews inherit from an environment that is not production, and end with their secrets and services."""

from basics import equal, eventually
from team_calls import environments, log_in, member, read, refused, run, send, write


def wait_for_removal() -> None:
    eventually(lambda: not send("GET", "sys/projects/blog")["data"]["environments"][-1]["preview"], "the preview stays")
    equal(len(environments("blog")), 3, "the other environments")


def a_preview_inherits_and_expires(developer: str) -> None:
    run("project preview create -from=staging blog/pr-1", developer)
    run("set -project=blog -env=pr-1 DB=own", developer)
    service = run("project service add blog/pr-1 web")
    token = log_in(service)
    run("set -project=blog -env=staging NEW=later")
    equal(read("blog/pr-1/app", token), {"DB": "own", "SMTP": "shared", "NEW": "later"}, "the preview's keys")
    run("project update blog -environments=staging,dev,prod")
    equal(environments("blog"), ["staging", "dev", "prod", "pr-1"], "a list without the preview")
    run("project update blog -environments=dev,pr-1,staging,prod")
    refused("project update blog -production=prod,pr-1", "is a preview")
    run("project preview extend -shorten -ttl=1s blog/pr-1", developer)
    wait_for_removal()
    equal((read("blog/pr-1/app"), log_in(service)), (404, ""), "its secret and its service")
    equal(run("project preview create -from=staging blog/pr-1", developer)["production"], False, "made again")
    equal((read("blog/pr-1/app", developer)["DB"], read("blog/pr-1/app", token)), ("staging", 403), "nothing of the first is left")
    run("project preview remove blog/pr-1", developer)


def nobody_gains_access(developer: str) -> None:
    write("blog/legacy/app", DB="not theirs")
    for line, reason in (
        ("create -from=prod blog/pr-2", "cannot inherit from production"),
        ("create blog/legacy", "has secrets already"),
        ("create blog/dev", "is no preview"),
        ("remove blog/dev", "is no preview"),
        ("create -ttl=91d blog/pr-2", "90 days"),
        ("extend blog/pr-2", "no such environment"),
        ("create unknown/pr-2", "permission denied"),
    ):
        refused(f"project preview {line}", reason, developer)
    for token in member("blog", "viewer"), log_in(run("project service add blog/staging web")):
        refused("project preview create blog/pr-2", "permission denied", token)


def a_job_makes_previews_of_its_own_environment() -> None:
    job = log_in(run("project service add -write blog/staging job"))
    refused("project preview create -from=dev blog/pr-3", "permission denied", job)
    equal(run("project preview create blog/pr-3", job)["preview"]["parent"], "staging", "the parent")
    run("set -project=blog -env=pr-3 DB=job", job)
    run("project rename blog/staging stage")
    equal(read("blog/pr-3/app", job), {"DB": "job", "SMTP": "shared", "NEW": "later"}, "after a rename of the parent")


def production_passes_nothing_on(developer: str) -> None:
    web = log_in(run("project service add blog/pr-3 web"))
    run("project update -force blog -production=stage,prod")
    for token in developer, web:
        equal({read("blog/pr-3/app", token), read("blog/stage/app", token)} - {404}, {403}, "after the parent became production")
    wait_for_removal()


def a_preview_lifts_no_safeguard() -> None:
    run("project create wiki")
    write("wiki/dev/app", DB="dev")
    developer = member("wiki", "developer")
    run("project update wiki -approve-changes=staging")
    run("project preview create -from=staging wiki/pr-1")
    refused("project share wiki/pr-1 secret/wiki/dev/app", "need approval", member("wiki", "maintainer"))
    send("POST", "sys/policies/acl/project.wiki.developer", {"policy": 'path "sys/projects/wiki" { capabilities = ["read"] }'})
    run("project preview remove wiki/pr-1")
    equal(read("wiki/dev/app", developer), 403, "a restricted role after the end of a preview")


def main() -> None:
    run("project create blog")
    write("blog-smtp", PASSWORD="shared")
    run("project share blog/staging secret/blog-smtp#PASSWORD")
    write("blog/staging/app", DB="staging", SMTP="${secret/blog-smtp#PASSWORD}")
    developer = member("blog", "developer")
    a_preview_inherits_and_expires(developer)
    nobody_gains_access(developer)
    a_job_makes_previews_of_its_own_environment()
    production_passes_nothing_on(developer)
    a_preview_lifts_no_safeguard()


main()
