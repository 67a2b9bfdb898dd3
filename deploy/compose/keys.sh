#!/bin/sh
# Draws what is not there yet. /keys is for the nodes, /credentials for the agent.
set -eu

for name in seal.key admin-password role-id secret-id api-key; do
    [ ! -s "/keys/$name" ] || continue
    # A file is there whole or not at all, even if the power fails.
    (umask 077 && head -c 32 /dev/urandom | od -v -An -tx1 | tr -d ' \n' >/keys/new)
    chown conclave /keys/new
    sync /keys/new
    mv /keys/new "/keys/$name"
done
sync /keys
cp -p /keys/role-id /keys/secret-id /credentials/
