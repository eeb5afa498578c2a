#!/bin/sh
# The two one-time steps of compose.yaml. Both keep what an earlier run has created.
set -eu
umask 027

case "$1" in
secrets)
    cd /secrets
    [ -f ca.pem ] || evenkeel certs ca --dir . >/dev/null
    for node in node-1 node-2 node-3; do
        [ -f "$node.pem" ] || evenkeel certs node "$node" --host "$node" --dir . >/dev/null
    done
    [ -f admin.key ] || evenkeel auth key new-admin admin.key >/dev/null
    cp ca.pem /monitoring/
    [ -f /monitoring/grafana-password ] || head -c 18 /dev/urandom | base64 >/monitoring/grafana-password
    chown -R 10001:10001 /secrets /monitoring
    ;;
monitoring)
    if [ ! -f /monitoring/token ]; then
        # The nodes can be healthy before they have elected their leaders.
        for _ in $(seq 60); do
            if evenkeel cluster ready; then break; fi
            sleep 1
        done
        evenkeel auth user set prometheus --role monitor
        evenkeel auth key create prometheus >/monitoring/token.new
        mv /monitoring/token.new /monitoring/token
    fi
    ;;
esac
