package bench_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// These constants are the size that tidegate is designed for, that of a national network.
const (
	customers = 2000
	links     = 5000
	blocks    = 22
)

// An attack with benchVector gets one rule for each address. No policy matches unmatchedVector.
const (
	benchVector     = attack.VectorUDPFlood
	unmatchedVector = attack.VectorGREFlood
)

func prefix(format string, args ...any) netip.Prefix {
	return netip.MustParsePrefix(fmt.Sprintf(format, args...))
}

// nationalInventory returns an inventory of the design size, without routers.
func nationalInventory() []inventory.Document { return makeInventory(customers, links, blocks) }

// makeInventory returns an inventory in which each customer has a /22. The links are spread evenly
// over the customers, and round-robin over protected blocks of a /20 each.
func makeInventory(customers, links, blocks int) []inventory.Document {
	docs := []inventory.Document{
		&inventory.Policy{Name: "floods", Vectors: []attack.Vector{benchVector}, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour},
		&inventory.Safeguards{
			Name: "default", WidestIPv4: 20, WidestIPv6: 40, MaxPieces: 32, MaxMitigations: 50_000, DefaultLifetime: time.Hour,
			MaxLifetime: 24 * time.Hour, MaxRemovedLinksPercent: 2,
		},
	}
	for i := range blocks {
		docs = append(docs, &inventory.ProtectedBlock{
			Name: fmt.Sprintf("links-%d", i), Kind: inventory.BlockLinks, Prefixes: []netip.Prefix{prefix("100.%d.%d.0/20", 64+i/16, i%16*16)},
		})
	}
	link := 0
	for i := range customers {
		c := &inventory.Customer{
			ID: inventory.CustomerID(customerID(i)), Name: fmt.Sprintf("Customer %d", i),
			Official: []netip.Prefix{official(i)}, Contacts: []string{fmt.Sprintf("noc@c%05d.example", i)},
		}
		for ; link*customers < links*(i+1); link++ {
			b, at := link%blocks, link/blocks*4
			c.Links = append(c.Links, inventory.Link{
				Prefix: prefix("100.%d.%d.%d/30", 64+b/16, b%16*16+at/256, at%256), PE: fmt.Sprintf("pe%d", link%50),
				Interface: fmt.Sprintf("xe-0/0/%d", link), Block: fmt.Sprintf("links-%d", b), State: inventory.LinkInUse,
			})
		}
		docs = append(docs, c)
	}
	return docs
}

// unusedDocuments returns as many further policies and detectors as a network of the given relative
// size has. The policies are evaluated first and match no attack.
func unusedDocuments(size float64) string {
	var b strings.Builder
	for i := range int(50 * size) {
		fmt.Fprintf(&b, "---\nkind: Policy\nname: other-%d\npriority: %d\nvectors: [%s]\nmin_rate: 1000Gbps\naction: {discard: true}\n", i, i+1, benchVector)
	}
	for i := range int(3 * size) {
		fmt.Fprintf(&b, "---\nkind: Detector\nname: detector-%d\ntrust: 0.9\n", i)
	}
	return b.String()
}

func customerID(i int) string { return fmt.Sprintf("c%05d", i) }

// official returns the official prefix of customer i.
func official(i int) netip.Prefix { return prefix("%d.%d.%d.0/22", 20+i>>14, i>>6&255, i%64*4) }

// target returns the n-th host prefix of customer i. The results are distinct for n from 0 to 1000.
func target(i, n int) netip.Prefix {
	return prefix("%d.%d.%d.%d/32", 20+i>>14, i>>6&255, i%64*4+(n+1)/256, (n+1)%256)
}

// yamlOf formats the inventory as an operator would write it.
func yamlOf(docs []inventory.Document) string {
	var b strings.Builder
	for _, d := range docs {
		if b.Len() > 0 {
			b.WriteString("---\n")
		}
		switch d := d.(type) {
		case *inventory.Policy:
			fmt.Fprintf(&b, "kind: Policy\nname: %s\nvectors: [%s]\naction: {discard: true}\nlifetime: %s\n", d.Name, d.Vectors[0], d.Lifetime)
		case *inventory.Safeguards:
			fmt.Fprintf(&b, "kind: Safeguards\nname: %s\nmax_mitigations: %d\noperator_share: 0\nsource_share: 0\nmax_starts_per_minute: 0\n"+
				// There are no limits, so that one detector can report at full speed.
				"max_starts_per_minute_per_source: 0\nmax_rules_per_minute: 0\n", d.Name, d.MaxMitigations)
		case *inventory.ProtectedBlock:
			fmt.Fprintf(&b, "kind: ProtectedBlock\nname: %s\npurpose: %s\nprefixes: [%s]\n", d.Name, d.Kind, d.Prefixes[0])
		case *inventory.Customer:
			fmt.Fprintf(&b, "kind: Customer\nid: %s\nname: %s\nofficial: [%s]\ncontacts: [%s]\nlinks:\n", d.ID, d.Name, d.Official[0], d.Contacts[0])
			for _, l := range d.Links {
				fmt.Fprintf(&b, "  - {prefix: %s, pe: %s, interface: %s, block: %s, state: %s}\n", l.Prefix, l.PE, l.Interface, l.Block, l.State)
			}
		}
	}
	return b.String()
}

// routerYAML returns the document of one router on the loopback interface.
func routerYAML(at netip.AddrPort) string {
	return fmt.Sprintf("kind: Router\nname: edge1\naddress: %s\nport: %d\nasn: %d\ngroup: edge\nfamilies: [ipv4]\n"+
		"validation: disabled-by-import-policy\nprofile: gobgp\nmax_prefix: 50000\n", at.Addr(), at.Port(), routerASN)
}

// floodRule returns the rule that the cluster announces for a flood on an address.
func floodRule(b testing.TB, to netip.Prefix) flowspec.Rule {
	b.Helper()
	m, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(to), flowspec.Proto(17))
	if err != nil {
		b.Fatal(err)
	}
	return flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}}
}

// TestBenchmarkInventoryHasDocumentedSize checks the numbers of customers, links and blocks in the
// benchmark's inventory.
func TestBenchmarkInventoryHasDocumentedSize(t *testing.T) {
	var nc, nl, nb int
	for _, d := range nationalInventory() {
		switch d := d.(type) {
		case *inventory.Customer:
			nc++
			nl += len(d.Links)
		case *inventory.ProtectedBlock:
			nb++
		}
	}
	if nc != customers || nl != links || nb != blocks {
		t.Errorf("%d customers, %d links, %d blocks, want %d, %d, %d", nc, nl, nb, customers, links, blocks)
	}
}
