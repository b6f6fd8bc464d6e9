#!/bin/sh
# As in Bitnami's image, the arguments are those of the broker, such as --override.
exec millrace --container "$@"
