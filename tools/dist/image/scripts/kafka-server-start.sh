#!/bin/sh
# millrace takes the same arguments: a configuration file and --override.
exec millrace "$@"
