# The facts about a machine that decide what an upgrade from 0.4.0 changes there. machines.rs runs this in the shell of
# machine.sh, which has `fact`. It only reads.
# shellcheck shell=sh

# The agent of 0.4.0 jumps to its chain only from chains that drop by default.
opened_firewall() {
    { iptables-save; ip6tables-save; nft --terse list ruleset; } | grep -E '(-j|jump) LITEK8S-INPUT' ||
        { systemctl is-active --quiet firewalld && ls /etc/firewalld/zones/litek8s.xml; }
}

configured_forwarding() {
    cat /etc/sysctl.conf /etc/sysctl.d/*.conf /run/sysctl.d/*.conf /usr/lib/sysctl.d/*.conf |
        grep -E '^[[:space:]]*-?net[./]ipv4[./](ip_forward|conf[./]all[./]forwarding)[[:space:]]*=[[:space:]]*1'
}

token_digests() { # FILE...: of each token's secret part, so that no token leaves the machine
    for file; do
        if [ -s "$file" ]; then sed 's/.*://' "$file" | tr -d '[:space:]' | sha256sum; fi
    done
}

describe_defaults() {
    fact firewall opened_firewall
    fact listeners ss -Hlntup
    fact connections ss -Hntp state established
    fact forwarding configured_forwarding
    fact addresses ip -oneline address show scope global
    fact tokens token_digests /etc/litek8s/agent-token /etc/litek8s/witness-token
}
