package incident

import (
	"net/netip"
	"testing"
	"time"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestJudge(t *testing.T) {
	began := time.Unix(1_800_000_000, 0)
	type change func(*Row)
	online := func(r *Row) { r.Effect.Health = Online }
	settling := func(r *Row) { r.Effect.Settling = true }
	quiet := func(r *Row) { r.Effect.QuietSince = began.Add(time.Minute) }
	stillReported := func(r *Row) { r.Measured = began.Add(time.Hour) }
	harmed := func(r *Row) { r.Harm = &pb.Harm{} }
	recovering := func(r *Row) { r.Harm = &pb.Harm{Recovering: true} }
	review := func(r *Row) { r.NeedsPerson = true }
	dismissed := func(r *Row) { r.dismissed = true }
	changeAwaited := func(r *Row) { r.ChangeAwaited = true }
	young := func(r *Row) { r.Effect.At = began.Add(time.Second) }
	bypassed := func(r *Row) { r.Effect.Bypassed = true }
	link := func(r *Row) { r.Link = netip.MustParsePrefix("192.0.2.0/31") }
	synFlood := func(r *Row) { r.Vector = "syn_flood" }
	unwell := func(r *Row) { r.Effect.Health = Harmed }
	crowded := func(r *Row) { r.Effect.Health = Crowded }
	leaks := func(r *Row) {
		r.State = Open
		r.Why.Code = GetsThroughCode
	}
	without := func(state State) change {
		return func(r *Row) {
			r.State = state
			r.Acts = false
		}
	}
	drops := func(share float64, byLimit bool) change {
		return func(r *Row) {
			r.Effect.Harms = true
			r.Effect.ServiceLost = share
			r.HarmedByLimit = byLimit
		}
	}
	for name, c := range map[string]struct {
		changes []change
		want    Verdict
	}{
		"arithmetic alone proves nothing":  {nil, Verdict{Checking, UnprovenCode}},
		"evidence does":                    {[]change{online}, Verdict{Protected, HeldCode}},
		"the ingress lacks the rule":       {[]change{online, bypassed}, Verdict{Checking, UnreachedCode}},
		"a leak without evidence":          {[]change{leaks}, Verdict{NeedsYou, GetsThroughCode}},
		"a leak while rules are revised":   {[]change{leaks, settling}, Verdict{Checking, SettlingCode}},
		"visitors beside the rule":         {[]change{leaks, crowded}, Verdict{Checking, UnprovenCode}},
		"a harmless leak":                  {[]change{leaks, online}, Verdict{Protected, HeldCode}},
		"a review without evidence":        {[]change{review}, Verdict{NeedsYou, ReviewCode}},
		"a needless review":                {[]change{review, online}, Verdict{Protected, HeldCode}},
		"a review that was given":          {[]change{review, dismissed}, Verdict{Checking, UnprovenCode}},
		"an extension awaits approval":     {[]change{changeAwaited, online}, Verdict{NeedsYou, ApprovalCode}},
		"a costly limit":                   {[]change{drops(0.5, true), online}, Verdict{Protected, CostlyCode}},
		"a limit that cuts a service":      {[]change{drops(0.98, true), online}, Verdict{NeedsYou, HarmsCode}},
		"a harmful discard":                {[]change{drops(0.5, false), online}, Verdict{NeedsYou, HarmsCode}},
		"no rule and no evidence":          {[]change{without(Open)}, Verdict{NeedsYou, NoRuleCode}},
		"no rule and no harm":              {[]change{without(Open), online}, Verdict{Watching, NoHarmCode}},
		"a SYN flood on a clear line":      {[]change{without(Open), online, synFlood}, Verdict{NeedsYou, NoRuleCode}},
		"a SYN flood that is ramping up":   {[]change{without(Open), settling, synFlood, young}, Verdict{Checking, SettlingCode}},
		"a SYN flood without an estimate":  {[]change{without(Open), settling, synFlood}, Verdict{NeedsYou, NoRuleCode}},
		"harm without the flood's flows":   {[]change{without(Open), quiet, unwell}, Verdict{NeedsYou, NoRuleCode}},
		"a link without probes":            {[]change{without(Open), online, link}, Verdict{NeedsYou, NoRuleCode}},
		"observed without evidence":        {[]change{without(Observed)}, Verdict{Checking, UnprovenCode}},
		"an approval never waits":          {[]change{without(Awaiting), online}, Verdict{NeedsYou, ApprovalCode}},
		"harm between two pulses":          {[]change{harmed, quiet, online}, Verdict{NeedsYou, HarmedCode}},
		"harm lingers":                     {[]change{recovering}, Verdict{Checking, RecoveringCode}},
		"the rule outlasts the flood":      {[]change{quiet}, Verdict{Over, QuietCode}},
		"only the detector sees the flood": {[]change{quiet, stillReported}, Verdict{Checking, UnprovenCode}},
	} {
		row := Row{Listed: Listed{&Report{Customer: "a", First: began}, Status{State: Held, Acts: true, Effect: NoEffect("none")}}}
		for _, apply := range c.changes {
			apply(&row)
		}
		if got := row.Judge(); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
		if c.want.Status == NeedsYou && row.assessment(c.want).GetAction() == "" {
			t.Errorf("%s: a page without an action", name)
		}
	}
}

func TestApprovedRuleGetsTimeBeforeTheNextPage(t *testing.T) {
	asked := time.Unix(1_800_000_000, 0)
	for _, c := range []struct {
		approved time.Time
		after    time.Duration
		want     pb.IncidentNeed
	}{
		{asked, time.Second, pb.IncidentNeed_INCIDENT_NEED_APPROVAL},
		{asked, time.Minute, pb.IncidentNeed_INCIDENT_NEED_HARMED},
		{time.Time{}, time.Second, pb.IncidentNeed_INCIDENT_NEED_HARMED},
	} {
		r := record{brief: &pb.Incident{}}
		r.updatePage([]*Row{{Listed: Listed{Status: Status{State: Awaiting}}}}, Verdict{NeedsYou, ApprovalCode}, asked)
		r.updatePage([]*Row{{Listed: Listed{Status: Status{ActsSince: c.approved}}}}, Verdict{NeedsYou, HarmedCode}, asked.Add(c.after))
		if got := r.brief.GetPagedFor(); got != c.want {
			t.Errorf("%+v: paged for %s", c, got)
		}
	}
}

func TestMarkAnswersAReviewUntilANewIncidentOpens(t *testing.T) {
	targets := []string{"192.0.2.1/32"}
	marked := &pb.Incident{Kind: kindAttack, Customer: "a", Targets: targets, Mark: &pb.IncidentMark{NotAnAttack: true}}
	rows := []Row{{Listed: Listed{Report: &Report{Customer: "a", Targets: Prefixes(targets)}}}}
	markDismissed(rows, []*pb.Incident{marked})
	if !rows[0].dismissed {
		t.Error("the marked traffic still asks for a review")
	}
	markDismissed(rows, []*pb.Incident{marked, {Kind: kindAttack, Customer: "a", Targets: targets}})
	if rows[0].dismissed {
		t.Error("the mark hides a new attack")
	}
}
