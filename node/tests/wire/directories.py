"""Where people and their groups are: a real slapd, and a stand-in for GitHub's REST API. Both run until the script ends."""

import atexit
import os
import shutil
import subprocess
import tempfile
from email.message import Message
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import certificates
from basics import check, eventually, free_port
from databases import program
from signer import Signer

BASE = "dc=example,dc=com"
PEOPLE, GROUPS, READER = f"ou=people,{BASE}", f"ou=groups,{BASE}", f"cn=conclave,{BASE}"
PASSWORD, READER_PASSWORD = "correct-horse", "battery-staple"
# `bind_anon_dn` makes a bind with an empty password succeed, as Active Directory does.
CONFIG = """
include {root}/etc/ldap/schema/core.schema
include {root}/etc/ldap/schema/cosine.schema
include {root}/etc/ldap/schema/inetorgperson.schema
include {root}/etc/ldap/schema/nis.schema
attributetype (1.2.840.113556.1.4.656 NAME 'userPrincipalName' SUP name)
attributetype (1.2.840.113556.1.4.221 NAME 'sAMAccountName' SUP name)
modulepath {root}/usr/lib/ldap
moduleload back_mdb.so
moduleload memberof.so
moduleload ppolicy.so
TLSCACertificateFile {folder}/ca.pem
TLSCertificateFile {folder}/own.pem
TLSCertificateKeyFile {folder}/own.key
allow bind_anon_dn
sizelimit size=5 size.prtotal=unlimited
{more}
database mdb
dbnosync
directory {folder}
suffix {base}
rootdn cn=root,{base}
rootpw root
overlay memberof
overlay ppolicy
"""


class Slapd:
    """It has `ann`, who is in the group `developers`. `more` is for its configuration."""

    def __init__(self, more: str = "") -> None:
        found = program("ldap/usr/sbin/slapd")
        check(found, "slapd is missing: `make test` unpacks it")
        self.root, self.folder = Path(found).parents[2], Path(tempfile.mkdtemp(prefix="conclave-slapd-"))
        atexit.register(shutil.rmtree, self.folder, ignore_errors=True)
        self.authority = Path(certificates.authority(self.folder)).read_text()
        certificates.issued(self.folder, "/CN=directory", "subjectAltName=IP:127.0.0.1")
        self.url, self.tls_url = f"ldap://127.0.0.1:{free_port()}", f"ldaps://127.0.0.1:{free_port()}"
        config, log = self.folder / "slapd.conf", self.folder / "log"
        config.write_text(CONFIG.format(root=self.root, folder=self.folder, base=BASE, more=more))
        self.variables = {"PATH": os.environ["PATH"], "LD_LIBRARY_PATH": ":".join(map(str, self.root.glob("usr/lib/*-linux-*")))}
        # It takes memory for each file that it may open, and containers allow a billion.
        command = ["prlimit", "--nofile=1024", found, "-d", "none", "-f", config, "-h", f"{self.url} {self.tls_url}"]
        with log.open("wb") as output:
            self.process = subprocess.Popen(command, env=self.variables, stdout=output, stderr=output)
        atexit.register(self.process.kill)

        def answers() -> bool:
            check(self.process.poll() is None, f"slapd has ended: {log.read_text()}")
            return self.modify("").returncode == 0

        eventually(answers, "slapd does not answer", 120)
        self.change(f"dn: {BASE}\nobjectClass: domain", f"dn: {READER}\nobjectClass: person\nsn: x\nuserPassword: {READER_PASSWORD}",
                    *(f"dn: {unit}\nobjectClass: organizationalUnit" for unit in (PEOPLE, GROUPS)), person("ann"), group("developers", "ann"))
        self.settings = {"url": self.url, "binddn": READER, "bindpass": READER_PASSWORD, "userdn": PEOPLE, "userattr": "uid", "groupdn": GROUPS}

    def modify(self, ldif: str) -> subprocess.CompletedProcess[str]:
        command = [self.root / "usr/bin/ldapmodify", "-a", "-x", "-H", self.url, "-D", f"cn=root,{BASE}", "-w", "root"]
        return subprocess.run(command, input=ldif, env=self.variables, capture_output=True, encoding="utf-8", check=False)

    def change(self, *records: str) -> None:
        done = self.modify("\n\n".join(records))
        check(done.returncode == 0, f"ldapmodify: {done.stdout}{done.stderr}")

    def replace(self, dn: str, attribute: str, value: str) -> None:
        self.change(f"dn: {dn}\nchangetype: modify\nreplace: {attribute}\n{attribute}: {value}")


def dn_of(name: str) -> str:
    return "uid=" + "".join(f"\\{byte:02x}" for byte in name.encode()) + f",{PEOPLE}"


def person(name: str) -> str:
    return (f"dn: {dn_of(name)}\nobjectClass: inetOrgPerson\nobjectClass: extensibleObject\ncn: Dr {name}\nsn: Smith\n"
            f"userPrincipalName: {name}@corp.example\nsAMAccountName: old-{name}\nuserPassword: {PASSWORD}")


def group(name: str, *members: str) -> str:
    return f"dn: cn={name},{GROUPS}\nobjectClass: groupOfNames\n" + "\n".join(f"member: {dn_of(member)}" for member in members)


class GitHub(Signer):
    """The token of a user is `ghp_` and their name. The teams of the organization `shop` come after a page of those of another."""

    def __init__(self) -> None:
        super().__init__()
        # The teams of each member of `shop`.
        self.members = {"Ann": ["Web Team"]}
        self.other_teams = 100
        self.settings = {"organization": "shop", "base_url": self.__enter__().url}

    def tell(self, path: str, _body: object, headers: Message) -> tuple[int, object]:
        url, shop, other = urlsplit(path), {"id": 7, "login": "shop"}, {"id": 8, "login": "other"}
        name = headers.get("Authorization", "").partition("Bearer ghp_")[2]
        if url.path == "/orgs/shop":
            return 200, shop
        if not name or not headers["User-Agent"]:
            return 401, {"message": "Bad credentials"}
        if url.path == "/user":
            return 200, {"id": 1, "login": name}
        teams = [("Admins", other)] * self.other_teams + [(team, shop) for team in self.members.get(name, [])]
        listed = {
            "/user/orgs": [other, shop] if name in self.members else [other],
            "/user/teams": [{"name": team, "slug": team.lower().replace(" ", "-"), "organization": owner} for team, owner in teams],
        }[url.path]
        query = dict(parse_qsl(url.query))
        size, page = int(query.get("per_page", 30)), int(query.get("page", 1))
        return 200, listed[(page - 1) * size : page * size]
