"""Every command that talks to a cluster works while the first of several addresses is dead. It needs a cluster of its own, with one node.

The commands are taken from the program's manual pages, so a new one needs a row in `TABLE`, or a place in `FOR_ONE_NODE` or `WITHOUT_ROW`.
"""

import base64
import os
import re
import secrets
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor

from administrator import PASSWORD, SEED, passcode
from basics import check, equal, eventually, free_port
from hosts import CONCLAVE, new_folder
from old_server import OldServer
from platforms import Heroku
from surroundings import Outside, attempt, client_variables
from wire import CA_CERT, CLUSTER, NODES, ROOT_TOKEN, TOKEN, conclave

LIVE = NODES[0]["api_addr"]
HERE = new_folder()
VARIABLES = client_variables(HERE) | {"PATH": os.environ["PATH"], "BAO_ADDR": f"https://127.0.0.1:{free_port()},{LIVE}", "BAO_CACERT": CA_CERT}

# A row is `[WHO: ]LINE[ < INPUT] => [EXIT CODE: ]PATTERN`. The pattern's named groups become `{values}` for later rows, and WHO names one that is a token.
# LIVE in a pattern is the address that works. A row with an exit code shows the node's own answer, where success would need more set-up.
TABLE = r"""
status => Sealed +false
operator status => Sealed +false
operator init -status => initiali[sz]ed
doctor => 2: voters
members => n1
version-history => \d+\.\d+
plugin list => userpass
plugin info auth userpass => userpass
path-help sys/mounts => mount
join-token -field=token => \w{20}

kv put secret/app key=first => version +1
kv patch secret/app more=1 => version +2
kv get -field=key secret/app => ^first
kv edit secret/app => version +3
kv diff -versions=1,2 secret/app => more
kv rollback -version=1 secret/app => version +4
kv delete secret/app => Success
kv undelete -versions=4 secret/app => Success
kv destroy -versions=2 secret/app => Success
kv cp secret/app secret/copy => copy
kv mv secret/copy secret/moved => moved
kv list secret/ => moved
kv scan secret/ => moved
kv search moved => secret/moved
kv report secret/ => moved
kv references secret/app => refer
kv find-value < first => secret/app
kv metadata put -max-versions=9 secret/moved => Success
kv metadata patch -custom-metadata=owner=ann secret/moved => Success
kv metadata get secret/moved => owner
protect secret/moved => Success
unprotect secret/moved => Success
kv metadata delete secret/moved => Success
trash list => secret/moved
trash restore secret/moved => Success
kv metadata delete secret/moved => Success
trash purge secret/moved => Success
trash retention => \d
import keys.env secret/imported => secret/data/imported
export files -to=exported -only=secret/imported => secrets: 1
export vault -to={bao} -to-token-file=bao-token -only=secret/imported => secrets: 1
import vault -from={bao} -from-token-file=bao-token -only=theirs => secrets: 1
scan keys.env => 2: secret/imported
run -path=secret/app -- env => (?i)key=first
agent -config=agent.hcl -exit-after-auth => Wrote rendered

secrets enable -path=flat kv => Success
secrets tune -description=flat flat => Success
secrets move flat plain => Success
write plain/a key=1 => Success
read -field=key plain/a => ^1
list plain => a
delete plain/a => Success
kv enable-versioning plain => Success
secrets list => plain/
secrets disable plain => Success
kv get -wrap-ttl=1m -field=wrapping_token secret/app => (?P<wrapped>\S+)
unwrap {wrapped} => first
pki init example.test -key-type=ec => example.test
pki expiring => (?i)expire
patch pki/roles/default ttl=24h => ttl
secrets enable transit => Success
transit import transit/keys/own {key} type=aes256-gcm96 => Success
transit import-version transit/keys/own {key} => Success
secrets enable ssh => Success
write ssh/roles/once key_type=otp default_user=ann cidr_list=127.0.0.1/32 => Success
ssh -role=once -mode=otp -no-exec ann@127.0.0.1 => lease_id +(?P<lease>\S+)
lease lookup {lease} => expire_time
lease renew {lease} => 2: not renewable
lease revoke -sync {lease} => Success
lease failing => Nothing keeps failing
secrets enable database => Success
lease reconcile database/ => 2: status 404

policy write reader reader.hcl => Success
policy write reader - < path "secret/*" {{ capabilities = ["read", "list"] }} => Success
policy list => reader
policy read reader => list
policy history reader => alma
policy diff -from=1 reader => list
policy rollback -version=1 reader => Success
policy explain secret/data/app => allowed +true
history list sys/policies/acl/reader => alma
history read -version=2 sys/policies/acl/reader => list
history diff sys/policies/acl/reader => list
history rollback -version=2 sys/policies/acl/reader => Success
history purge -yes sys/policies/acl/reader => Success
token create -policy=reader -ttl=1h => token +(?P<reader>\S+)\s+token_accessor +(?P<accessor>\S+)
token list => reader
token lookup {reader} => reader
token renew {reader} => reader
token capabilities {reader} secret/data/app => read
leaked {accessor} => Status +valid
token revoke {reader} => Success
access-key create -policy=reader -field=access_key_id => (?P<access_key>AKIA[A-Z0-9]{16})
access-key list => AKIA
access-key revoke {access_key} => Success
policy delete reader => Success

auth enable -path=first userpass => Success
auth tune -description=people first => Success
auth move first people => Success
write auth/people/users/dee password=first-of-dee => Success
auth list => people/
nobody: login -method=userpass -path=people username=dee password=first-of-dee => Success
nobody: logout => (?i)revoked
auth totp -path=people dee => (?i)scan
auth disable people => Success
invitation create -administrator lea => LIVE/ui/invite
invitation list => lea
invitation revoke lea => Success

project create shop -approve-changes=prod => shop
project list => shop
project show shop => prod
project update -description=selling shop => shop
project invite -role=developer shop ann => (?P<invitation>https\S+)
nobody: invitation accept {invitation} 'password={password}' totp_secret={seed} passcode={passcode} => logged in
nobody: print token => (?P<ann>\S+)
project member add -role=developer shop ann => ann
project member list shop => ann
project member show ann => shop
root: project member confirm shop ann => ann
project group add -role=viewer shop admins staff => 2: admins
project group remove shop admins staff => 2: admins
setup shop -env=dev => shop
set PORT=1 OLD=1 => PORT
set PORT=2 => PORT
get PORT => ^2
keys => PORT
check -env-file=example.env => has all
env -for=dotenv => PORT=
key history PORT => alma
key rollback PORT => PORT
key leaked -dry-run PORT => dry run
key rename OLD NEW => NEW
key rotate -random -now NEW => new value
key rotations => random
unset NEW => NEW
run -- env => PORT=1
project promote shop/dev staging => Changed 1 secret
project activity shop => alma
project share shop/dev secret/app => secret/app
project preview create shop/pr-1 => pr-1
project preview extend shop/pr-1 => pr-1
project preview remove shop/pr-1 => pr-1
project service add shop/dev api => api
project service show shop/dev api => api
project service credential list -format=json shop/dev api => "id": "(?P<credential>[^"]+)"
project service credential add shop/dev api => (?i)secret
project service credential retire -force shop/dev api {credential} => Success
project service new-secret -yes shop/dev api => (?i)secret
project service use-all-secrets shop/dev api => Success
project service remove shop/dev api => Success
write sys/config/outbound allowed_networks=127.0.0.1 => Success
project hook add shop/dev deploy url={webhook} => Success
project hook test shop/dev deploy => accepted
project hook list shop => deploy
project hook remove shop/dev deploy => Success
project sync add -heroku=shop -api-url={heroku} shop/dev < token-of-a-platform => Success
project sync run shop/dev heroku => Success
project sync list shop => synced
project sync remove shop/dev heroku => Success
ann: project propose -reason=now -format=json shop/prod PORT=3 => "id": "(?P<proposal>[^"]+)"
access requests => ann
access show {proposal} => PORT
access refuse {proposal} => (?i)refused
ann: access request -reason=now -format=json shop/prod => "id": "(?P<asked>[^"]+)"
ann: access cancel {asked} => (?i)cancel
ann: access request -reason=again -format=json shop/prod => "id": "(?P<asked>[^"]+)"
root: access approve -yes {asked} => 2: only a person can approve
access who secret/shop/dev/app => ann
access of ann => shop
team create web => web
team add web ann => ann
team invite web bo => bo
team grant -role=viewer web shop => shop
team list => web
team revoke web shop => shop
team remove web ann => Success
team delete web => Success
write identity/group name=staff => staff
identity group add staff ann => has 1 member
identity group remove staff ann => has 0 members
ann: auth change-password 'current_password={password}' password=another-long-one-of-ann => Success
auth reset -yes ann => https
project member remove shop ann => ann
identity offboard ann => Success
project rename shop store => store
project release-name -force shop => shop
kv put secret/earlier/dev/app key=1 => version
project adopt secret/earlier => earlier
project delete -yes earlier => Success

audit enable file file_path=audit.jsonl => Success
audit list => file/
kv get secret/app => first
audit query secret/app => alma
audit alerts => Rule|no alerts
audit verify {audit_file} => Lines +[1-9]
audit disable file => Success
receiver add ops url={webhook} => accepted a test message
receiver test ops => accepted a test message
receiver list => ops
receiver remove ops => Success

operator members => n1
operator key-status => Term
operator rotate => Success
operator check-share {share} => is valid
operator generate-root -init => Nonce
operator generate-root -cancel => Success
operator rekey -init => Nonce
operator rekey -cancel => Success
operator static-seal -status => Key Shares +5
operator seals list => (?i)seal|shares
operator seals add none => 2: status 400
operator seals remove none => 2: status 400
operator seals approve -nonce=none {share} => 2: status 400
operator seals status => No change
operator seals cancel => No change
operator rotate-root => Success
operator step-down => 2: only node
operator raft list-peers => n1
operator raft bar n9 => n9
operator raft list-barred => n9
operator raft unbar n9 => n9
operator raft promote n9 => 2: no member has this name
operator raft demote n9 => 2: no member has this name
operator raft remove-peer n9 => no member has this name
operator raft autopilot state => n1
operator raft autopilot set-config -max-trailing-logs=999 => Success
operator raft autopilot get-config => 999
operator site switch elsewhere => 2: no member has a zone
operator site promote -dry-run elsewhere => 2: elsewhere
operator recover => 2: has a leader
operator lost => No member keeps
operator activate => not held

write sys/storage/raft/snapshot-auto/config/own interval=1h storage_type=local path_prefix={here}/backups => Success
operator snapshot backup => wrote and verified
operator snapshot list => (?P<daily>conclave-\S+-daily\S*)
operator snapshot save -from={daily} daily.snap => Success
operator snapshot save backup => Success
kv put secret/app key=later => version
operator snapshot restore -dry-run backup => Would restore
operator snapshot restore -only=secret/app -to=secret/old backup => secret/old
kv get -field=key secret/old => ^first
kv get -field=key secret/app => ^later
operator snapshot restore -yes backup => Success
kv get -field=key secret/app => ^first
operator snapshot undo -yes => Success
kv get -field=key secret/app => ^later
"""
# These act at the addressed node, so they refuse to choose one.
FOR_ONE_NODE = [
    "cluster create -admin=lea -backups=none -notify=none -shares-file=shares",
    "debug",
    f"join {LIVE},TOKEN",
    "leave",
    "monitor",
    "operator init",
    f"operator raft join {LIVE}",
    "operator seal",
    "operator static-seal -add",
    "operator unseal KEY",
]
WITHOUT_ROW = {
    "they use no cluster": ["dev", "server", "version", "policy fmt", "print completions", "print manual", "operator diagnose", "operator snapshot verify"],
    "it is for the node whose data directory it reads": ["operator recover-root"],
    "they need Kubernetes, and have the client of `agent`": ["agent kubernetes-csi", "agent kubernetes-sync"],
    "it never ends, so `watches` runs it": ["watch"],
}
# Second names of commands, or of whole groups.
SYNONYMS = ("operator raft snapshot", "operator site lost")


def commands_in_help() -> set[str]:
    """Returns the commands that can be run: those without subcommands, and those that also work without one."""
    (HERE / "manual").mkdir()
    conclave("print", "manual", str(HERE / "manual"))
    usages = [page.read_text().partition(".SH SYNOPSIS\n")[2].splitlines()[0] for page in (HERE / "manual").iterdir()]
    names = {re.findall(r"\\fBconclave (.*?)\\fR", usage)[0].replace("\\", "") for usage in usages if not usage.endswith(r"<\fIsubcommands\fR>")}
    return {name for name in names if not name.startswith(SYNONYMS)}


def run(line: str, token: str = TOKEN, given: str = "") -> tuple[int, str]:
    variables = VARIABLES | {"EDITOR": str(HERE / "editor")} | ({"BAO_TOKEN": token} if token else {})
    done = attempt([CONCLAVE, *shlex.split(line)], variables, folder=HERE, given=given)
    return done.returncode, done.stdout + done.stderr


def prepare() -> dict[str, str]:
    """Writes the files that the rows name, and returns their first values."""
    bao = OldServer("openbao")
    bao.mount("theirs", "kv")
    bao.write("theirs/app", {"key": "theirs"})
    files = {
        "bao-token": bao.token,
        "token": TOKEN,
        "keys.env": f"API_KEY={secrets.token_hex(20)}\n",
        "example.env": "PORT=\n",
        "reader.hcl": 'path "secret/*" { capabilities = ["read"] }',
        "editor": '#!/bin/sh\nsed -i s/more/most/ "$1"\n',
        "agent.hcl": 'auto_auth {\n method "token_file" { config = { token_file_path = "token" } }\n}\n'
                     'template {\n contents = "{{ with secret \\"secret/app\\" }}{{ .Data.data.key }}{{ end }}"\n destination = "rendered"\n}\n',
    }
    for name, text in files.items():
        (HERE / name).write_text(text)
    (HERE / "editor").chmod(0o700)
    return {"root": ROOT_TOKEN, "nobody": "", "bao": bao.address, "webhook": Outside().webhook, "here": str(HERE), "password": PASSWORD, "seed": SEED,
            "share": CLUSTER["unseal_keys"][0], "key": base64.b64encode(secrets.token_bytes(32)).decode(),
            "heroku": Heroku().url, "audit_file": f"{NODES[0]['data_dir']}/audit/audit.jsonl"}


def watches() -> None:
    with (HERE / "watched").open("w") as output:
        watch = subprocess.Popen([CONCLAVE, "watch", "secret/"], env=VARIABLES | {"BAO_TOKEN": TOKEN}, stdout=output, stderr=output)
    try:
        eventually(lambda: conclave("kv", "put", "secret/seen", "key=1") and "secret/data/seen" in (HERE / "watched").read_text(), "watch shows no change")
    finally:
        watch.kill()
        watch.wait()


def main() -> None:
    values, faults, lines = prepare(), [], []
    watches()
    for row in filter(None, TABLE.splitlines()):
        parts = re.fullmatch(r"(?:(\w+): )?(.*?)(?: < (.*))? => (?:(\d): )?(.*)", row)
        check(parts, f"this is no row: {row}")
        who, line, given, expected, pattern = parts.groups("")
        lines.append(line)
        try:
            code, output = run(line.format(**values, passcode=passcode(SEED)), values[who] if who else TOKEN, given.format())
        except KeyError as missing:
            faults.append(f"{row}: no earlier row has found {missing}")
            continue
        found = re.search(pattern.replace("LIVE", LIVE), output)
        if found and code == int(expected or 0):
            values |= found.groupdict()
        else:
            faults.append(f"{row}: exit code {code}\n{output}")

    # Each waits for the dead address, to learn its name.
    with ThreadPoolExecutor(len(FOR_ONE_NODE)) as pool:
        refusals = list(pool.map(run, FOR_ONE_NODE))
    for line, (code, output) in zip(FOR_ONE_NODE, refusals, strict=True):
        if code != 1 or "is for one node" not in output or "n1" not in output:
            faults.append(f"{line}: exit code {code}\n{output}")

    commands = commands_in_help()
    covered = {max((command for command in commands if f"{line} ".startswith(f"{command} ")), key=len, default=line) for line in lines + FOR_ONE_NODE}
    covered |= {command for group in WITHOUT_ROW.values() for command in group}
    faults += [f"{command}: it has neither a row nor a reason" for command in sorted(commands - covered)]
    faults += [f"{command}: there is no such command" for command in sorted(covered - commands)]
    first_page = conclave("--help")
    faults += [f"{word}: 'conclave --help' does not list it" for word in sorted({command.split()[0] for command in commands}) if f"\n  {word} " not in first_page]
    check(not faults, "\n".join(faults))
    equal((HERE / "rendered").read_text(), "first", "the agent's file")


main()
