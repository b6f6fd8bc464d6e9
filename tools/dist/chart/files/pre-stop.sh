#!/bin/bash
# Returns when the cluster can do without this pod (docs/reference/chart.md#restarts).
first_id=$1 guard=$2 wait=$3 last_replica_wait=$4 connection=("${@:5}")
deadline=$wait
while ((SECONDS < deadline)); do
    if report=$(millrace-tools health "${connection[@]}" --restart $((first_id + POD_INDEX)) --allow-single-replicas --wait 3 2>&1); then
        exit 0
    elif [[ $report != *" to restart node "* ]]; then
        break # The command cannot run at all.
    elif [[ $({ : <"/dev/udp/$guard/9"; } 2>&1) == *"Name or service not known"* ]]; then
        exit 0 # This only resolves the name, which is gone.
    elif grep -q '^ERROR .*would go offline$' <<<"$report"; then
        deadline=$((SECONDS + wait < last_replica_wait ? SECONDS + wait : last_replica_wait))
    fi
done
echo "stopping although the restart may be unsafe: $report" >&2
exit 1
