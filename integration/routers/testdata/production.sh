#!/bin/sh
# Makes the router of a test like one in production: a stateful firewall with a large set, NAT, and a transit that is a subinterface
# of the device "port", which has GRO on. Run it only in a test's network namespace.
# usage: production.sh TRANSIT [PREFIXES]
set -eu
transit=$1
prefixes=${2:-10000}

addresses=$(ip -o address show dev "$transit" scope global | awk '{print $4}')
routes=$({ ip -4 route show dev "$transit" && ip -6 route show dev "$transit"; } | awk '$2 == "via" {print "route add", $1, $2, $3}')
ip address flush dev "$transit"
ip link set dev "$transit" down
ip link set dev "$transit" name port
ip link set dev port up
sysctl -qw net.ipv6.conf.default.accept_dad=0
ip link add name "$transit" link port up type macvlan mode passthru
for address in $addresses; do
	ip address add "$address" dev "$transit"
done
echo "$routes" | ip -batch -
ethtool -K port gro on

blocked=$(awk -v n="$prefixes" 'BEGIN { for (i = 0; i < n; i++) printf "240.%d.%d.%d/28,", i / 2048, i / 8 % 256, i % 8 * 32 }')
nft -f - <<END
table inet firewall {
	set blocked {
		type ipv4_addr; flags interval
		elements = { $blocked }
	}
	chain input {
		type filter hook input priority filter
		ct state established,related accept
		tcp dport 22 drop
	}
	chain forward {
		type filter hook forward priority filter; policy drop
		ip saddr @blocked drop
		ip daddr 203.0.113.240/28 accept comment "router qualify"
		ip6 daddr 2001:db8:ffff::/124 accept comment "router qualify"
		ct state new,established,related accept
	}
	chain inbound {
		type nat hook prerouting priority dstnat
		ip daddr 198.18.80.1 dnat to 198.51.100.2
		ip6 daddr 2001:db8:80::1 dnat to 2001:db8:2::2
	}
	chain outbound {
		type nat hook postrouting priority srcnat
		oifname "$transit" ip saddr 172.16.0.0/12 masquerade
	}
}
END
