#!/bin/sh
# The entry point of Bitnami's image. The broker reads its variables itself, so there is nothing to prepare.
[ $# -gt 0 ] || set -- /opt/bitnami/scripts/kafka/run.sh
exec "$@"
