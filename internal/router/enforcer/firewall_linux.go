package enforcer

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// firewall describes how other programs on this host filter forwarded packets. The zero value means
// that they do not filter them.
type firewall struct {
	// chain describes an nftables chain with rules for forwarded packets. It is empty if there is
	// none.
	chain string
	// legacy is true if iptables-legacy may have tables. Their rules are not inspected.
	legacy bool
	// conntrack is true if the kernel tracks connections. currentFirewall clears it if no firewall
	// filters forwarded packets.
	conntrack bool
}

// currentFirewall updates f, a result of inspectOtherTables, with the state that can change without
// an nftables commit: the use of iptables-legacy and of connection tracking.
func currentFirewall(f firewall) firewall {
	f.legacy = hasLegacyTables()
	f.conntrack = f.filtersForwarded() && (f.conntrack || tracksConnections())
	return f
}

// inspectOtherTables examines the nftables tables of other programs. It determines whether they
// filter forwarded packets, and whether they make the kernel reassemble fragments.
func (t *Table) inspectOtherTables() (firewall, error) {
	c, err := connectNftables()
	if err != nil {
		return firewall{}, err
	}
	chains, err := c.ListChains()
	if err != nil {
		return firewall{}, fmt.Errorf("cannot list the chains of the firewall: %w", err)
	}
	f := firewall{chain: forwardingChain(chains)}
	inspected := map[nftables.Table]bool{}
	for _, chain := range chains {
		if table := *chain.Table; !inspected[table] && table.Name != t.table.Name {
			inspected[table] = true
			f.conntrack = f.conntrack || needsReassembly(&table)
		}
	}
	return f, nil
}

// needsReassembly reports whether table has a rule that makes the kernel reassemble fragments.
// Reassembly precedes the raw chains, so it happens even if "notrack" keeps the conntrack table
// empty.
func needsReassembly(table *nftables.Table) bool {
	rules, err := dumpRules(table)
	names := []string{
		"ct", "nat", "masq", "redir", "connlimit", "synproxy", "tproxy", "flow_offload",
		// Iptables-nft matches and targets.
		"conntrack", "state", "connmark", "CONNMARK", "SNAT", "DNAT", "MASQUERADE", "REDIRECT", "NETMAP", "SYNPROXY", "TPROXY",
	}
	for _, name := range names {
		// The names of iptables matches and targets have the same netlink attribute type as the
		// names of expressions. The error is ignored, because only an oversized attribute fails to
		// encode.
		attribute, _ := netlink.MarshalAttributes([]netlink.Attribute{{Type: unix.NFTA_EXPR_NAME, Data: []byte(name + "\x00")}})
		hasExpression := func(rule netlink.Message) bool {
			// Skip the table name, which may be "nat".
			_, rest, _ := bytes.Cut(rule.Data[nfgenmsgSize:], []byte(table.Name))
			return bytes.Contains(rest, attribute)
		}
		if slices.ContainsFunc(rules, hasExpression) {
			return true
		}
	}
	return err != nil // If unsure, assume that fragments are reassembled.
}

func (f firewall) filtersForwarded() bool { return f.chain != "" || f.legacy }

// firewallWarning returns a warning for the operator if connection tracking makes the victim of a
// fragmented flood lose its legitimate fragments too. Otherwise it returns "".
func (t *Table) firewallWarning() string {
	if !t.firewall.conntrack {
		return ""
	}
	filter := "iptables-legacy"
	if t.firewall.chain != "" {
		filter = t.firewall.chain
	}
	return fmt.Sprintf("connection tracking is on and %s sees forwarded packets, so a rule that drops some fragments drops all fragments of that "+
		"protocol to its victim; list the prefixes that need no stateful filtering under untracked", filter)
}

// forwardingChain returns a description of a non-empty base chain that forwarded packets traverse
// after reassembly, or "" if there is none. It never finds this package's own chains, because they
// run before reassembly.
func forwardingChain(chains []*nftables.Chain) string {
	for _, chain := range chains {
		if !seesForwardedPackets(chain) {
			continue
		}
		rules, err := dumpRules(chain.Table, netlink.Attribute{Type: unix.NFTA_RULE_CHAIN, Data: []byte(chain.Name + "\x00")})
		if err != nil || len(rules) > 0 { // If unsure, assume that it filters.
			return fmt.Sprintf("the chain %q of table %q", chain.Name, chain.Table.Name)
		}
	}
	return ""
}

// seesForwardedPackets reports whether chain is a base chain that forwarded IP packets traverse
// after reassembly.
func seesForwardedPackets(chain *nftables.Chain) bool {
	tableFamilies := []nftables.TableFamily{nftables.TableFamilyINet, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6}
	if chain.Hooknum == nil || !slices.Contains(tableFamilies, chain.Table.Family) {
		return false
	}
	if *chain.Hooknum == unix.NF_INET_PRE_ROUTING {
		return *chain.Priority >= *nftables.ChainPriorityConntrackDefrag
	}
	return *chain.Hooknum == unix.NF_INET_FORWARD || *chain.Hooknum == unix.NF_INET_POST_ROUTING
}

// hasLegacyTables reports whether iptables-legacy may be in use. Only root can list its tables, so
// for other users a loaded kernel module counts as use.
func hasLegacyTables() bool {
	return slices.ContainsFunc([]string{"ip", "ip6"}, func(family string) bool {
		names, err := os.ReadFile("/proc/thread-self/net/" + family + "_tables_names")
		if errors.Is(err, fs.ErrPermission) {
			modules, _ := filepath.Glob("/sys/module/" + family + "table_*") // the pattern is valid
			return len(modules) > 0
		}
		return len(names) > 0
	})
}

// tracksConnections reports whether the conntrack table has entries. The /proc file with their
// number is missing until the conntrack module is loaded.
func tracksConnections() bool {
	count, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
	if err != nil {
		_, hidden := os.Stat("/proc/sys/net")
		return hidden != nil // If /proc is hidden, assume that connections are tracked.
	}
	return string(count) != "0\n"
}
