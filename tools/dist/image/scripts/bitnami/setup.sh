#!/bin/sh
# Only checks the variables. A server.properties would replace them, so none is written.
RUST_LOG=error exec millrace --container --print-config >/dev/null
