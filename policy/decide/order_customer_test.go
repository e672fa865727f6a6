package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// selfServiceDocs returns baseDocs with the given self-service permissions for every customer.
func selfServiceDocs(what ...inventory.SelfService) []inventory.Document {
	docs := baseDocs()
	for _, d := range docs {
		if c, ok := d.(*inventory.Customer); ok {
			c.SelfService = what
		}
	}
	return docs
}

// TestPrincipalScopeIdentifiesCustomerUsers checks that Principal.Scope restricts every principal
// with the role customer, and returns the customer's ID only if the principal is well-formed.
func TestPrincipalScopeIdentifiesCustomerUsers(t *testing.T) {
	for _, row := range []struct {
		by     record.Principal
		id     inventory.CustomerID
		scoped bool
	}{
		{"operator/alice", "", false},
		{"customer/uni-a/bob", "uni-a", true},
		{"customer/uni-a", "", true},
		{"customer/", "", true},
		{"customers/uni-a/bob", "", false},
		{"", "", false},
	} {
		if id, scoped := row.by.Scope(); id != row.id || scoped != row.scoped {
			t.Errorf("Principal(%q).Scope() = %q, %v, want %q, %v", row.by, id, scoped, row.id, row.scoped)
		}
	}
}

// TestSelfServiceSettingRestrictsCustomerRequests checks which requests a customer's user may make,
// depending on its self_service setting and on who owns the target or mitigation.
func TestSelfServiceSettingRestrictsCustomerRequests(t *testing.T) {
	// Unless a case sets row.by, the principal is a user of solo-c, which owns 192.0.2.0/25. The
	// other target belongs to uni-a.
	own, other := discard("192.0.2.3/32"), discard("198.51.100.7/32")
	started := []decide.Request{own}
	both, start, none := selfServiceDocs(inventory.SelfStart, inventory.SelfWithdraw), selfServiceDocs(inventory.SelfStart), baseDocs()
	withdraw, extend := &decide.WithdrawRequest{ID: 1}, &decide.ExtendRequest{ID: 1, Lifetime: time.Hour}
	attacked := []decide.Request{signal("a", 1, attack.VectorDNSAmplification, pfxs("192.0.2.3/32"))}
	elsewhere := []decide.Request{signal("a", 1, attack.VectorDNSAmplification, pfxs("198.51.100.7/32"))}
	for _, row := range []struct {
		name    string
		docs    []inventory.Document
		first   []decide.Request // earlier requests by an operator
		mine    []decide.Request // earlier requests by the customer
		by      record.Principal
		req     decide.Request
		refused reason.Code // empty if the request is permitted
		text    string
	}{
		{name: "starts", docs: start, req: own},
		{name: "starts, not allowed", docs: none, req: own, refused: reason.SelfService, text: "self_service: start"},
		{name: "starts for another", docs: both, req: other, refused: reason.NotYours, text: "its official prefixes are 192.0.2.0/25"},
		{name: "starts for unowned space", docs: both, req: discard("100.64.0.1/32"), refused: reason.NotYours},
		{name: "starts for protected space of another", docs: both, req: discard("203.0.113.5/32"), refused: reason.NotYours},
		{name: "starts for more than its own", docs: both, req: discard("192.0.2.0/24"), refused: reason.NotYours},
		{name: "starts for its own and another", docs: both, req: discard("192.0.2.3/32", "198.51.100.7/32"), refused: reason.NotYours},
		{name: "starts for a nested customer", docs: both, by: "customer/uni-a/bob", req: discard("203.0.114.7/32"), refused: reason.NotYours},
		{name: "starts as an unknown customer", docs: both, by: "customer/uni-z/bob", req: own, refused: reason.NotYours, text: "no customer"},
		{name: "starts with a malformed principal", docs: both, by: "customer/solo-c", req: own, refused: reason.NotYours},
		{name: "diverts", docs: both, req: divertToScrubber("198.51.100.9", "192.0.2.3/32"), refused: reason.SelfService, text: "discard, rate and rtbh"},
		{name: "breaks glass", docs: both, req: &decide.StartRequest{Targets: own.Targets, Action: own.Action, BreakGlass: true}, refused: reason.SelfService},
		{name: "chooses routers", docs: both, req: &decide.StartRequest{Targets: own.Targets, Action: own.Action, Groups: []string{"edge"}}, refused: reason.SelfService},
		{name: "withdraws an unknown mitigation without permissions", docs: none, req: withdraw, mine: nil, refused: reason.UnknownMitigation},
		{name: "withdraws what it started", docs: start, mine: started, req: withdraw},
		{name: "a colleague withdraws it", docs: start, mine: started, by: "customer/solo-c/eve", req: withdraw},
		{name: "extends what it started", docs: start, mine: started, req: extend},
		{name: "extends what an operator started", docs: both, first: started, req: extend, refused: reason.SelfService},
		{name: "withdraws what an operator started", docs: both, first: started, req: withdraw, refused: reason.SelfService},
		{name: "withdraws what a policy started", docs: both, first: attacked, req: withdraw},
		{name: "withdraws what a policy started, not allowed", docs: start, first: attacked, req: withdraw, refused: reason.SelfService, text: "self_service: withdraw"},
		{name: "withdraws another's", docs: both, first: elsewhere, req: withdraw, refused: reason.UnknownMitigation, text: "there is no mitigation M1"},
		{name: "extends another's", docs: both, first: elsewhere, req: extend, refused: reason.UnknownMitigation, text: "there is no mitigation M1"},
		{name: "withdraws an unknown mitigation", docs: both, req: withdraw, refused: reason.UnknownMitigation, text: "there is no mitigation M1"},
		{name: "withdraws all", docs: both, req: &decide.WithdrawAllRequest{Customer: "solo-c"}, refused: reason.NotYours},
		{name: "applies", docs: both, req: &decide.ApplyRequest{Documents: baseDocs()}, refused: reason.NotYours},
		{name: "approves", docs: both, req: &decide.ApproveRequest{Mitigation: 1}, refused: reason.NotYours},
		{name: "freezes", docs: both, req: &decide.FreezeRequest{}, refused: reason.NotYours},
		{name: "signals", docs: both, req: attacked[0], refused: reason.NotYours},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, row.docs...)
			for _, r := range row.first {
				w.decide(r)
			}
			w.by = "customer/solo-c/bob"
			for _, r := range row.mine {
				if d := w.decide(r); d.Verdict.Kind == record.Refused {
					t.Fatalf("earlier %T: verdict = %+v, want no refusal", r, d.Verdict)
				}
			}
			if row.by != "" {
				w.by = row.by
			}
			d := w.decide(row.req)
			if got := d.Verdict.Reason.Code; (d.Verdict.Kind == record.Refused) != (row.refused != "") || row.refused != "" && got != row.refused {
				t.Errorf("verdict = %s %s %q, want refusal code %q (if that is empty, no refusal)", verdictName(d.Verdict.Kind), got, d.Verdict.Reason.Text, row.refused)
			}
			if !strings.Contains(d.Verdict.Reason.Text, row.text) {
				t.Errorf("reason = %q, want substring %q", d.Verdict.Reason.Text, row.text)
			}
		})
	}
}

// TestVerdictsDoNotRevealOtherCustomers checks that a customer gets exactly the same verdict for
// another customer's prefixes and mitigations as if they did not exist.
func TestVerdictsDoNotRevealOtherCustomers(t *testing.T) {
	// The function answer returns the verdict on r for a user of solo-c, after the requests in
	// first.
	answer := func(docs []inventory.Document, first []decide.Request, r decide.Request) string {
		w := newWorld(t, docs...)
		for _, f := range first {
			w.decide(f)
		}
		w.by = "customer/solo-c/bob"
		d := w.decide(r)
		return fmt.Sprintf("%v %v", d.Verdict.Kind, d.Verdict.Reason)
	}
	alone := slices.DeleteFunc(selfServiceDocs(inventory.SelfStart), func(d inventory.Document) bool {
		n := d.Ref().Name
		return n == "uni-a" || n == "lab-b" || n == "lb-7"
	})
	crowd := selfServiceDocs(inventory.SelfStart)
	attacked := []decide.Request{signal("a", 1, attack.VectorDNSAmplification, pfxs("198.51.100.7/32"))}
	// The targets are an address of uni-a, its link, its nested customer and its IPv6 prefix. M1 is
	// a mitigation of uni-a.
	for _, r := range []decide.Request{
		discard("198.51.100.7/32"), discard("203.0.113.5/32"), discard("203.0.114.0/24"), discard("2001:db8:100::/40"),
		&decide.WithdrawRequest{ID: 1}, &decide.ExtendRequest{ID: 1, Lifetime: time.Hour},
	} {
		if a, b := answer(alone, nil, r), answer(crowd, attacked, r); a != b {
			t.Errorf("request %v: verdict with other customers =\n%s\nwant as without them:\n%s", r, b, a)
		}
	}
}

// TestSelfServiceRequestsAreSubjectToLimits checks that a customer may use only a share of the
// mitigation budget, has a start rate limit separate from that of policies, and cannot override a
// policy's discard.
func TestSelfServiceRequestsAreSubjectToLimits(t *testing.T) {
	docs := func(change func(*inventory.Safeguards)) []inventory.Document {
		out := selfServiceDocs(inventory.SelfStart)
		out = append(out, safeguardsWith(change))
		for _, d := range out {
			if c, ok := d.(*inventory.Customer); ok {
				c.MaxMitigations = 0
			}
		}
		return out
	}
	host := func(i int) *decide.StartRequest { return discard(fmt.Sprintf("192.0.2.%d/32", i)) }
	t.Run("share", func(t *testing.T) {
		// Operators keep 2 of the 10 mitigations, and one customer may use half of the other 8.
		w := newWorld(t, docs(func(d *inventory.Safeguards) { d.MaxMitigations = 10 })...)
		w.by = "customer/solo-c/bob"
		for i := range 4 {
			w.must(record.Mitigated, reason.Started, host(i))
		}
		d := w.must(record.Refused, reason.SourceShare, host(4))
		expectText(t, d.Verdict.Reason, "customer/solo-c started 4 active mitigations", "may have 4", "50 %")
		w.by = "operator/alice"
		w.must(record.Mitigated, reason.Started, host(4))
	})
	t.Run("start rate", func(t *testing.T) {
		w := newWorld(t, docs(func(d *inventory.Safeguards) { d.MaxStartsPerMinute, d.MaxStartsPerMinutePerSource = 3, 0 })...)
		w.by = "customer/solo-c/bob"
		for i := range decide.MaxCustomerStarts {
			w.must(record.Mitigated, reason.Started, host(i))
			w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: record.MitigationID(i + 1)})
		}
		d := w.must(record.Refused, reason.StartRate, host(40))
		expectText(t, d.Verdict.Reason, "10 mitigations", "at most 10", "1m0s")
		w.by = "detector/fnm-1"
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorDNSAmplification, pfxs("198.51.100.7/32")))
		w.now = w.now.Add(61 * time.Second)
		w.by = "customer/solo-c/bob"
		w.must(record.Mitigated, reason.Started, host(40))
	})
	t.Run("precedence", func(t *testing.T) {
		w := newWorld(t, docs(func(*inventory.Safeguards) {})...)
		w.by = "detector/fnm-1"
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorDNSAmplification, pfxs("192.0.2.3/32")))
		m := w.mitigation(1)
		// A rate limit with the match of the policy's discard is accepted, but the discard remains
		// in force.
		r := limit(1e6, "192.0.2.3/32")
		r.Match = m.Variants[0]
		w.by = "customer/solo-c/bob"
		w.must(record.Mitigated, reason.Started, r)
		route, _ := w.s.Route(m.Action.Key(&m.Rules[0]))
		if want := []record.MitigationID{1, 2}; !slices.Equal(route.Owners, want) {
			t.Errorf("owners of the route = %v, want %v (the discard before the rate limit)", route.Owners, want)
		}
		if n := w.countNotDiscarded("192.0.2.3/32"); n != 0 {
			t.Errorf("the flood reaches %d addresses of 192.0.2.3/32, want 0", n)
		}
	})
}
