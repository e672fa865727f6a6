package decide_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// centre returns a scrubbing centre for the given prefixes, which the router divert-1 reaches.
func centre(prefixes ...string) *inventory.Upstream {
	return &inventory.Upstream{
		Name: "centre", ASN: 64520, Capacity: 10 * gbps, Tag: "64500:9100", Routers: []inventory.UpstreamRouter{{Router: "divert-1"}}, Diverts: pfxs(prefixes...),
	}
}

// divertedCustomer returns the customer that owns the diverted prefixes, with the given links.
func divertedCustomer(links ...string) *inventory.Customer {
	c := &inventory.Customer{ID: "big", Official: pfxs("100.64.0.0/22")}
	for _, link := range links {
		c.Links = append(c.Links, inventory.Link{Prefix: pfx(link), State: inventory.LinkInUse})
	}
	return c
}

// diversionWorld returns a world with two transit providers, a scrubbing centre for the first two
// /24s of divertedCustomer, and the given further documents.
func diversionWorld(t testing.TB, more ...inventory.Document) *world {
	t.Helper()
	own := []inventory.Document{upstreamRouter("divert-1", "127.0.0.33"), divertedCustomer(), centre("100.64.0.0/24", "100.64.1.0/24")}
	return finalizedWorld(t, slices.Concat(baseDocs(), transitDocs(), own, more)...)
}

// diversionPolicy returns a policy that discards, and after one minute diverts in the given mode.
func diversionPolicy(mode inventory.Mode) *inventory.Policy {
	p := upstreamLastPolicy()
	p.Ladder[1] = inventory.Step{Action: attack.AskUpstream("centre"), After: time.Minute, Mode: mode}
	return p
}

// TestDiversionWidensTargetAndIsShared checks that a diversion announces the listed prefix through the
// centre's router alone, and that the route stays until the mitigation of its last victim ends.
func TestDiversionWidensTargetAndIsShared(t *testing.T) {
	w := diversionWorld(t)
	m := w.must(record.Mitigated, reason.Started, upstreamRequest("centre", "100.64.0.7/32")).Mitigations[0]
	expectEqual(t, "destinations", pfxs("100.64.0.0/24"), m.Cut.Pieces)
	expectEqual(t, "lifetime", 4*time.Hour, m.Lifetime)
	expectEqual(t, "action", "divert to centre", m.Action.String())
	expectEqual(t, "TakesAll()", false, m.TakesAll())
	expectEqual(t, "level", policy.LevelNetwork, policy.LevelOf(&policy.PutMitigation{Mitigation: m}))
	expectText(t, notesOf(m), "this diverts all traffic to 100.64.0.0/24", "can lose traffic for minutes", "ROA is not checked")

	// The same request starts nothing. A second victim in the /24 gets M2, which shares the route.
	w.must(record.Merged, reason.AlreadyActive, upstreamRequest("centre", "100.64.0.7/32"))
	w.must(record.Mitigated, reason.Started, upstreamRequest("centre", "100.64.0.8/32"))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	expectEqual(t, "routes of the second victim", "100.64.0.0 at divert-1: centre", upstreamRoutes(w.s))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 2})
	expectEqual(t, "routes without a victim", "", upstreamRoutes(w.s))
}

// TestAdjacentDivertedPrefixesStaySeparate checks that neither a start, an approval nor an extension
// merges two listed prefixes into one that the centre does not accept.
func TestAdjacentDivertedPrefixesStaySeparate(t *testing.T) {
	sg := *policy.NewState().Safeguards()
	sg.ApprovalAddresses = 600
	w := diversionWorld(t, &sg)
	w.must(record.AwaitsApproval, reason.AwaitsApproval, upstreamRequest("centre", "100.64.0.0/23"))
	expectText(t, w.mitigation(1).Awaits.Why, "ROA is not checked")
	w.as("approver/bob").must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: 1})
	w.as("operator/alice").must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ExtendRequest{ID: 1, Lifetime: 8 * time.Hour})
	expectEqual(t, "routes", "100.64.0.0 at divert-1: centre; 100.64.1.0 at divert-1: centre", upstreamRoutes(w.s))
}

// TestInvalidDiversionsAreRefused checks the refusals of requests that cannot be a diversion.
func TestInvalidDiversionsAreRefused(t *testing.T) {
	asDiversion := upstreamRequest("transit-a", "100.64.0.7/32")
	asDiversion.Action.Divert = true
	withMatch := upstreamRequest("centre", "100.64.0.7/32")
	withMatch.Match.Components = []flowspec.Component{flowspec.Proto(attack.ProtoUDP)}
	for _, row := range []struct {
		name    string
		request *decide.StartRequest
		text    string
	}{
		{"unlisted target", upstreamRequest("centre", "100.64.2.7/32"), "does not scrub 100.64.2.7"},
		{"partly listed target", upstreamRequest("centre", "100.64.0.0/22"), "does not scrub 100.64.2.0/23"},
		{"with a blackhole", upstreamRequest("centre,transit-a", "100.64.0.7/32"), "one scrubbing centre"},
		{"with a class", upstreamRequest("centre/ntp", "100.64.0.7/32"), "one scrubbing centre"},
		{"to a transit provider", asDiversion, `no scrubbing centre "transit-a"`},
		{"with a match", withMatch, "a diversion applies to every packet"},
		{"link in the prefix", upstreamRequest("centre", "100.64.1.7/32"), "overlaps protected space"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := diversionWorld(t)
			w.must(record.Mitigated, reason.Applied, applyOf(divertedCustomer("100.64.1.252/31")))
			d := w.decide(row.request)
			expectEqual(t, "verdict", record.Refused, d.Verdict.Kind)
			expectText(t, d.Verdict.Reason, row.text)
		})
	}
}

// TestDocumentChangeEndsDiversion checks that an apply ends a diversion that is no longer permitted as
// a whole, instead of narrowing it or turning it into a blackhole.
func TestDocumentChangeEndsDiversion(t *testing.T) {
	blackholing := centre()
	blackholing.Communities = []string{"65535:666"}
	for name, row := range map[string]struct {
		docs []inventory.Document
		note string
	}{
		"a link, with the centre unchanged": {[]inventory.Document{divertedCustomer("100.64.0.252/31"), centre("100.64.0.0/24", "100.64.1.0/24")}, "overlaps protected space"},
		"a nested customer":                 {[]inventory.Document{&inventory.Customer{ID: "small", Within: "big", Official: pfxs("100.64.0.128/25")}}, "customer small"},
		"a new owner":                       {[]inventory.Document{&inventory.Customer{ID: "small", Within: "big", Official: pfxs("100.64.0.0/24")}}, "no longer belongs"},
		"the prefix is removed":             {[]inventory.Document{centre("100.64.1.0/24")}, "does not scrub"},
		"the prefix is widened":             {[]inventory.Document{centre("100.64.0.0/23")}, "no longer lists"},
		"the centre now blackholes":         {[]inventory.Document{blackholing}, "no scrubbing centre"},
	} {
		t.Run(name, func(t *testing.T) {
			w := diversionWorld(t)
			w.must(record.Mitigated, reason.Started, upstreamRequest("centre", "100.64.0.7/32"))
			w.must(record.Mitigated, reason.Applied, applyOf(row.docs...))
			expectEqual(t, "routes", "", upstreamRoutes(w.s))
			expectText(t, reason.Reason{Text: w.mitigation(1).EndNote}, row.note)
		})
	}
}

// TestUnsafeScrubbingCentresAreRefused checks that an apply refuses documents that could divert
// protected space, turn a diversion into a blackhole, or let a policy divert without a person.
func TestUnsafeScrubbingCentresAreRefused(t *testing.T) {
	changed := func(change func(*inventory.Upstream)) *inventory.Upstream {
		d := centre("100.64.0.0/24")
		change(d)
		return d
	}
	first := &inventory.Policy{Name: "first", Vectors: []attack.Vector{dns}, Mode: inventory.ModeApprove, Action: attack.AskUpstream("centre")}
	for name, row := range map[string]struct {
		doc  inventory.Document
		text string
	}{
		"a link":              {centre("198.51.100.0/24"), "overlaps protected space"},
		"two customers":       {centre("203.0.114.0/23"), "customer lab-b"},
		"foreign space":       {centre("100.65.0.0/24"), "not inside an official prefix"},
		"a /25":               {centre("100.64.0.0/25"), "longer than /24"},
		"a /64":               {centre("2001:db8:100::/64"), "longer than /48"},
		"nested prefixes":     {centre("100.64.0.0/24", "100.64.0.0/23"), "inside another listed prefix"},
		"no tag":              {changed(func(d *inventory.Upstream) { d.Tag = "" }), "tag"},
		"BLACKHOLE":           {changed(func(d *inventory.Upstream) { d.Communities = []string{"65535:666"} }), "discard all traffic"},
		"a blackhole session": {changed(func(d *inventory.Upstream) { d.Routers[0].Router = "up-1" }), "also carries the blackhole routes"},
		"a blackhole joins":   {provider("transit-c", 64513, "divert-1"), "also carries the blackhole routes"},
		"an automatic step":   {diversionPolicy(inventory.ModeAuto), "only a person"},
		"a first step":        {first, "only a person"},
	} {
		t.Run(name, func(t *testing.T) {
			d := diversionWorld(t).decide(applyOf(row.doc))
			expectEqual(t, "verdict", record.Refused, d.Verdict.Kind)
			expectText(t, d.Verdict.Reason, row.text)
		})
	}
}

// TestApprovedStepStartsManualDiversion checks that a policy asks for a diversion only while a transit
// circuit is full, and that the approval starts a manual mitigation which outlasts the attack.
func TestApprovedStepStartsManualDiversion(t *testing.T) {
	w := diversionWorld(t, diversionPolicy(inventory.ModeApprove))
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("100.64.0.7/32"), withConfidence(0.9)))
	w.now = w.now.Add(time.Minute)
	expectEqual(t, "awaited circuits", []string{"transit-a", "transit-b"}, w.s.AwaitedCircuits(w.mitigation(1)))
	// The circuit has 10 Gbps, so the step is requested only at the second load.
	w.must(record.Observed, reason.LinkNotFull, w.escalateRequest(w.transitLoad(5*gbps), gbps))
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), gbps))
	expectText(t, w.mitigation(1).Awaits.Why, "divert all traffic to 100.64.0.0/24", "transit-a", "ROA is not checked")
	expectEqual(t, "routes before the approval", "", upstreamRoutes(w.s))

	// The circuit must still be full at the time of the approval.
	relieved := []record.LinkLoad{w.transitLoad(5 * gbps)}
	w.as("approver/bob").must(record.Refused, reason.LinkNotFull, &decide.ApproveRequest{Mitigation: 1, Loads: relieved})
	full := []record.LinkLoad{w.transitLoad(10 * gbps)}
	w.as("approver/bob").must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: 1, Loads: full})
	expectEqual(t, "action of M1", attack.Discard, w.mitigation(1).Action.Kind)
	expectEqual(t, "origin of M2", record.FromOperator, w.mitigation(2).Origin)

	w.decide(w.escalateRequest(w.transitLoad(10*gbps), gbps))
	expectEqual(t, "approval request while diverted", record.PendingApproval{}.Kind, w.mitigation(1).Awaits.Kind)
	// The policy's M1 ends with the attack, but the diversion M2 stays.
	w.decide(end("a", 2))
	w.now = w.now.Add(time.Hour)
	w.decide(&decide.ExpireRequest{})
	expectEqual(t, "phase of M1", record.Over, w.mitigation(1).Phase)
	expectEqual(t, "routes after the attack", "100.64.0.0 at divert-1: centre", upstreamRoutes(w.s))
}

// TestTransitThatValidatesOriginsTriggersDiversion checks that a full circuit makes a policy ask for a
// diversion even if its provider drops blackhole routes that are RPKI-invalid.
func TestTransitThatValidatesOriginsTriggersDiversion(t *testing.T) {
	w := diversionWorld(t, diversionPolicy(inventory.ModeApprove))
	validating := transitA(transitDocs())
	validating.RPKI = inventory.RPKIOrigin
	w.mustApply(t, validating)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("100.64.0.7/32"), withConfidence(0.9)))
	w.now = w.now.Add(time.Minute)
	waiting := w.must(record.Observed, reason.LinkNotFull, w.escalateRequest(w.transitLoad(5*gbps), gbps))
	expectText(t, waiting.Verdict.Reason, "9Gbps or more from transit-a")
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), gbps))
	expectText(t, w.mitigation(1).Awaits.Why, "divert all traffic to 100.64.0.0/24")
}

// TestActionReplacingDiversionTargetsOnlyTheVictim checks that an action which replaces a diversion
// applies to the address that the diversion was started for, and not to the whole diverted prefix.
func TestActionReplacingDiversionTargetsOnlyTheVictim(t *testing.T) {
	for _, action := range []attack.Action{{Kind: attack.Discard}, attack.AskUpstream("transit-a")} {
		t.Run(action.String(), func(t *testing.T) {
			w := diversionWorld(t)
			w.must(record.Mitigated, reason.Started, upstreamRequest("centre", "100.64.0.7/32"))
			w.must(record.Merged, reason.AlreadyActive, &decide.ChangeRequest{ID: 1, Action: attack.AskUpstream("centre")})
			w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Action: action})
			expectEqual(t, "destinations", pfxs("100.64.0.7/32"), w.mitigation(2).Cut.Pieces)
		})
	}
}

// TestDiversionKeepsItsDefaultLifetime checks that a diversion adopts neither the short lifetime of the
// policy for its vector nor that of the mitigation which it replaces.
func TestDiversionKeepsItsDefaultLifetime(t *testing.T) {
	withVector := upstreamRequest("centre", "100.64.0.7/32")
	withVector.Vector = dns
	for name, request := range map[string]decide.Request{
		"a start with a vector": withVector,
		"a change":              &decide.ChangeRequest{ID: 1, Action: attack.AskUpstream("centre")},
	} {
		t.Run(name, func(t *testing.T) {
			w := diversionWorld(t, diversionPolicy(inventory.ModeApprove))
			w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("100.64.0.7/32"), withConfidence(0.9)))
			w.must(record.Mitigated, reason.Started, request)
			expectEqual(t, "lifetime", 4*time.Hour, w.mitigation(2).Lifetime)
		})
	}
}

// TestDiversionOutlastsUnlistedSession checks that an edit of the centre keeps a running diversion,
// although the document lists no neighbour of its family.
func TestDiversionOutlastsUnlistedSession(t *testing.T) {
	w := diversionWorld(t)
	w.must(record.Mitigated, reason.Started, upstreamRequest("centre", "100.64.0.7/32"))
	edited := centre("100.64.0.0/24")
	edited.Routers[0].Neighbour = "2001:db8::17"
	w.mustApply(t, edited)
	expectEqual(t, "routes", "100.64.0.0 at divert-1: centre", upstreamRoutes(w.s))
}
