#!/bin/bash
# Prints all of a machine that an installation may change, an item a line. Logs and caches of Debian's are left out.
set -euo pipefail
list() { sed "s/^/$1: /" | sort -u; }

find / -xdev \( -path /root -o -path /var/cache -o -path /var/backups -o -path /var/log/journal -o -path /var/log/apt \
    -o -path /var/lib/apt -o -path /var/lib/systemd -o -name 'systemd-private-*' \) -prune -o -print | list file
# `crun --version` makes the empty directory /run/crun.
find /run -iname '*litek8s*' -o -path '/run/crun/*' -o -name netns | list file
find /etc -type f -exec cksum {} + | list content
systemctl list-unit-files --no-legend 'litek8s*' | list "unit file" || true
systemctl list-units --all --plain --no-legend 'litek8s*' | list unit
systemctl list-units --failed --plain --no-legend | list "failed unit"
# Programs of Debian's come and go.
find /proc/[0-9]*/exe -maxdepth 0 -printf '%l\n' 2>/dev/null | grep -E 'litek8s|nginx|crun' | list process || true
findmnt --raw --noheadings --output TARGET | grep -vE '^/run/credentials|binfmt_misc' | list mount
find /sys/fs/cgroup -mindepth 1 -type d \( -path '*litek8s*' -o ! -path '*.slice/*' \) | list cgroup
ip -brief link | list link
ip -brief address | list address
ip route show table all | list route
ip -6 route show table all | list route
ip rule | list rule
ip -6 rule | list rule
nft list tables | list table
