#!/usr/bin/dumb-init /bin/sh
# The image's entry point. It takes the arguments and variables of Vault's and OpenBao's images.
# dumb-init is process 1: it passes signals on, and reaps what the agent's commands leave behind.
#
# The default command is `server -dev`. A subcommand needs no name of the program before it, and any other command runs as it is.
# `server` reads the folder `config` of /conclave, /vault and /openbao. `vault server` reads only what its flags name.
#
#   VAULT_LOCAL_CONFIG         a configuration in JSON; also as CONCLAVE_LOCAL_CONFIG
#   VAULT_DEV_ROOT_TOKEN_ID    the root token of -dev
#   VAULT_DEV_LISTEN_ADDRESS   where -dev listens; 0.0.0.0:8200, unless the command starts with the program's name
#   VAULT_REDIRECT_INTERFACE   the network interface whose address goes into api_addr
#   VAULT_CLUSTER_INTERFACE    the same for cluster_addr
#   SKIP_CHOWN                 if started as root, leave the folders' owners as they are
#   SSL_CERT_FILE              CA certificates in place of Mozilla's
#
# Each VAULT_ variable may also begin with BAO_.
# shellcheck shell=busybox
set -eu

# A core file would hold keys.
ulimit -c 0

first=${1:-}
# The three names are one program. The name stays, because charts stop the server by `pidof vault`.
case $first in
    conclave | vault | bao) program=$1 && shift ;;
    "" | -*) program=vault ;;
    # A subcommand wins over a program of the same name, such as `watch`.
    *) if conclave help "$1" >/dev/null 2>&1; then program=vault; else exec "$@"; fi ;;
esac

# This shell's `test -w` looks only at the mode.
is_writable() { touch -c "$1" 2>/dev/null; }

# On a read-only file system, the only place left is in memory.
is_writable "${TMPDIR:-/tmp}" || export TMPDIR=/dev/shm

# INTERFACE PORT URL: the interface's address, with the scheme and the port of the URL if there is one.
address_of() {
    address=$(ip -o -4 address show dev "$1" | sed -n '1s|.* inet \([0-9.]*\)/.*|\1|p')
    [ -n "$address" ] || { echo "Error: the interface $1 has no IPv4 address" >&2; exit 1; }
    echo "${3:-https://0.0.0.0:$2}" | sed -E "s|^([a-z]+://)?[^:]*|\1$address|"
}

if [ "${1:-}" = server ]; then
    interface=${BAO_REDIRECT_INTERFACE:-${VAULT_REDIRECT_INTERFACE:-}}
    if [ -n "$interface" ]; then
        CONCLAVE_API_ADDR=$(address_of "$interface" 8200 "${BAO_REDIRECT_ADDR:-${VAULT_REDIRECT_ADDR:-http://0.0.0.0:8200}}")
        export CONCLAVE_API_ADDR
    fi
    interface=${BAO_CLUSTER_INTERFACE:-${VAULT_CLUSTER_INTERFACE:-}}
    if [ -n "$interface" ]; then
        CONCLAVE_CLUSTER_ADDR=$(address_of "$interface" 8201 "${BAO_CLUSTER_ADDR:-${VAULT_CLUSTER_ADDR:-}}")
        export CONCLAVE_CLUSTER_ADDR
    fi

    # FOLDER JSON: writes the folder's local.json, and prints where it is if it had to go elsewhere.
    write_local() {
        [ -n "$2" ] || return 0
        file=$1/local.json
        is_writable "$1" || { file=${TMPDIR:-/tmp}/$(echo "$1" | tr -d /).json && echo "$file"; }
        (umask 077 && printf '%s\n' "$2" >"$file") || exit 1
        [ "$(id -u)" != 0 ] || chown vault:vault "$file"
    }
    elsewhere=$(
        write_local /conclave/config "${CONCLAVE_LOCAL_CONFIG:-}"
        write_local /vault/config "${VAULT_LOCAL_CONFIG:-}"
        write_local /openbao/config "${BAO_LOCAL_CONFIG:-}"
    )
fi

# `vault server` gets only the flags that it was given: the charts mount a file in `config`, and pass a filled-in copy.
if [ "$first" = server ]; then
    shift
    for path in /conclave/config /vault/config /openbao/config $elsewhere; do
        [ -z "$(ls "$path")" ] || set -- "-config=$path" "$@"
    done
    set -- server "$@"
    # In a container, 127.0.0.1 is of no use to anybody. A flag wins over this.
    [ -n "${CONCLAVE_DEV_LISTEN_ADDRESS:-}${BAO_DEV_LISTEN_ADDRESS:-}" ] || export VAULT_DEV_LISTEN_ADDRESS="${VAULT_DEV_LISTEN_ADDRESS:-0.0.0.0:8200}"
fi

[ "$(id -u)" = 0 ] || exec "$program" "$@"

# Started as root: take over the folders that were mounted, and give up root.
if [ -z "${SKIP_CHOWN:-}" ]; then
    for folder in /conclave/* /vault/* /openbao/*; do
        [ "$(stat -c %u "$folder")" = 100 ] || chown -R vault:vault "$folder" || echo "Warning: $folder keeps its owner" >&2
    done
fi
exec /usr/local/bin/su-exec vault:vault "$program" "$@"
