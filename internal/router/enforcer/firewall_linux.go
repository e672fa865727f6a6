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

// firewall is what other programs do with forwarded packets. The zero value leaves them alone.
type firewall struct {
	chain  string // an nftables chain that has rules for them; empty: none has
	legacy bool   // iptables-legacy has tables, which are not inspected further
	tracks bool   // there is such a filter, and the kernel tracks connections
}

// readFirewall completes the result of readRuleset with the state that changes without an nftables commit.
func readFirewall(f firewall) firewall {
	f.legacy = hasLegacyTables()
	f.tracks = f.filters() && (f.tracks || tracksConnections())
	return f
}

// readRuleset returns what the nftables rules of other programs tell.
func (t *Table) readRuleset() (firewall, error) {
	c, err := connect()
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
			f.tracks = f.tracks || needsReassembly(&table)
		}
	}
	return f, nil
}

// needsReassembly reports whether a table has a rule for which the kernel turns reassembly on. It precedes the raw chains, so it
// happens even if "notrack" keeps the conntrack table empty.
func needsReassembly(table *nftables.Table) bool {
	rules, err := dumpRules(table)
	names := []string{
		"ct", "nat", "masq", "redir", "connlimit", "synproxy", "tproxy", "flow_offload",
		"conntrack", "state", "connmark", "CONNMARK", "SNAT", "DNAT", "MASQUERADE", "REDIRECT", "NETMAP", "SYNPROXY", "TPROXY", // iptables-nft
	}
	for _, name := range names {
		// The names of matches and targets have the same attribute type. Only an oversized attribute fails to encode.
		attribute, _ := netlink.MarshalAttributes([]netlink.Attribute{{Type: unix.NFTA_EXPR_NAME, Data: []byte(name + "\x00")}})
		hasExpression := func(rule netlink.Message) bool {
			_, rest, _ := bytes.Cut(rule.Data[nfgenmsgSize:], []byte(table.Name)) // the table's name comes first, and may be "nat"
			return bytes.Contains(rest, attribute)
		}
		if slices.ContainsFunc(rules, hasExpression) {
			return true
		}
	}
	return err != nil // in doubt, protect the reassembly memory
}

func (f firewall) filters() bool { return f.chain != "" || f.legacy }

// firewallCaution tells the operator what the firewall costs the victim of a fragmented flood; empty: nothing.
func (t *Table) firewallCaution() string {
	if !t.firewall.tracks {
		return ""
	}
	filter := "iptables-legacy"
	if t.firewall.chain != "" {
		filter = t.firewall.chain
	}
	return fmt.Sprintf("connection tracking is on and %s sees forwarded packets, so a rule that drops some fragments drops all of that "+
		"protocol to its victim; list the prefixes that need no stateful filtering under untracked", filter)
}

// forwardingChain names a base chain with rules that forwarded packets meet after reassembly. Our own chains come before that.
func forwardingChain(chains []*nftables.Chain) string {
	for _, chain := range chains {
		if !seesForwarded(chain) {
			continue
		}
		rules, err := dumpRules(chain.Table, netlink.Attribute{Type: unix.NFTA_RULE_CHAIN, Data: []byte(chain.Name + "\x00")})
		if err != nil || len(rules) > 0 { // in doubt, it filters
			return fmt.Sprintf("the chain %q of table %q", chain.Name, chain.Table.Name)
		}
	}
	return ""
}

func seesForwarded(chain *nftables.Chain) bool {
	ipFamilies := []nftables.TableFamily{nftables.TableFamilyINet, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6}
	if chain.Hooknum == nil || !slices.Contains(ipFamilies, chain.Table.Family) {
		return false
	}
	if *chain.Hooknum == unix.NF_INET_PRE_ROUTING {
		return *chain.Priority >= *nftables.ChainPriorityConntrackDefrag
	}
	return *chain.Hooknum == unix.NF_INET_FORWARD || *chain.Hooknum == unix.NF_INET_POST_ROUTING
}

// hasLegacyTables reports whether iptables-legacy may be in use. Only root can list its tables; for others a loaded module counts.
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

// tracksConnections reports whether the conntrack table has entries. The file is missing until the module is loaded.
func tracksConnections() bool {
	count, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
	if err != nil {
		_, hidden := os.Stat("/proc/sys/net")
		return hidden != nil // in doubt, protect the reassembly memory
	}
	return string(count) != "0\n"
}
