package table

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// cluster holds the documents that a series of unreviewed imports has stored.
type cluster []*pb.Document

func newCluster(t *testing.T, text string) cluster {
	t.Helper()
	docs, err := manifest.Parse("known", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return manifest.Protos(docs)
}

// apply imports a table, and stores its documents unless there are errors, which it returns.
func (c *cluster) apply(t *testing.T, source, text string, accepted ...importer.Guess) []importer.Finding {
	t.Helper()
	found, err := Read(source, []byte(text), Options{Known: *c})
	if err != nil {
		t.Fatal(err)
	}
	docs := found.Documents(*c).Documents
	if found.RefuseGuesses(accepted, *c); len(found.Errors) > 0 {
		return found.Errors
	}
	for _, d := range docs {
		at := slices.IndexFunc(*c, func(o *pb.Document) bool {
			return o.GetCustomer().GetId() == d.GetCustomer().GetId() && o.GetProtectedBlock().GetName() == d.GetProtectedBlock().GetName()
		})
		if at < 0 {
			*c = append(*c, d)
		} else {
			(*c)[at] = d
		}
	}
	return nil
}

// TestSourcesCombineInAnyOrder checks that two imports and a person's edit give the same customer
// in every order, and that repeating them changes nothing.
func TestSourcesCombineInAnyOrder(t *testing.T) {
	want := newCluster(t, `{kind: Customer, id: a, name: Uni A, official: [203.0.113.0/24], links: [{prefix: 198.51.100.4/30}],
  contacts: [noc@a.example], capacity: 1Gbps, tags: [gold, import-ipam, member], mitigation: manual}`)
	sorted := protocmp.SortRepeatedFields(&pb.Customer{}, "tags")
	for _, order := range []string{"isp", "ips", "sip", "spi", "pis", "psi"} {
		var c cluster
		for i, step := range order + order {
			var wrong []importer.Finding
			switch step {
			case 'i':
				wrong = c.apply(t, "ipam", "ID;Name;Prefix;Link;Tags\na;Uni A;203.0.113.0/24;198.51.100.4/30;member\n")
			case 's':
				wrong = c.apply(t, "table", "ID;Contact;Capacity\na;noc@a.example;1Gbps\n\nas of last May\n")
			case 'p':
				if len(c) == 0 {
					c = newCluster(t, "{kind: Customer, id: a}")
				}
				if a := c[0].GetCustomer(); i < len(order) {
					a.Mitigation = "manual"
					a.Tags = append(a.Tags, "gold")
				}
			}
			if diff := cmp.Diff(want, c, protocmp.Transform(), sorted); i >= len(order)-1 && diff != "" || wrong != nil {
				t.Errorf("order %s, step %d: errors %v, documents (-want +got):\n%s", order, i, wrong, diff)
			}
		}
	}
}

// TestImportKeepsWhatItsSourceLacks imports a series of tables, and checks the stored prefixes
// after each.
func TestImportKeepsWhatItsSourceLacks(t *testing.T) {
	type step struct {
		source, in string
		accept     importer.Guess
		want       string // the summary of the documents, or a part of the errors
	}
	const imported = "{kind: Customer, id: a, name: Uni A, official: [192.0.2.0/24], tags: [import-crm]}"
	for _, tt := range []struct {
		name, known string
		steps       []step
	}{
		{"a person's prefixes", "{kind: Customer, id: a, official: [192.0.2.0/24]}", []step{
			{"crm", "id;prefix\na;203.0.113.0/24", "", "a 192.0.2.0/24 203.0.113.0/24"},
			{"crm", "id;prefix\na;203.0.113.0/24", "", "a 192.0.2.0/24 203.0.113.0/24"},
		}},
		{"another source's prefixes", imported, []step{
			{"v6", "id;prefix\na;2001:db8::/48", "", "a 192.0.2.0/24 2001:db8::/48"},
			{"crm", "id;prefix\na;192.0.2.0/24", "", "a 192.0.2.0/24 2001:db8::/48"},
		}},
		{"a removed prefix", imported, []step{
			{"sheet", "id;capacity\na;1Gbps", "", "a 1Gbps 192.0.2.0/24"},
			{"crm", "id;prefix;capacity\na;;1Gbps", "", "a 1Gbps 192.0.2.0/24"},
			{"crm", "id;prefix\na;203.0.113.0/24", "", "--accept removals"},
			{"crm", "id;prefix\na;203.0.113.0/24", importer.Removals, "a 1Gbps 203.0.113.0/24"},
		}},
		{"a removed prefix inside another customer's", imported, []step{
			{"crm", "id;prefix\na;203.0.113.0/24\nb;192.0.0.0/22", "", "--accept removals"},
		}},
		{"a prefix that moves", imported, []step{
			{"crm", "id;prefix\na;203.0.113.0/24\nb;192.0.2.0/24", "", "a 203.0.113.0/24 b 192.0.2.0/24"},
		}},
		{"a narrower link", "{kind: Customer, id: a, links: [{prefix: 198.51.100.0/29}]}", []step{
			{"crm", "id;link\na;198.51.100.4/30", "", "a link 198.51.100.4/30 crm-links 198.51.100.0/29"},
		}},
		{"a link without an owner in the source", "{kind: Customer, id: a, links: [{prefix: 198.51.100.4/30}]}", []step{
			{"crm", "id;prefix;link\n;;198.51.100.4/30\na;192.0.2.0/24", "", "a 192.0.2.0/24 link 198.51.100.4/30 crm-links 198.51.100.4/30"},
		}},
		{"a guess that is already stored", imported, []step{
			{"crm", "id;prefix\na;192.0.2.0/24 2001:db8::/64", importer.SmallOfficial, "a 192.0.2.0/24 2001:db8::/64"},
			{"crm", "id;prefix\na;192.0.2.0/24 2001:db8::/64", "", "a 192.0.2.0/24 2001:db8::/64"},
			{"crm", "id;prefix\na;192.0.2.0/24 2001:db8::/64 2001:db8:1::/64", "", "2001:db8:1::/64 is as small as a link"},
		}},
		{"other names for a customer", imported, []step{
			{"sheet", "Customer;Capacity\nUNI A;1Gbps", "", "a 1Gbps 192.0.2.0/24"},
			{"sheet", "ID;Capacity\nA;2Gbps", "", "the existing customer a has the same name"},
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t, tt.known)
			for _, s := range tt.steps {
				wrong := c.apply(t, s.source, s.in, s.accept)
				if wrong == nil && summary(c) != s.want || wrong != nil && !strings.Contains(fmt.Sprint(wrong), s.want) {
					t.Fatalf("after %q: got %s and errors %v, want %s", s.in, summary(c), wrong, s.want)
				}
			}
		})
	}
}

// TestAdoptedCapacityLastsUntilTheSourceChanges checks two measurements between imports.
func TestAdoptedCapacityLastsUntilTheSourceChanges(t *testing.T) {
	var c cluster
	for _, step := range []struct{ cell, want, adopt string }{
		{"2,5 Gbit/s", "2.5Gbps", "800Mbps"},
		{"2500M", "800Mbps", "700Mbps"},
		{"2.5G", "700Mbps", ""},
		{"10G", "10Gbps", ""},
		{"2.5G", "2.5Gbps", ""},
	} {
		wrong := c.apply(t, "crm", "id;capacity\na;"+step.cell)
		if got := c[0].GetCustomer().GetCapacity(); got != step.want || wrong != nil {
			t.Fatalf("after importing %s: capacity %s and errors %v, want %s and none", step.cell, got, wrong, step.want)
		}
		if step.adopt != "" {
			importer.AdoptCapacity(c[0].GetCustomer(), step.adopt)
		}
	}
}
