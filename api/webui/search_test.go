package webui

import (
	"fmt"
	"net/url"
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func customerDocument(id, name string, official ...string) *pb.Document {
	return &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: id, Name: name, Official: official}}}
}

// TestSearchFindsCustomersAndAddressOwners checks that the search finds a mitigation by ID, and
// customers by name, contact, PE router or part of an address. For an address or prefix, the page
// must state who owns it.
func TestSearchFindsCustomersAndAddressOwners(t *testing.T) {
	s := newSite(t)
	s.apply(customerDocument("school", "École", "198.51.100.0/26"), customerDocument("museum", "Museum", "198.51.100.64/26"))
	s.start("198.51.100.9", "proto udp", &pb.Action{Discard: true})
	// The site's customer uni-a has the contact noc@uni-a.example, owns 203.0.113.0/24, and has the
	// link 203.0.113.4/30 on pe1. A phrase with the prefix "!" must be absent from the result.
	for query, words := range map[string][]string{
		"m1":               {"M1, manual school", "!Nothing found"},
		"M2":               {"Nothing found"},
		"ecole":            {"École", "!Museum"},
		"noc@uni":          {"uni-a", "!École"},
		"pe1":              {"uni-a", "!École"},
		"198.51.100":       {"École", "Museum", "!uni-a"},
		"198.51.100.70":    {"198.51.100.70 belongs to Museum"},
		"198.51.100.64/27": {"belongs to Museum"},
		"198.51.100.0/25":  {"overlaps 2 customers", "École", "Museum"},
		"203.0.0.0/16":     {"contains addresses of"},
		"203.0.113.4/30":   {"is on a link of"},
		"192.0.2.0/24":     {"belongs to no customer"},
	} {
		s.checkPage("viewer/vera", "/customers?q="+url.QueryEscape(query), words...)
	}
}

// TestPagesHideOtherCustomers checks that lists, searches and reports show a customer its own data,
// but nothing about other customers, routers, detectors or operators.
func TestPagesHideOtherCustomers(t *testing.T) {
	s := newSite(t)
	s.apply(customerDocument("school", "École", "198.51.100.0/26"))
	// The admin root starts M1 for school and M2 for uni-a. The detector flowmon reports an attack
	// on school.
	s.start("198.51.100.9", "proto udp", &pb.Action{Discard: true})
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	s.report("a", "198.51.100.10")
	for _, path := range []string{
		"/", "/attacks", "/mitigations", "/customers", "/customers?q=M1", "/customers?q=ecole", "/customers?q=198.51.100.1", "/customers?q=198.51.0.0/16",
		"/attacks/M1", "/attacks/M1/change", "/attacks/M1/report", "/attacks/M2/report", "/report?days=1", "/policies", "/routers",
	} {
		s.checkPage("customer/uni-a/carl", path, "!École", "!school", "!198.51.100.9", "!198.51.100.10", "!edge1", "!flowmon", "!root")
	}
	s.checkPage("customer/uni-a/carl", "/customers?q=198.51.0.0/16", "!belongs to", "!contains")
	for _, path := range []string{"/report?days=1&customer=school", "/mitigations?customer=school"} {
		s.checkPage("customer/uni-a/carl", path, "Not found", "!École")
	}
	for _, path := range []string{"/report?days=1", "/report?days=30&customer=uni-a", "/attacks/M2/report", "/mitigations"} {
		s.checkPage("customer/uni-a/carl", path, "M2", "203.0.113.9")
	}
}

// TestCustomerSearchFindsNoOtherCustomer checks that a signed-in customer can find its own entry
// but no other customer. The tags that the network operator gave the customer are neither shown nor
// searched.
func TestCustomerSearchFindsNoOtherCustomer(t *testing.T) {
	s := newSite(t)
	school, museum := customerDocument("school", "École", "198.51.100.0/26"), customerDocument("museum", "Museum", "198.51.100.64/26")
	school.GetCustomer().Tags, museum.GetCustomer().Contacts = []string{"unpaid"}, []string{"noc@museum.example"}
	s.apply(school, museum)
	s.checkPage("customer/school/eve", "/customers?q=ecole", "1 customer", "École", "!unpaid")
	s.checkPage("customer/school/eve", "/customers/school", "École", "!unpaid")
	// Each query finds one customer for staff, but nothing for a user of school.
	for _, query := range []string{"unpaid", "ecole+unpaid", "muse", "noc@museum", "198.51.100.70", "198.51.100.64/26", "pe1"} {
		s.checkPage("viewer/vera", "/customers?q="+query, "1 customer")
		s.checkPage("customer/school/eve", "/customers?q="+query, "Nothing found", "!Museum", "!uni-a", "!belongs to")
	}
}

// TestLongListsAreSplitIntoPages checks that the lists of customers, mitigations and audit records
// are split into pages with links between them, and that page numbers out of range are tolerated.
func TestLongListsAreSplitIntoPages(t *testing.T) {
	s := newSite(t)
	// A page has 50 entries, so 51 colleges and 51 mitigations need two pages each.
	var docs []*pb.Document
	for i := range pageSize + 1 {
		docs = append(docs, customerDocument(fmt.Sprintf("c%02d", i), fmt.Sprintf("College %02d", i), fmt.Sprintf("198.18.%d.0/24", i)))
		s.start(fmt.Sprintf("203.0.113.%d", 100+i), "proto udp", &pb.Action{Discard: true})
	}
	s.apply(docs...)
	for path, words := range map[string][]string{
		"/customers?q=college":        {"Customers 1 to 50", "College 49", "!College 50", "Next page", "!Previous page"},
		"/customers?q=college&page=2": {"Customers 51 to 51", "College 50", "!College 49", "!Next page", "Previous page"},
		"/customers?page=99999":       {"Nothing found", "Previous page"},
		"/customers?page=-1":          {"Customers 1 to 50"},
		"/mitigations":                {"M51,", "!M1,", "Next page"},
		"/mitigations?page=2":         {"M1,", "!M2,", "!Next page"},
		"/audit?page=2":               {"Customer uni-a", "!Mitigation M51", "Previous page"},
	} {
		s.checkPage("viewer/vera", path, words...)
	}
}

// TestPoliciesPageListsPoliciesAndDetectors checks that the policies page lists each policy with
// its action and YAML, and each detector that has a document or currently reports an attack.
func TestPoliciesPageListsPoliciesAndDetectors(t *testing.T) {
	s := newSite(t)
	s.checkPage("viewer/vera", "/policies", "No policy", "No detector is active")
	s.apply(
		&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "syn", Vectors: []string{"syn_flood"}, Action: &pb.Action{Rate: "10Mbps"}}}},
		&pb.Document{Document: &pb.Document_Detector{Detector: &pb.Detector{Name: "fnm", Trust: new(0.5)}}},
	)
	// The detector flowmon has no document but reports an attack, and fnm has only a document.
	s.report("a", "203.0.113.9")
	s.checkPage("viewer/vera", "/policies", "2 detectors", "fnm No current report 0.5 0 0", "flowmon Reporting", "SYN flood rate 10Mbps", "kind: Policy")
}

// TestSearchIgnoresPort checks that an address with a port, as copied from a log, finds its owner.
func TestSearchIgnoresPort(t *testing.T) {
	newSite(t).checkPage("viewer/vera", "/customers?q=203.0.113.10:53", "203.0.113.10 belongs to")
}
