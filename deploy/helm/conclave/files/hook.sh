#!/bin/sh
# Runs before each install, upgrade and rollback. It needs the cluster only if pods are to go, so an upgrade can mend a broken one.
# NAME is the StatefulSet's, DOMAIN that of its pods, REPLICAS and NON_VOTERS the new numbers,
# and SEAL_SECRET empty unless the key is the chart's.
set -eu

[ -z "$SEAL_SECRET" ] || conclave agent chart-hook seal-key "$SEAL_SECRET" "$NAME-cluster"

present=$(conclave agent chart-hook replicas "$NAME")
present_non_voters=$(conclave agent chart-hook replicas "$NAME-non-voter")
leaving=
for ordinal in $(seq $((present_non_voters - 1)) -1 "$NON_VOTERS"); do
    leaving="$leaving $NAME-non-voter-$ordinal"
done
leaving_non_voters=$leaving
for ordinal in $(seq $((present - 1)) -1 "$REPLICAS"); do
    leaving="$leaving $NAME-$ordinal"
done
[ -n "$leaving" ] || exit 0

export CONCLAVE_CACERT=/conclave/ca/ca.crt
staying=
for ordinal in $(seq 0 $(((present < REPLICAS ? present : REPLICAS) - 1))); do
    address=https://$NAME-$ordinal.$DOMAIN:8200
    # With one of these down, the smaller cluster might have no majority.
    conclave status -address="$address" -timeout=20 >/dev/null || {
        echo "Error: $NAME-$ordinal is to stay, and does not serve. No member was removed: mend that pod first." >&2
        exit 1
    }
    staying=${staying:+$staying,}$address
done
export CONCLAVE_ADDR="$staying"
CONCLAVE_TOKEN=$(conclave login -method=kubernetes -token-only role=scale-down jwt=@/conclave/login/token)
export CONCLAVE_TOKEN

members=$(conclave operator raft list-peers)
for pod in $leaving_non_voters; do
    if echo "$members" | grep -q "^$pod .* true$"; then
        echo "Error: $pod is to go, and has a vote now. No member was removed: switch back to the first site, or demote it." >&2
        exit 1
    fi
done

# A removed node refuses requests at once, and its probe would notice only later. So the Service lets go of these pods first.
for pod in $leaving; do
    conclave agent chart-hook unlabel "$pod" conclave-takes-clients
done
sleep 3

# One by one, so that each step has a majority of the members before it.
for pod in $leaving; do
    conclave operator raft remove-peer "$pod"
    members=$(conclave operator raft list-peers)
    if echo "$members" | grep -q "^$pod "; then
        echo "Error: $pod is still a member." >&2
        exit 1
    fi
done
echo "$members"
