package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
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

const (
	healthURL    = "tcp://192.0.2.50:443"
	scrubbedRule = "dst 198.51.100.7/32 => redirect 65001:666"
)

func scrubberDoc(change ...func(*inventory.Scrubber)) *inventory.Scrubber {
	target := inventory.ScrubberTarget{RouteTarget: flowspec.RouteTarget{Form: flowspec.RTFormAS2, ASN: 65001, Local: 666}}
	d := &inventory.Scrubber{Name: "dc1", IPv4: target, IPv6: target, Capacity: 10 * gbps, HealthCheck: inventory.HealthCheck{URL: healthURL}}
	for _, f := range change {
		f(d)
	}
	return d
}

// healthChecks returns the leader's request after the health checks of dc1, two seconds apart, have
// had the same result for the given duration. An empty problem means success.
func (w *world) healthChecks(problem string, lasts time.Duration, rates ...record.DiversionRate) *decide.ScrubberRequest {
	return &decide.ScrubberRequest{Leading: time.Hour, Rates: rates, Checks: []record.ScrubberCheck{
		{Name: "dc1", URL: healthURL, Problem: problem, Count: 1 + int(lasts/(2*time.Second)), Since: w.now.Add(-lasts), At: w.now},
	}}
}

// passTimeWithChecks advances the clock by lasts, and reports that all health checks in that time
// had the given result.
func (w *world) passTimeWithChecks(problem string, lasts time.Duration, rates ...record.DiversionRate) {
	w.t.Helper()
	w.now = w.now.Add(lasts)
	w.decide(w.healthChecks(problem, lasts, rates...))
}

// failScrubber reports three failed health checks, which mark the scrubber as down.
func (w *world) failScrubber() { w.passTimeWithChecks("timeout", 4*time.Second) }

func (w *world) scrubberReport() record.ScrubberReport {
	return w.s.ScrubberReport(slices.Collect(w.s.Scrubbers())[0], w.now)
}

// scrubberWorld returns a world with oneRouterDocs, an RTBH router and the healthy scrubber dc1.
// docs replace the documents of the same name.
func scrubberWorld(t *testing.T, docs ...inventory.Document) *world {
	t.Helper()
	w := worldAt(t, policy.LevelMax, append(oneRouterDocs(100), scrubberDoc(), rtbhRouter("rtbh-1", "127.0.0.21", 100, flowspec.IPv4))...)
	if len(docs) > 0 {
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: docs})
	}
	w.must(record.Mitigated, reason.Scrubbers, w.healthChecks("", 0))
	return w
}

// scrubLadder returns a policy that escalates UDP floods through the actions, one per minute.
func scrubLadder(actions ...attack.Action) *inventory.Policy {
	p := &inventory.Policy{Name: "floods", Vectors: []attack.Vector{attack.VectorUDPFlood}, Lifetime: time.Hour}
	for i, a := range actions {
		p.Ladder = append(p.Ladder, inventory.Step{Action: a, After: time.Duration(i) * time.Minute})
	}
	return p
}

func (w *world) escalateAfterMinute(rates ...flowspec.BytesPerSecond) {
	w.t.Helper()
	w.now = w.now.Add(time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(record.LinkLoad{}, rates...))
}

func scrub(target string) *decide.StartRequest { return startRequest(attack.Scrub("dc1"), target) }

// TestScrubberDivertsServicesButNotLinks checks that a diversion to a scrubber includes the
// customer's declared services, even those that an earlier discard rule exempted, but never link
// addresses. It also checks that a customer cannot request a diversion.
func TestScrubberDivertsServicesButNotLinks(t *testing.T) {
	customer := &inventory.Customer{
		ID: "uni-a", Official: pfxs("198.51.100.0/24"), Links: []inventory.Link{{Prefix: pfx("198.51.100.4/31"), State: inventory.LinkInUse}},
		Services: []attack.Service{{Prefixes: pfxs("198.51.100.7/32"), Protocol: attack.ProtoUDP}}, SelfService: []inventory.SelfService{inventory.SelfStart},
	}
	t.Run("manual", func(t *testing.T) {
		w := scrubberWorld(t, customer)
		w.must(record.Refused, reason.TargetProtected, scrub("198.51.100.4/32"))
		w.must(record.Refused, reason.UnknownScrubber, startRequest(attack.Scrub("other"), "198.51.100.7/32"))
		w.must(record.Mitigated, reason.Started, scrub("198.51.100.0/29"))
		w.expectTable("dst 198.51.100.0/30 => redirect 65001:666", "dst 198.51.100.6/31 => redirect 65001:666")
		// A new link narrows the diversion, but a new service does not.
		more := *customer
		more.Links = append(slices.Clone(more.Links), inventory.Link{Prefix: pfx("198.51.100.0/31"), State: inventory.LinkInUse})
		more.Services = append(slices.Clone(more.Services), attack.Service{Protocol: attack.ProtoTCP})
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&more}})
		w.expectTable("dst 198.51.100.2/31 => redirect 65001:666", "dst 198.51.100.6/31 => redirect 65001:666")
		w.by = "customer/uni-a/noc"
		w.must(record.Refused, reason.SelfService, scrub("198.51.100.9/32"))
	})
	t.Run("after a discard that exempted the address", func(t *testing.T) {
		w := scrubberWorld(t, customer, scrubLadder(attack.Action{Kind: attack.Discard}, attack.Scrub("dc1")))
		// The discard spares 198.51.100.7, whose UDP is a service. The diversion includes it, and
		// the discard spares it again while the scrubber is down.
		w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.6/31"))
		w.escalateAfterMinute(gbps)
		w.expectTable("dst 198.51.100.6/31 => redirect 65001:666")
		w.must(record.Merged, reason.Repetition, signal("a", 2, attack.VectorUDPFlood, pfxs("198.51.100.6/31")))
		w.failScrubber()
		w.expectTable("dst 198.51.100.6/32 proto udp => discard")
		w.passTimeWithChecks("", time.Minute)
		w.expectTable("dst 198.51.100.6/31 => redirect 65001:666")
	})
}

// TestMitigationFallsBackWhileScrubberIsDown checks that a mitigation falls back to its previous
// step while the scrubber is down. It returns after a hold-down time that doubles with each
// failure, up to eight minutes.
func TestMitigationFallsBackWhileScrubberIsDown(t *testing.T) {
	w := scrubberWorld(t, scrubLadder(rateOf(1e6), attack.Scrub("dc1")))
	w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
	w.escalateAfterMinute(gbps)
	w.passTimeWithChecks("timeout", 2*time.Second) // two failed checks are tolerated
	// scrubbedRule is the redirect, and floodRule the rate limit of the previous step. Checks with
	// an empty problem succeed, and must do so for all of holdDown before the redirect returns.
	for _, holdDown := range []time.Duration{time.Minute, 2 * time.Minute, 4 * time.Minute, 8 * time.Minute, 8 * time.Minute} {
		w.expectTable(scrubbedRule)
		w.failScrubber()
		w.expectTable(floodRule)
		expectEqual(t, "text", "falls back to rate 8Mbps: scrubber dc1 is down (timeout)", w.mitigation(1).FallbackText())
		w.must(record.Merged, reason.Repetition, signal("a", uint64(w.index), attack.VectorUDPFlood, pfxs("198.51.100.7/32")))
		w.passTimeWithChecks("", holdDown-time.Second)
		w.expectTable(floodRule)
		w.now = w.now.Add(time.Second)
		w.decide(w.healthChecks("", holdDown))
	}
	w.expectTable(scrubbedRule)
	w.must(record.Observed, reason.NothingToDo, w.healthChecks("", time.Hour))
	restored(t, w.s)
}

// TestScrubberWithoutHealthCheckGetsNoTraffic checks that no traffic is diverted to a scrubber
// without a recent health check. A new leader has CheckFreshness to produce one.
func TestScrubberWithoutHealthCheckGetsNoTraffic(t *testing.T) {
	w := worldAt(t, policy.LevelMax, append(oneRouterDocs(100), scrubberDoc())...)
	expectText(t, w.must(record.Refused, reason.ScrubberUnavailable, scrub("198.51.100.7/32")).Verdict.Reason, "unknown")
	// One health check succeeds.
	w.passTimeWithChecks("", 0)
	w.must(record.Mitigated, reason.Started, scrub("198.51.100.7/32"))
	// A new leader has no results yet.
	w.must(record.Observed, reason.NothingToDo, &decide.ScrubberRequest{Leading: record.CheckFreshness})
	w.must(record.Mitigated, reason.Scrubbers, &decide.ScrubberRequest{Leading: record.CheckFreshness + time.Second})
	w.expectTable()
	expectEqual(t, "state", record.ScrubberUnknown, w.scrubberReport().State)
}

// TestScrubberOutageDoesNotDelayEscalation checks that a mitigation escalates to its blackhole on
// time while the scrubber is down, and that the FlowSpec rule kept beside it still follows the
// scrubber's health.
func TestScrubberOutageDoesNotDelayEscalation(t *testing.T) {
	w := scrubberWorld(t, scrubLadder(rateOf(1e6), attack.Scrub("dc1"), attack.Action{Kind: attack.RTBH}))
	w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
	w.failScrubber()
	// M1 passes the scrubber step and reaches the blackhole. Beside that, the routers keep the rate
	// limit (floodRule), or the redirect (scrubbedRule) while health checks succeed.
	w.escalateAfterMinute(gbps)
	w.escalateAfterMinute(gbps)
	w.expectTable(floodRule)
	w.passTimeWithChecks("", time.Minute)
	w.expectTable(scrubbedRule)
	w.failScrubber()
	w.expectTable(floodRule)
	expectEqual(t, "action", attack.RTBH, w.mitigation(1).Action.Kind)
}

// TestDiversionsStayWithinScrubberCapacity checks that attacks are diverted only as far as they fit
// into the scrubber, that an overload sheds the smallest sufficient diversion, and that diversions
// resume after a minute.
func TestDiversionsStayWithinScrubberCapacity(t *testing.T) {
	w := scrubberWorld(t, scrubLadder(rateOf(1e6), attack.Scrub("dc1")))
	for i := range 4 {
		w.must(record.Mitigated, reason.Mitigated, udpFloodOn(fmt.Sprint("a", i), fmt.Sprintf("198.51.100.%d/32", 10*i+1)))
	}
	// The function expect checks the scrubber's state and the IDs of the diverted mitigations.
	expect := func(state record.ScrubberState, diverted ...record.MitigationID) {
		t.Helper()
		expectEqual(t, "state", state, w.scrubberReport().State)
		expectEqual(t, "diverted", diverted, w.scrubberReport().Diverted)
	}
	// The function rates returns the attack rates of M1, M2 and so on, given in Gbps.
	rates := func(list ...flowspec.BytesPerSecond) (out []record.DiversionRate) {
		for i, r := range list {
			out = append(out, record.DiversionRate{ID: record.MitigationID(i + 1), Rate: r * gbps})
		}
		return out
	}
	// The scrubber's capacity is 10 Gbps, so the 40 Gbps of M2 do not fit.
	w.escalateAfterMinute(5*gbps, 40*gbps, 2*gbps, gbps)
	expect(record.ScrubberFull, 1, 3, 4)
	w.passTimeWithChecks("", time.Second, rates(7, 40, 2, 1)...) // exactly the capacity
	expect(record.ScrubberFull, 1, 3, 4)
	w.passTimeWithChecks("", time.Second, rates(8.5, 40, 2, 1)...) // shedding M3 is the smallest sufficient step
	expect(record.ScrubberFull, 1, 4)
	// All attacks would fit now, but nothing is diverted until a minute after the overload.
	w.passTimeWithChecks("", 59*time.Second, rates(1, 1, 1, 1)...)
	expect(record.ScrubberFull, 1, 4)
	w.must(record.Refused, reason.ScrubberFull, scrub("198.51.100.99/32"))
	w.passTimeWithChecks("", time.Second, rates(1, 1, 1, 1)...)
	expect(record.ScrubberUp, 1, 2, 3, 4)
	expectEqual(t, "load", 4*gbps, w.scrubberReport().Load)
}

// TestPolicyDivertsUnfilterableFloodToScrubber checks that a policy can divert floods that no match
// separates from legitimate traffic, and that it is skipped while the scrubber is full or down.
func TestPolicyDivertsUnfilterableFloodToScrubber(t *testing.T) {
	first := &inventory.Policy{Name: "scrub", Priority: 9, When: "attack.inseparable", Action: attack.Scrub("dc1")}
	flood := func(id, target string, bits float64) *decide.SignalRequest {
		return signal(id, 1, attack.VectorUDPFlood, pfxs(target), func(s *attack.Signal) { s.Inseparable, s.BitsPerSecond = true, bits })
	}
	// The first flood takes 8 of the scrubber's 10 Gbps, and a second report of it takes no more. A
	// further 2 Gbps are refused, because diversions are admitted only up to 90 %.
	w := scrubberWorld(t, first)
	w.must(record.Mitigated, reason.Mitigated, flood("a", "198.51.100.7/32", 8e9))
	w.must(record.Merged, reason.Merged, flood("twin", "198.51.100.7/32", 8e9))
	w.expectTable(scrubbedRule)
	expectEqual(t, "state", record.ScrubberUp, w.scrubberReport().State)
	expectText(t, w.must(record.Observed, reason.NoSafeRule, flood("b", "198.51.100.8/32", 2e9)).Verdict.Reason, "policy scrub was skipped", "no room")
	expectEqual(t, "state", record.ScrubberFull, w.scrubberReport().State)
	// M1 has no earlier step to fall back to, so it ends when the scrubber fails.
	w.failScrubber()
	expectEqual(t, "end", record.EndNothingLeft, w.mitigation(1).End)
	expectText(t, w.must(record.Observed, reason.NoSafeRule, flood("a", "198.51.100.7/32", 8e9)).Verdict.Reason, "scrubber dc1 is down")
	w.passTimeWithChecks("", time.Minute)
	w.must(record.Mitigated, reason.Mitigated, flood("a", "198.51.100.7/32", 8e9))

	t.Run("found by its match", func(t *testing.T) {
		// The signal is not marked as inseparable, but its signature matches all legitimate
		// traffic.
		scaled := &inventory.Policy{Name: "floods", Action: rateOf(1e6), CapacityShare: 2, TrustHints: 0.5}
		match := udp(t, 0)
		imitation := signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.7/32"), func(s *attack.Signal) {
			s.Signatures = []attack.Signature{{Match: match, AttackShare: 1, LegitimateShare: 1, Measured: true}}
		})
		scrubberWorld(t, scaled).must(record.Observed, reason.NoSafeRule, imitation)
		w := scrubberWorld(t, scaled, first)
		w.must(record.Mitigated, reason.Mitigated, imitation)
		w.expectTable(scrubbedRule)
		w.failScrubber()
		w.must(record.Observed, reason.NoSafeRule, imitation)
	})
	t.Run("no other policy", func(t *testing.T) {
		w := scrubberWorld(t, &inventory.Policy{Name: "floods", Action: attack.Scrub("dc1")})
		w.failScrubber()
		w.must(record.Observed, reason.ScrubberUnavailable, udpFloodOn("a", "198.51.100.7/32"))
	})
}

// TestManualDiversionFallsBackOrIsSuspended checks what happens to a manual diversion when its
// scrubber fails: it falls back to the action that it replaced, or is suspended if there is none.
func TestManualDiversionFallsBackOrIsSuspended(t *testing.T) {
	t.Run("falls back to what it replaced", func(t *testing.T) {
		w := scrubberWorld(t)
		w.startRule("dst 198.51.100.7/32 proto udp sport 53 => discard")
		w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Action: attack.Scrub("dc1")})
		for range 2 {
			w.expectTable(scrubbedRule)
			w.failScrubber()
			w.expectTable("dst 198.51.100.7/32 proto udp sport 53 => discard")
			w.passTimeWithChecks("", 2*time.Minute)
		}
	})
	t.Run("explains why its fallback is refused", func(t *testing.T) {
		w := scrubberWorld(t)
		w.startRule("dst 198.51.100.7/32 proto udp => discard")
		w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Action: attack.Scrub("dc1")})
		// All UDP becomes a service, so the replaced discard can no longer be announced.
		served := &inventory.Customer{ID: "uni-a", Official: pfxs("198.51.100.0/24"), Services: []attack.Service{{Protocol: attack.ProtoUDP}}}
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{served}})
		w.failScrubber()
		w.expectTable()
		expectText(t, w.mitigation(2).Diversion.Standby, "is down", "the fallback (discard) is refused")
	})
	t.Run("never leaves a policy's attack without a fallback", func(t *testing.T) {
		w := scrubberWorld(t)
		w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
		w.must(record.Refused, reason.ScrubberUnavailable, &decide.ChangeRequest{ID: 1, Action: attack.Scrub("dc1"), Targets: pfxs("198.51.100.7/32", "198.51.100.9/32")})
		w.expectTable(floodRule)
	})
	t.Run("is suspended, and others apply", func(t *testing.T) {
		w := scrubberWorld(t)
		// The diversion M1 overlaps a policy's rate limit (floodRule) and a manual discard of one
		// source (scannerRule). overlapRule repeats that discard for the host, so that it matches
		// first.
		w.must(record.Mitigated, reason.Started, scrub("198.51.100.7/32"))
		w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
		w.startRule(scannerRule)
		all := []string{overlapRule, "dst 198.51.100.7/32 proto udp => redirect 65001:666", scrubbedRule, scannerRule}
		w.expectTable(all...)
		w.failScrubber()
		w.expectTable(overlapRule, floodRule, scannerRule)
		expectEqual(t, "suspended", true, w.mitigation(1).Suspended())
		w.must(record.Refused, reason.ScrubberUnavailable, scrub("198.51.100.7/32"))
		w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 1, Lifetime: 2 * time.Hour})
		w.passTimeWithChecks("", time.Minute)
		w.expectTable(all...)
	})
}

// TestActiveDiversionFollowsScrubberDocument checks that an active diversion follows a new scrubber
// target, and falls back if an apply makes the scrubber unusable. The plan must report either.
func TestActiveDiversionFollowsScrubberDocument(t *testing.T) {
	put := func(docs ...inventory.Document) *decide.ApplyRequest { return &decide.ApplyRequest{Documents: docs} }
	hop := func(address string) *inventory.Scrubber {
		return scrubberDoc(func(d *inventory.Scrubber) { d.IPv4 = inventory.ScrubberTarget{NextHop: netip.MustParseAddr(address)} })
	}
	remove := []inventory.DocumentRef{scrubberDoc().Ref()}
	// The field rule is the rule expected after the apply. floodRule is the rate limit of the
	// previous step. The attack is 1 Gbps.
	for _, row := range []struct {
		name string
		req  *decide.ApplyRequest
		rule string
		plan string
	}{
		{"new target", put(hop("192.0.2.9")), "dst 198.51.100.7/32 => redirect-ip 192.0.2.9", "at its new redirect target"},
		{"protected target", put(hop("192.0.2.9"), &inventory.ProtectedBlock{Name: "l", Kind: inventory.BlockLinks, Prefixes: pfxs("192.0.2.0/26")}), floodRule, "is protected"},
		{"family removed", put(scrubberDoc(func(d *inventory.Scrubber) { d.IPv4 = inventory.ScrubberTarget{} })), floodRule, "no IPv4 target"},
		{"disabled", put(scrubberDoc(func(d *inventory.Scrubber) { d.Disabled = true })), floodRule, "is disabled"},
		{"less capacity", put(scrubberDoc(func(d *inventory.Scrubber) { d.Capacity = gbps / 2 })), floodRule, "overloaded"},
		{"removed", &decide.ApplyRequest{Documents: []inventory.Document{scrubLadder(rateOf(1e6))}, Deletes: remove}, floodRule, `no scrubber "dc1"`},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := scrubberWorld(t, scrubLadder(rateOf(1e6), attack.Scrub("dc1")))
			w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
			w.escalateAfterMinute(gbps)
			// The scrubber cannot be deleted while a policy uses it.
			expectText(t, w.must(record.Refused, reason.Malformed, &decide.ApplyRequest{Deletes: remove}).Verdict.Reason, "Policy/floods", "disabled: true")
			plan := w.must(record.Mitigated, reason.Applied, row.req).Plan
			w.expectTable(row.rule)
			if said := strings.Join(slices.Concat(plan.GivesUp, plan.Cautions), "\n"); !strings.Contains(said, row.plan) {
				t.Errorf("plan = %q, want substring %q", said, row.plan)
			}
			restored(t, w.s)
		})
	}
}

// TestInvalidScrubberDocumentsAreReported checks the validation of a scrubber's health-check URL,
// capacity, intervals and targets.
func TestInvalidScrubberDocumentsAreReported(t *testing.T) {
	url := func(text string) func(*inventory.Scrubber) {
		return func(d *inventory.Scrubber) { d.HealthCheck.URL = text }
	}
	for _, row := range []struct {
		change func(*inventory.Scrubber)
		want   string
	}{
		{url("https://[2001:db8::1]/health?deep=1"), ""},
		{url("http://192.0.2.50"), ""},
		{url(""), "missing"},
		{url("192.0.2.50:443"), "scheme"},
		{url("tcp://192.0.2.50"), "valid port"},
		{url("tcp://192.0.2.50:1/x"), "cannot have a path"},
		{url("http://scrubber.example/"), "not an IP address"},
		{url("http://user:secret@192.0.2.50/"), "credentials"},
		{url("http://[fe80::1]/"), "link-local"},
		{url("http://[::ffff:169.254.0.1]/"), "link-local"},
		{url("http://192.0.2.50/a b"), "percent-encoded"},
		{func(d *inventory.Scrubber) { d.Capacity = 0 }, "capacity"},
		{func(d *inventory.Scrubber) { d.HealthCheck.Interval = time.Minute }, "interval"},
		{func(d *inventory.Scrubber) { d.HealthCheck.HoldDown = -1 }, "hold_down"},
		{func(d *inventory.Scrubber) { d.IPv4.NextHop = netip.MustParseAddr("192.0.2.9") }, "are mutually exclusive"},
		{func(d *inventory.Scrubber) {
			d.IPv6 = inventory.ScrubberTarget{NextHop: netip.MustParseAddr("192.0.2.9")}
		}, "other family"},
		{func(d *inventory.Scrubber) { d.IPv4, d.IPv6 = inventory.ScrubberTarget{}, inventory.ScrubberTarget{} }, "no target"},
	} {
		d := scrubberDoc(row.change)
		if vs := d.Validate(); (len(vs) == 0) != (row.want == "") || len(vs) > 0 && !strings.Contains(reason.Sentence(vs), row.want) {
			t.Errorf("Validate(%+v) = %v, want substring %q (if that is empty, no violations)", d, vs, row.want)
		}
	}
}

// TestMaxOperatorLifetimeAppliesOnlyToOperators checks that the longer maximum lifetime applies to
// mitigations started by operators, but not to those started by policies or customers.
func TestMaxOperatorLifetimeAppliesOnlyToOperators(t *testing.T) {
	sg := inventory.DefaultSafeguards()
	sg.MaxOperatorLifetime = 30 * 24 * time.Hour
	w := scrubberWorld(t, sg)
	rule := discard("198.51.100.9/32")
	rule.Lifetime = sg.MaxOperatorLifetime + time.Second
	expectText(t, w.must(record.Refused, reason.LifetimeTooLong, rule).Verdict.Reason, "max_operator_lifetime")
	rule.Lifetime = sg.MaxOperatorLifetime
	w.must(record.Mitigated, reason.Started, rule)
	w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 1, Lifetime: 48 * time.Hour})
	// The default max_lifetime of 24 hours applies to the policy's M2 and the customer's M3.
	w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
	w.must(record.Refused, reason.LifetimeTooLong, &decide.ExtendRequest{ID: 2, Lifetime: 48 * time.Hour})
	w.by = "customer/uni-a/noc"
	w.must(record.Refused, reason.LifetimeTooLong, rule)
	w.must(record.Mitigated, reason.Started, discard("198.51.100.10/32"))
	w.must(record.Refused, reason.LifetimeTooLong, &decide.ExtendRequest{ID: 3, Lifetime: 48 * time.Hour})
	// The operators' maximum may not be shorter than max_lifetime.
	sg = inventory.DefaultSafeguards()
	sg.MaxOperatorLifetime = time.Hour
	expectEqual(t, "violations of a shorter one", 1, len(sg.Validate()))
}
