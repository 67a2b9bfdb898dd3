"""Creates certificates for these tests, as files: an authority and the certificates that it issues."""

import os
import subprocess

from basics import check

_NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
_DAYS = ["-days", "2"]


def _openssl(folder, *arguments):
    done = subprocess.run(["openssl", *arguments], cwd=folder, capture_output=True, text=True, check=False)
    check(done.returncode == 0, f"openssl {arguments[0]}: {done.stderr}")


def authority(folder):
    """Creates an authority in the folder. Returns its certificate."""
    _openssl(folder, "req", "-x509", *_NEW_KEY, "-keyout", "ca.key", "-out", "ca.pem", "-subj", "/CN=authority", *_DAYS,
             "-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=critical,keyCertSign,cRLSign")
    return os.path.join(folder, "ca.pem")


def issued(folder, subject, *extensions):
    """Issues a certificate by the folder's authority. Returns the paths of the certificate and its key."""
    _openssl(folder, "req", *_NEW_KEY, "-keyout", "own.key", "-out", "own.csr", "-subj", subject)
    with open(os.path.join(folder, "extensions"), "w", encoding="utf-8") as file:
        file.writelines(f"{line}\n" for line in extensions)
    _openssl(folder, "x509", "-req", "-in", "own.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-out", "own.pem", *_DAYS,
             "-extfile", "extensions")
    return os.path.join(folder, "own.pem"), os.path.join(folder, "own.key")
