# Functions that set up Debian's firewalls in a dev node, which has a network, mounts, /run and /var/log of its own.

# Adds the unpacked packages in $1 to /etc and /usr. What is written there goes to the node's disk.
mount_packages() {
    [ ! -e /run/packages ] || return 0
    for tree in etc usr; do
        mkdir -p /var/log/$tree/upper /var/log/$tree/work
        mount -t overlay overlay -o "lowerdir=$1/$tree:/$tree,upperdir=/var/log/$tree/upper,workdir=/var/log/$tree/work" /$tree
    done
    touch /run/packages
}

# Another program's DNAT, as for a container's published port. It has the priority of our node ports, as firewalld's has.
foreign_dnat() {
    nft 'add table ip theirs; add chain ip theirs c { type nat hook prerouting priority -90; }; flush chain ip theirs c
        add rule ip theirs c tcp dport 7000 redirect to 9000'
}

# Docker's forwarding rules on a cloud image whose input ends in REJECT.
load_iptables() {
    "$1-restore" <<-END
	*filter
	:INPUT ACCEPT
	:FORWARD DROP
	:DOCKER-USER -
	-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
	-A INPUT -i lo -j ACCEPT
	-A INPUT -j REJECT --reject-with icmp-host-prohibited
	-A FORWARD -j DOCKER-USER
	-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
	-A FORWARD -i docker0 -j ACCEPT
	-A DOCKER-USER -j RETURN
	COMMIT
	END
}

load_nftables() {
    nft -f - <<-END
	flush ruleset
	table inet filter {
	    chain input { type filter hook input priority 0; ct state established,related accept; iif lo accept; reject; }
	    chain forward { type filter hook forward priority 0; policy drop; }
	    chain output { type filter hook output priority 0; policy drop; oifname { lo, eth0 } accept; }
	}
	END
}

# The functions `admit_with_…` forward only for the links that they are given, and close port 9000 only to those.
admit_with_nftables() {
    nft -f - <<-END
	add table inet owner
	flush table inet owner
	table inet owner {
	    chain input { type filter hook input priority 0; iifname "$1" tcp dport 9000 drop; }
	    chain forward { type filter hook forward priority 0; policy drop; ct state established accept; iifname "$1" accept; }
	}
	END
}

admit_with_iptables() { # PROGRAM LINK
    "$1-restore" <<-END
	*filter
	:FORWARD DROP
	-A INPUT -i $2 -p tcp --dport 9000 -j DROP
	-A FORWARD -m conntrack --ctstate ESTABLISHED -j ACCEPT
	-A FORWARD -i $2 -j ACCEPT
	COMMIT
	END
}

admit_with_ufw() { # "" or "delete", LINK
    ufw ${1:+"$1"} allow in on "$2" to any port 9001
    ufw route ${1:+"$1"} allow in on "$2"
}

admit_with_firewalld() {
    [ -e /etc/firewalld/zones/owner.xml ] || firewall-cmd --permanent --new-zone=owner
    firewall-cmd --permanent --zone=owner --set-target=ACCEPT
    firewall-cmd --permanent --zone=owner --add-rich-rule='rule port port=9000 protocol=tcp reject'
    for link; do firewall-cmd --permanent --zone=owner --add-interface="$link"; done
    firewall-cmd --reload
}

start_ufw() {
    cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
    sed -i /^IPT_SYSCTL/d /etc/default/ufw
    ufw --force enable
    # It completes its files for IPv6 at the first start, and loads that at the next.
    ufw reload
}

# On a bus of the node's own.
start_firewalld() {
    mkdir /run/dbus
    echo '<busconfig><listen>unix:path=/run/dbus/system_bus_socket</listen><policy context="default">
        <allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>' >/run/dbus/conf
    dbus-daemon --config-file=/run/dbus/conf --fork >/dev/null 2>&1
    firewalld --nofork --nopid >/var/log/firewalld.out 2>&1 &
    for _ in $(seq 60); do
        firewall-cmd --state && return
        sleep 1
    done
    cat /var/log/firewalld.out
    return 1
}

list_iptables() {
    "$1-save" -t filter | sed '/^#/d; s/ \[.*//'
}
