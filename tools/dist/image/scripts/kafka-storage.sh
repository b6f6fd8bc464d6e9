#!/bin/bash
# The part of Kafka's storage tool that start scripts use. The broker needs no formatting, so `format` only gives new log
# directories their cluster id and node id.
set -euo pipefail

fail() {
    echo "kafka-storage: $1" >&2
    exit 1
}

random_uuid() {
    local id=-
    # An id that begins with a dash would look like an option.
    while [[ $id == -* ]]; do
        id=$(head -c 16 /dev/urandom | base64 | tr '+/' '-_' | tr -d '=')
    done
    echo "$id"
}

format() {
    local id='' file='' ignore_formatted=false
    while (($#)); do
        case $1 in
            --cluster-id=* | --config=*) set -- "${1%%=*}" "${1#*=}" "${@:2}" ;;
            -t | --cluster-id) id=${2-} && shift $(($# > 1 ? 2 : 1)) ;;
            -c | --config) file=${2-} && shift $(($# > 1 ? 2 : 1)) ;;
            -g | --ignore-formatted) ignore_formatted=true && shift ;;
            # The embedded controller is always the only one.
            -s | --standalone) shift ;;
            -S | --add-scram | --add-scram=*) fail '--add-scram is not supported: set millrace.initial.scram.credentials to its value' ;;
            *) fail "${1%%=*} is not supported: use --cluster-id, --config, --ignore-formatted and --standalone" ;;
        esac
    done
    [[ -n $id && -n $file ]] || fail 'format needs --cluster-id and --config'

    local settings dirs node new=()
    settings=$(RUST_LOG=error millrace --print-config --override "millrace.cluster.id=$id" -- "$file")
    dirs=$(sed -n 's/^log\.dirs=//p' <<<"$settings")
    [[ -n $dirs ]] || dirs=$(sed -n 's/^#\?log\.dir=//p' <<<"$settings")
    [[ $dirs != *\\* ]] || fail 'log.dirs has special characters: start the broker with CLUSTER_ID instead'
    node=$(sed -n 's/^#\?node\.id=//p' <<<"$settings")
    id=$(sed -n 's/^millrace\.cluster\.id=//p' <<<"$settings")
    IFS=, read -ra dirs <<<"$dirs"
    for dir in "${dirs[@]}"; do
        if [[ ! -e $dir/meta.properties ]]; then
            new+=("$dir")
        elif ! $ignore_formatted; then
            fail "log directory $dir is already formatted: add --ignore-formatted"
        fi
    done
    # The broker adds new directories to the cluster of the others.
    if ((${#new[@]} < ${#dirs[@]})); then
        echo 'The log directories are already formatted.'
        return
    fi
    for dir in "${new[@]}"; do
        if ! mkdir -p -- "$dir" 2>/dev/null || [[ ! -w $dir ]]; then
            fail "user $(id -u) cannot write to $dir: change its owner, or set log.dirs to another directory"
        fi
    done
    for dir in "${new[@]}"; do
        echo "Formatting $dir with cluster id $id."
        printf 'cluster.id=%s\nnode.id=%s\nversion=1\n' "$id" "$node" >"$dir/meta.properties.tmp"
        sync -- "$dir/meta.properties.tmp"
        mv -- "$dir/meta.properties.tmp" "$dir/meta.properties"
    done
}

case ${1-} in
    random-uuid) random_uuid ;;
    format) format "${@:2}" ;;
    *) fail 'the supported commands are random-uuid and format' ;;
esac
