"""Scheduled backups to an S3 bucket of moto, which checks each signature."""

import http.server
import secrets
import threading

from amazon import aws, first_user, start_moto
from wire import NODES, bao_json, check, conclave, equal, eventually, request

BUCKET = "backups"
PREFIX = "prod/eu"
# Large enough for a multipart upload.
SECRETS, SECRET_BYTES = 24, 400_000
CONFIG, STATUS = "sys/storage/raft/snapshot-auto/config/offsite", "sys/storage/raft/snapshot-auto/status/offsite"


def ask(node, method, path, body=None, status=200):
    answer = request(node["api_addr"], method, f"/v1/{path}", body)
    equal(answer.status, status, f"{method} {path} at {node['id']}: {answer.body}")
    return answer.json


def status(node=NODES[0]):
    return ask(node, "GET", STATUS)["data"]


def metric(node, name):
    text = request(node["api_addr"], "GET", "/v1/sys/metrics?format=prometheus").body.decode()
    start = f'{name}{{schedule="offsite"}} '
    return next((float(line.removeprefix(start)) for line in text.splitlines() if line.startswith(start)), None)


def change(body):
    """Changes the schedule, and waits for the backup that this starts."""
    before = status()["last_snapshot_url"]
    ask(NODES[0], "POST", CONFIG, body, 204)
    eventually(lambda: status()["last_snapshot_url"] not in ("", before), "no backup follows")


class Faulty(http.server.BaseHTTPRequestHandler):
    """An S3 store that changes one byte of each object."""

    objects, deleted = {}, []

    def answer(self, status, body=b"", **headers):
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self):
        self.objects[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(200, ETag='"1"')

    def do_GET(self):
        found = bytearray(self.objects.get(self.path, b""))
        if found:
            found[len(found) // 2] ^= 1
        self.answer(206 if found else 200, bytes(found) or b"<None/>")

    def do_DELETE(self):
        self.deleted.append(self.path)
        self.objects.pop(self.path, None)
        self.answer(204)

    def log_message(self, *_):
        pass


def damaged():
    """A backup that reads back with damage does not count, and is deleted."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Faulty)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    schedule = {"interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": BUCKET, "aws_s3_disable_tls": True,
                "aws_s3_endpoint": f"http://127.0.0.1:{server.server_port}", "aws_access_key_id": "a", "aws_secret_access_key": "b"}
    ask(NODES[0], "POST", CONFIG, schedule, 204)
    eventually(lambda: status()["consecutive_errors"], "damage is noticed")
    told = status()
    check("verified" in told["last_snapshot_error"] and not told["last_snapshot_url"], f"why: {told}")
    check(Faulty.deleted and not Faulty.objects, "what is damaged is deleted")
    ask(NODES[0], "DELETE", CONFIG, status=204)
    server.shutdown()


class Strict(Faulty):
    """An S3 store that demands a length, as Google's does, and reports errors after the status 200, as AWS's may."""

    objects, parts, completions = {}, [], []

    def do_POST(self) -> None:
        if "Content-Length" not in self.headers:
            return self.answer(411)
        self.rfile.read(int(self.headers["Content-Length"]))
        if "uploadId" not in self.path:
            return self.answer(200, b"<R><UploadId>1</UploadId></R>")
        self.completions.append(self.path)
        if len(self.completions) == 1:
            return self.answer(200, b'\n <?xml version="1.0"?> <Error><Code>InternalError</Code></Error>')
        if self.objects:
            return self.answer(404, b"<Error><Code>NoSuchUpload</Code></Error>")
        # It is done, and the answer is lost.
        self.objects[self.path.partition("?")[0]] = b"".join(self.parts)
        return None

    def do_PUT(self) -> None:
        self.parts.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.answer(200, ETag='"1"')

    def do_GET(self) -> None:
        if self.path not in self.objects:
            return self.answer(200, b"<None/>")
        first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
        return self.answer(206, self.objects[self.path][first:last + 1])


def in_parts() -> None:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Strict)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    schedule = {"interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": BUCKET, "aws_s3_disable_tls": True,
                "aws_s3_endpoint": f"http://127.0.0.1:{server.server_port}", "aws_access_key_id": "a", "aws_secret_access_key": "b"}
    ask(NODES[0], "POST", CONFIG, schedule, 204)
    eventually(lambda: status()["last_snapshot_url"] or status()["consecutive_errors"], "a backup in parts ends")
    equal((status()["last_snapshot_error"], len(Strict.completions)), ("", 3), "its error, and the attempts to complete it")
    ask(NODES[0], "DELETE", CONFIG, status=204)
    server.shutdown()


def unrecorded(s3) -> list[str]:
    """Adds a complete and a damaged file that are named like backups, but that this cluster has not recorded."""
    last = max(found["Key"] for found in s3.list_objects_v2(Bucket=BUCKET, Prefix=f"{PREFIX}/vault-snapshot-2")["Contents"])
    content = s3.get_object(Bucket=BUCKET, Key=last)["Body"].read()
    began = last.split("-")[2]
    files = {last.replace(began, "20200101T000000Z"): content, last.replace(began, "20200102T000000Z"): content[:-1000]}
    for name, body in files.items():
        s3.put_object(Bucket=BUCKET, Key=name, Body=body)
    return list(files)


def main():
    damaged()
    moto, url = start_moto()
    try:
        key = first_user(url, "backups")
        s3 = aws("s3", url, key)
        s3.create_bucket(Bucket=BUCKET)
        s3.put_object(Bucket=BUCKET, Key=f"{PREFIX}/vault-snapshot-important.snap", Body=b"not ours")
        objects = lambda: [found["Key"] for found in s3.list_objects_v2(Bucket=BUCKET).get("Contents", [])]
        for number in range(SECRETS):
            value = {"data": {"value": secrets.token_hex(SECRET_BYTES // 2)}}
            ask(NODES[number % len(NODES)], "POST", f"secret/data/large/{number}", value)
        in_parts()
        schedule = {"interval": "1h", "retain": 2, "storage_type": "aws-s3", "aws_s3_bucket": BUCKET, "aws_s3_region": "us-east-1",
                    "aws_s3_endpoint": url, "aws_s3_disable_tls": True, "path_prefix": PREFIX, "aws_access_key_id": key[0],
                    "aws_secret_access_key": "wrong" * 8}
        ask(NODES[0], "POST", CONFIG, schedule, 204)
        eventually(lambda: status()["consecutive_errors"], "a wrong key is noticed")
        told = status()
        check("SignatureDoesNotMatch" in told["last_snapshot_error"] and told["failing_since"], f"why: {told}")
        check("SignatureDoesNotMatch" in conclave("operator", "snapshot", "backup", code=2), "the command says why it fails")
        equal(len(objects()), 1, "objects after a failure")

        change({"aws_secret_access_key": f"{key[1]}\n", "aws_access_key_id": key[0]})
        first = status()
        equal((first["last_snapshot_error"], first["consecutive_errors"]), ("", 0), "nothing fails any more")
        check(first["last_snapshot_size"] > 8 * 1024 * 1024, f"it has several parts: {first}")
        name = first["last_snapshot_url"].removeprefix(f"{url}/{BUCKET}/")
        check(name.startswith(f"{PREFIX}/vault-snapshot-") and name in objects(), f"{name} is in the bucket")
        equal(s3.head_object(Bucket=BUCKET, Key=name)["ContentLength"], first["last_snapshot_size"], "its size")
        equal(s3.list_multipart_uploads(Bucket=BUCKET).get("Uploads", []), [], "unfinished uploads")
        keys = {"AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1], "AWS_ENDPOINT_URL": url, "AWS_ENDPOINT_URL_S3": url,
                "AWS_REGION": "us-east-1", "AWS_SESSION_TOKEN": ""}
        verify = ["operator", "snapshot", "verify", f"s3://{BUCKET}/{name}"]
        check("is complete" in conclave(*verify, **keys), "a backup is verified in its bucket")
        check("403" in conclave(*verify, code=1, **{**keys, "AWS_SECRET_ACCESS_KEY": "wrong"}), "not with a wrong key")

        told = conclave("operator", "snapshot", "backup", node=1)
        check(status()["last_snapshot_url"] in told and name not in told, f"a backup now: {told}")
        equal(len(objects()), 3, "two are kept")
        change({"interval": "3h"})
        left = objects()
        equal((len(left), name in left), (4, True), "backups in quick succession push out none")
        files = request(NODES[0]["api_addr"], "GET", f"/v1/sys/storage/raft/snapshot-files?search={BUCKET}").json["data"]
        ours = {f"{url}/{BUCKET}/{one}" for one in left if "important" not in one}
        equal(({one["url"] for one in files["backups"]}, files["unanswered"]), (ours, []), "the list of the bucket's backups")
        not_ours = {f"{PREFIX}/vault-snapshot-important.snap", *unrecorded(s3)}

        for node in NODES:
            shown = bao_json(node, "read", CONFIG)["data"]
            check(key[0] not in str(shown) and key[1] not in str(shown), "no credential is shown")
            equal((shown["interval"], shown["retain"]), (10_800, 2), "the schedule")
            equal(metric(node, "conclave_backup_bytes"), float(status(node)["last_snapshot_size"]), "the size at each node")
            age = metric(node, "conclave_backup_age_seconds")
            check(age is not None and 0 <= age < 600, f"the age at {node['id']}: {age}")
            check(metric(node, "conclave_backup_failures_total") >= 1, "failures at each node")
            with open(node["log"], encoding="utf-8") as log:
                text = log.read()
            check(key[0] not in text and key[1] not in text and "Signature=" not in text, "no credential is in the log")

        # The object in the bucket can be restored.
        ask(NODES[0], "DELETE", "secret/metadata/large/0", status=204)
        conclave("operator", "snapshot", "restore", status()["last_snapshot_url"], node=1, **keys)
        ask(NODES[2], "GET", "secret/data/large/0")
        ask(NODES[0], "POST", CONFIG, {"interval": "2s"}, 204)
        eventually(lambda: name not in objects(), "a backup that is older than two intervals stays", 90)
        ask(NODES[0], "DELETE", CONFIG, status=204)
        equal(request(NODES[0]["api_addr"], "GET", f"/v1/{STATUS}").status, 404, "the schedule is gone")
        check(len(set(objects()) - not_ours) >= 2, f"its backups are gone too: {objects()}")
        equal(not_ours - set(objects()), set(), "deleted files that the cluster has not recorded")
    finally:
        moto.kill()


main()
