#!/bin/bash
# Creates and updates the topics, users and ACLs of declarations.sh. It deletes nothing, and can run any number of times.
# Arguments: the bootstrap servers and the number of brokers. Exit code 2 means that another attempt would not help.
set -euo pipefail
bootstrap=$1 brokers=$2

tool() {
    millrace-tools "$1" --bootstrap-server "$bootstrap" --command-config /mnt/shared/config/client.properties "${@:2}"
}

refuse() {
    echo "$1; nothing was changed" >&2
    exit 2
}

# A topic that is created while brokers are missing would have no replicas on them.
wait_for_brokers() {
    local answer state reported=
    while :; do
        if answer=$(tool broker-api-versions 2>&1); then
            state=$(grep -c -e '-> ($' <<<"$answer" || true)
            if ((state >= brokers)); then return; fi
            state="$state of $brokers run"
        else
            state=${answer##*$'\n'}
        fi
        if [[ $state != "$reported" ]]; then echo "waiting for the brokers: $state"; fi
        reported=$state
        sleep 1
    done
}

# Arguments: the name, the partitions and the replication factor, which may be empty, and settings as NAME=VALUE.
topic() {
    local name=$1 partitions=$2 replicas=$3 settings=("${@:4}")
    # Except with --create, --topic is a regular expression.
    local pattern=${name//./[.]} description
    description=$(tool topics --describe --if-exists "--topic=$pattern") || { echo "$description" >&2; exit 1; }
    if [[ ! $description =~ PartitionCount:\ ([0-9]+)[[:space:]]+ReplicationFactor:\ ([0-9]+) ]]; then
        if [[ $pass == apply ]]; then
            tool topics --create "--topic=$name" ${partitions:+"--partitions=$partitions"} ${replicas:+"--replication-factor=$replicas"} \
                "${settings[@]/#/--config=}"
        fi
        return
    fi
    local has_partitions=${BASH_REMATCH[1]} has_replicas=${BASH_REMATCH[2]}
    if ((${partitions:-has_partitions} < has_partitions)); then
        refuse "the topic $name has $has_partitions partitions, and cannot lose any: declare at least that many"
    elif ((${replicas:-has_replicas} != has_replicas)); then
        refuse "the topic $name has the replication factor $has_replicas: declare that, or change it with millrace-tools rebalance first"
    elif [[ $pass == apply ]]; then
        if ((${partitions:-0} > has_partitions)); then
            tool topics --alter "--topic=$pattern" "--partitions=$partitions"
        fi
        if ((${#settings[@]})); then
            printf '%s\n' "${settings[@]//\\/\\\\}" | tool configs --alter --entity-type=topics "--entity-name=$name" --add-config-file=-
        fi
    fi
}

# Arguments: the name, the mechanism and the file with the password.
user() {
    if [[ ! -s $3 ]]; then
        refuse "the password of the user $1 is empty: put it into its Secret"
    elif [[ $pass == apply ]]; then
        tool configs --alter --entity-type=users "--entity-name=$1" "--add-config=$2=[password-file=$3]"
    fi
}

acl() {
    if [[ $pass == apply ]]; then tool acls --add "$@"; fi
}

wait_for_brokers
for pass in check apply; do
    # shellcheck source=/dev/null
    source "${0%/*}/declarations.sh"
done
