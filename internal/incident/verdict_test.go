package incident

import (
	"net/netip"
	"testing"
	"time"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestAttackStatusAndReasonAreDerivedFromEvidence checks the status and reason that
// MergedAttack.DeriveStatus derives. Each row modifies an attack that active rules have stopped
// (state Held), but that has no estimate or health check. Every status that pages must also suggest
// an action.
func TestAttackStatusAndReasonAreDerivedFromEvidence(t *testing.T) {
	began := time.Unix(1_800_000_000, 0)
	type change func(*MergedAttack)
	online := func(r *MergedAttack) { r.Effect.Health = Online }
	settling := func(r *MergedAttack) { r.Effect.Settling = true }
	quiet := func(r *MergedAttack) { r.Effect.QuietSince = began.Add(time.Minute) }
	stillReported := func(r *MergedAttack) { r.Measured = began.Add(time.Hour) }
	harmed := func(r *MergedAttack) { r.Harm = &pb.Harm{} }
	recovering := func(r *MergedAttack) { r.Harm = &pb.Harm{Recovering: true} }
	review := func(r *MergedAttack) { r.NeedsPerson = true }
	outruns := func(r *MergedAttack) { r.Outrun = true }
	dismissed := func(r *MergedAttack) { r.dismissed = true }
	changeAwaited := func(r *MergedAttack) { r.ChangeAwaited = true }
	young := func(r *MergedAttack) { r.Effect.At = began.Add(time.Second) }
	bypassed := func(r *MergedAttack) { r.Effect.Bypassed = true }
	link := func(r *MergedAttack) { r.Link = netip.MustParsePrefix("192.0.2.0/31") }
	synFlood := func(r *MergedAttack) { r.Vector = "syn_flood" }
	unwell := func(r *MergedAttack) { r.Effect.Health = Harmed }
	crowded := func(r *MergedAttack) { r.Effect.Health = Crowded }
	leaks := func(r *MergedAttack) {
		r.State = Open
		r.Why.Code = GetsThroughCode
	}
	newFlows := func(r *MergedAttack) {
		r.Doubtful = true
		r.Vector = "udp_flood"
		r.Bits = 1e8
		r.Packets = 2e5
	}
	without := func(state State) change {
		return func(r *MergedAttack) {
			r.State = state
			r.Acts = false
		}
	}
	drops := func(share float64, byLimit bool) change {
		return func(r *MergedAttack) {
			r.Effect.Harms = true
			r.Effect.ServiceLost = share
			r.HarmedByLimit = byLimit
		}
	}
	for name, c := range map[string]struct {
		changes []change
		want    StatusWithReason
	}{
		"held without a health check":           {nil, StatusWithReason{Checking, UnprovenCode}},
		"held and the customer is online":       {[]change{online}, StatusWithReason{Protected, HeldCode}},
		"the ingress lacks the rule":            {[]change{online, bypassed}, StatusWithReason{Checking, UnreachedCode}},
		"a leak without evidence":               {[]change{leaks}, StatusWithReason{NeedsYou, GetsThroughCode}},
		"a leak while rules are revised":        {[]change{leaks, settling}, StatusWithReason{Checking, SettlingCode}},
		"a leak that looks like a flash crowd":  {[]change{leaks, crowded}, StatusWithReason{Checking, UnprovenCode}},
		"a harmless leak":                       {[]change{leaks, online}, StatusWithReason{Protected, HeldCode}},
		"online between two changes":            {[]change{leaks, outruns, online}, StatusWithReason{NeedsYou, GetsThroughCode}},
		"a review without evidence":             {[]change{review}, StatusWithReason{NeedsYou, ReviewCode}},
		"a review while the customer is online": {[]change{review, online}, StatusWithReason{Protected, HeldCode}},
		"a review of new flows on a clear line": {[]change{without(Observed), newFlows, review, online}, StatusWithReason{NeedsYou, ReviewCode}},
		"a review that was dismissed":           {[]change{review, dismissed}, StatusWithReason{Checking, UnprovenCode}},
		"an extension awaits approval":          {[]change{changeAwaited, online}, StatusWithReason{NeedsYou, ApprovalCode}},
		"a costly limit":                        {[]change{drops(0.2, true), online}, StatusWithReason{Protected, CostlyCode}},
		"a limit that stalls a service":         {[]change{drops(0.4, true), online}, StatusWithReason{NeedsYou, HarmsCode}},
		"a limit that cuts a service":           {[]change{drops(0.98, true), online}, StatusWithReason{NeedsYou, HarmsCode}},
		"a harmful discard":                     {[]change{drops(0.5, false), online}, StatusWithReason{NeedsYou, HarmsCode}},
		"no rule and no evidence":               {[]change{without(Open)}, StatusWithReason{NeedsYou, NoRuleCode}},
		"no rule and no harm":                   {[]change{without(Open), online}, StatusWithReason{Watching, NoHarmCode}},
		"a SYN flood on a clear line":           {[]change{without(Open), online, synFlood}, StatusWithReason{NeedsYou, NoRuleCode}},
		"a SYN flood that is ramping up":        {[]change{without(Open), settling, synFlood, young}, StatusWithReason{Checking, SettlingCode}},
		"a SYN flood without an estimate":       {[]change{without(Open), settling, synFlood}, StatusWithReason{NeedsYou, NoRuleCode}},
		"harm while the samples show no flood":  {[]change{without(Open), quiet, unwell}, StatusWithReason{NeedsYou, NoRuleCode}},
		"a link without probes":                 {[]change{without(Open), online, link}, StatusWithReason{NeedsYou, NoRuleCode}},
		"observed without evidence":             {[]change{without(Observed)}, StatusWithReason{Checking, UnprovenCode}},
		"an approval pages even while online":   {[]change{without(Awaiting), online}, StatusWithReason{NeedsYou, ApprovalCode}},
		"harm between two pulses":               {[]change{harmed, quiet, online}, StatusWithReason{NeedsYou, HarmedCode}},
		"recovering from harm":                  {[]change{recovering}, StatusWithReason{Checking, RecoveringCode}},
		"the rule outlasts the flood":           {[]change{quiet}, StatusWithReason{Over, QuietCode}},
		"only the detector sees the flood":      {[]change{quiet, stillReported}, StatusWithReason{Checking, UnprovenCode}},
	} {
		row := MergedAttack{Listed: Listed{&SignalRecord{Customer: "a", First: began}, Status{State: Held, Acts: true, Effect: UnknownEffect("none")}}}
		for _, apply := range c.changes {
			apply(&row)
		}
		if got := row.DeriveStatus(); got != c.want {
			t.Errorf("%s: DeriveStatus() = %v, want %v", name, got, c.want)
		}
		if c.want.Status == NeedsYou && row.buildAssessment(c.want).GetAction() == "" {
			t.Errorf("%s: the assessment has no action, want one for status NeedsYou", name)
		}
	}
}

// TestSuggestedCommandPassesTargetAsPositionalArgument checks that the advice for an attack that
// gets through can be pasted: "mitigation suggest" has no flag for its targets.
func TestSuggestedCommandPassesTargetAsPositionalArgument(t *testing.T) {
	row := MergedAttack{Listed: Listed{&SignalRecord{Customer: "a"}, Status{State: Open, Acts: true, Effect: UnknownEffect("none")}}}
	_, _, got := row.nextAction(StatusWithReason{NeedsYou, GetsThroughCode}, "M1", "192.0.2.1/32")
	if want := "tidegate mitigation suggest 192.0.2.1/32"; got != want {
		t.Errorf("command = %q, want %q", got, want)
	}
}

// TestHarmDoesNotPageRightAfterApproval checks that the page for an approval is replaced by one for
// harm only after the approved rule has had time to take effect, or if no rule was approved.
func TestHarmDoesNotPageRightAfterApproval(t *testing.T) {
	asked := time.Unix(1_800_000_000, 0)
	// The field approved is when the rule took effect, or zero if none did. The field after is the
	// time from the approval request to the harm finding.
	for _, c := range []struct {
		approved time.Time
		after    time.Duration
		want     pb.IncidentNeed
	}{
		{asked, time.Second, pb.IncidentNeed_INCIDENT_NEED_APPROVAL},
		{asked, time.Minute, pb.IncidentNeed_INCIDENT_NEED_HARMED},
		{time.Time{}, time.Second, pb.IncidentNeed_INCIDENT_NEED_HARMED},
	} {
		r := incidentRecord{overview: &pb.Incident{}}
		r.updatePage([]*MergedAttack{{Listed: Listed{Status: Status{State: Awaiting}}}}, StatusWithReason{NeedsYou, ApprovalCode}, asked)
		r.updatePage([]*MergedAttack{{Listed: Listed{Status: Status{ActsSince: c.approved}}}}, StatusWithReason{NeedsYou, HarmedCode}, asked.Add(c.after))
		if got := r.overview.GetPagedFor(); got != c.want {
			t.Errorf("approved at %v, %v after the request: PagedFor = %s, want %s", c.approved, c.after, got, c.want)
		}
	}
}

// TestFalseAlarmMarkDismissesAttackUntilNewIncidentOpens checks that an attack is flagged as
// dismissed while its targets belong to an incident marked as not an attack, and no longer once an
// unmarked incident has the same targets.
func TestFalseAlarmMarkDismissesAttackUntilNewIncidentOpens(t *testing.T) {
	targets := []string{"192.0.2.1/32"}
	marked := &pb.Incident{Kind: kindAttack, Customer: "a", Targets: targets, Mark: &pb.IncidentMark{NotAnAttack: true}}
	rows := []MergedAttack{{Listed: Listed{SignalRecord: &SignalRecord{Customer: "a", Targets: ParsePrefixes(targets)}}}}
	flagDismissedAttacks(rows, []*pb.Incident{marked})
	if !rows[0].dismissed {
		t.Error("with a marked incident: dismissed = false, want true")
	}
	flagDismissedAttacks(rows, []*pb.Incident{marked, {Kind: kindAttack, Customer: "a", Targets: targets}})
	if rows[0].dismissed {
		t.Error("with a marked and a new unmarked incident: dismissed = true, want false")
	}
}
