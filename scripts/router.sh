#!/usr/bin/env bash
# Runs a BGP router of .tools/routers in the current network namespace, whose kernel gets the routes that it learns.
# `router.sh bird CONFIGURATION` or `router.sh frr CONFIGURATION`, with the text of the configuration.
# Its files are in a mount namespace of its own, and all its processes end with this one.
set -euo pipefail
[ $$ = 1 ] || exec setpriv --pdeathsig=KILL unshare --mount --pid --kill-child "$0" "$@"
cd "$(dirname "$0")/../.tools/routers"
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/tmp
echo "$2" >/run/router.conf
# Spread connections over equal paths, also those of one client.
echo 1 | tee /proc/sys/net/ipv[46]/fib_multipath_hash_policy >/dev/null
case $1 in
bird)
    cat - <<<'
        log stderr { warning, error, fatal, remote };
        router id 192.0.2.254;
        protocol device {}
        protocol kernel { ipv4 { export where source = RTS_BGP; }; merge paths; }
        protocol kernel { ipv6 { export where source = RTS_BGP; }; merge paths; }' >>/run/router.conf
    LD_LIBRARY_PATH=lib bin/bird -f -c /run/router.conf -s /run/bird.ctl
    ;;
frr)
    # The group that Debian's package would have made.
    printf 'root:x:0:\nfrrvty:x:0:root\n' >/run/group
    mount --bind /run/group /etc/group
    echo 'no zebra nexthop kernel enable' >/run/zebra.conf
    flags=(--user root --group root --vty_port 0 --log stdout --log-level warnings)
    LD_LIBRARY_PATH=lib bin/zebra "${flags[@]}" --config_file /run/zebra.conf &
    until [ -S /run/frr/zserv.api ]; do
        kill -0 $!
        sleep 0.1
    done
    LD_LIBRARY_PATH=lib bin/bgpd "${flags[@]}" --config_file /run/router.conf
    ;;
esac
