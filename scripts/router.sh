#!/usr/bin/env bash
# Runs a BGP router of .tools in the current network namespace, whose kernel gets the routes that it learns.
# `router.sh bird|frr|gobgp CONFIGURATION [restarted]`, with the text of the configuration. With `restarted`, it takes over the
# routes that a killed one has left in the kernel (RFC 4724).
# Its files are in a mount namespace of its own, and all its processes end with this one.
set -euo pipefail
[ $$ = 1 ] || exec setpriv --pdeathsig=KILL unshare --mount --pid --kill-child "$0" "$@"
cd "$(dirname "$0")/../.tools"
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/tmp
echo "$2" >/run/router.conf
restarted=${3:-}
# Spread connections over equal paths, also those of one client.
echo 1 | tee /proc/sys/net/ipv[46]/fib_multipath_hash_policy >/dev/null
case $1 in
bird)
    # A complete configuration stays as it is.
    [[ $2 = *"protocol kernel"* ]] || cat - <<<'
        log stderr { warning, error, fatal, remote };
        router id 192.0.2.254;
        protocol device {}
        protocol kernel { ipv4 { export where source = RTS_BGP; }; merge paths; }
        protocol kernel { ipv6 { export where source = RTS_BGP; }; merge paths; }' >>/run/router.conf
    LD_LIBRARY_PATH=routers/lib routers/bin/bird -f -c /run/router.conf -s /run/bird.ctl ${restarted:+-R}
    ;;
frr)
    # The group that Debian's package would have made.
    printf 'root:x:0:\nfrrvty:x:0:root\n' >/run/group
    mount --bind /run/group /etc/group
    echo 'no zebra nexthop kernel enable' >/run/zebra.conf
    flags=(--user root --group root --vty_port 0 --log stdout --log-level warnings)
    LD_LIBRARY_PATH=routers/lib routers/bin/zebra "${flags[@]}" --config_file /run/zebra.conf ${restarted:+-K 60} &
    until [ -S /run/frr/zserv.api ]; do
        kill -0 $!
        sleep 0.1
    done
    LD_LIBRARY_PATH=routers/lib routers/bin/bgpd "${flags[@]}" --config_file /run/router.conf
    ;;
gobgp)
    api=unix:///run/gobgp.sock
    gobgp/gobgpd -f /run/router.conf --pprof-disable --api-hosts $api ${restarted:+--graceful-restart} >/dev/null &
    until gobgp/gobgp --target $api global rib &>/dev/null; do
        kill -0 $!
        sleep 0.1
    done
    # gobgpd installs no routes itself, and 3.10 crashes on the messages of this zebra. IPv4 only.
    gobgp/gobgp --target $api monitor global rib --current | while read -r _ event prefix _ hop _; do
        case $event in
        '[ROUTE]') ip route replace "${prefix#*:}" via "$hop" proto bgp ;;
        '[DELROUTE]') ip route flush "${prefix#*:}" proto bgp ;;
        esac
    done
    ;;
esac
