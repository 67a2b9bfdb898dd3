#!/bin/sh
# The commands of Alpine that scripts for Vault's image use, and that Debian's BusyBox lacks. Each is a link to this file.
# shellcheck shell=busybox
set -eu

name=${0##*/}
fail() { echo "$name: $*" >&2; exit 2; }

case $name in
    apk)
        # It installs nothing, and succeeds if there is nothing to install.
        for word; do
            case $word in
                -* | add | update | ca-certificates | netcat-openbsd) ;;
                *) command -v "$word" >/dev/null || fail "this image has no $word, and no package manager. Use wget or vault, or an image of your own" ;;
            esac
        done
        ;;
    nc)
        case " $* " in *" -z"* | *" -"[nv]z* | *" -"[nv][nv]z*) ;; *) exec busybox nc "$@" ;; esac
        seconds=10 host='' port=''
        while [ $# -gt 0 ]; do
            case $1 in
                -*[!nvzw0-9]*) fail "with -z, only -n, -v and -w are known" ;;
                -*w) seconds=$2 && shift ;;
                -*w*) seconds=${1#*w} ;;
                -*) ;;
                *) host=$port port=$1 ;;
            esac
            shift
        done
        exec busybox nc -w "$seconds" "$host" "$port" -e true
        ;;
    nohup)
        trap '' HUP
        exec "$@"
        ;;
    pgrep)
        file=comm options=-qE status=1
        while getopts fx option; do
            case $option in f) file=cmdline ;; x) options=-qxE ;; *) fail "only -f and -x are known" ;; esac
        done
        shift $((OPTIND - 1))
        for process in /proc/[0-9]*; do
            [ "$process" != /proc/$$ ] || continue
            if xargs -0 2>/dev/null <"$process/$file" | grep "$options" -- "$1"; then echo "${process#/proc/}" && status=0; fi
        done
        exit $status
        ;;
    su-exec)
        user=$1 program=$(command -v "$2") || fail "$2 is not found"
        shift 2
        case ${user%:*} in
            "$(id -u)") exec "$program" "$@" ;;
            vault | openbao | conclave | 100)
                [ "$(id -u)" != 100 ] || exec "$program" "$@"
                HOME=~vault
                ;;
        esac
        exec start-stop-daemon -S -p /dev/null -c "$user" -x "$program" -- "$@"
        ;;
esac
