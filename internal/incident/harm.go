package incident

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// HarmedCode is the reason code for a customer that the harm check has found to be harmed.
	HarmedCode reason.Code = "harmed"
	// UnverifiedCode is the reason code for a customer that cannot be shown to be online.
	UnverifiedCode reason.Code = "unverified"
)

// IsUnverified reports whether a finding of the harm check means only that the customer could not
// be shown to be online.
func IsUnverified(h *pb.Harm) bool { return h.GetCause() == pb.HarmCause_HARM_CAUSE_UNVERIFIED }

// HarmCode returns the reason code for a finding of the harm check: UnverifiedCode or HarmedCode.
func HarmCode(h *pb.Harm) reason.Code {
	if IsUnverified(h) {
		return UnverifiedCode
	}
	return HarmedCode
}

// SetHarms replaces the findings of the harm check. They must be sorted by customer.
func (store *Store) SetHarms(harms []*pb.Harm) {
	if !slices.Equal(harms, store.Harms()) {
		store.harms.Store(&harms)
		store.edits.Add(1)
	}
}

// Harms returns the current findings of the harm check, one for each harmed or unverified customer.
// The caller must not modify them.
func (store *Store) Harms() []*pb.Harm {
	if harms := store.harms.Load(); harms != nil {
		return *harms
	}
	return nil
}

// SetHarmCheckFailure records why the harm check does not cover all customers, as a clause. An
// empty string means that it covers all of them.
func (store *Store) SetHarmCheckFailure(why string) { store.harmCheckFailure.Store(&why) }

// HarmCheckFailure returns why the harm check does not cover all customers, or "" if it does.
func (store *Store) HarmCheckFailure() string {
	if why := store.harmCheckFailure.Load(); why != nil {
		return *why
	}
	return ""
}

// AllMergedAttacks returns the attacks that MergedAttacks returns, preceded by synthetic attacks for harmful
// traffic that the harm check has found but no detector reports. Such traffic is thus listed and
// recorded like any attack. The caller must not modify the result.
func (store *Store) AllMergedAttacks(s *policy.State, customer inventory.CustomerID, now time.Time) []MergedAttack {
	rows := store.trackedAttacks(s, customer, now)
	lingers := func(row MergedAttack) bool { return row.lingers }
	if slices.ContainsFunc(rows, lingers) {
		return slices.DeleteFunc(slices.Clone(rows), lingers)
	}
	return rows
}

// trackedAttacks is like AllMergedAttacks, but includes the synthetic attacks for harm that
// outlasts a reported attack. Their targets are still sampled, in case the traffic returns without
// being reported.
func (store *Store) trackedAttacks(s *policy.State, customer inventory.CustomerID, now time.Time) []MergedAttack {
	rows := store.MergedAttacks(s, customer, now)
	var unreported []MergedAttack
	for _, h := range store.Harms() {
		targets := ParsePrefixes([]string{h.GetTarget()})
		selected := customer == "" || h.GetCustomer() == string(customer)
		if !selected || len(targets) == 0 || slices.ContainsFunc(rows, func(row MergedAttack) bool { return impact.Overlap(row.Targets, targets) }) {
			continue
		}
		lead := store.logLead()
		report := &SignalRecord{
			Key: Key{harmCheckDetector, h.GetCustomer()}, First: h.GetSince().AsTime(), Last: now, Vector: attack.VectorUnknown,
			Targets: targets, TargetCount: 1, Customer: inventory.CustomerID(h.GetCustomer()), Explanation: h.GetText(),
			Peak: h.GetUnusualBitsPerSecond(), LogLead: LogLeads{lead, lead},
		}
		if targets[0].IsSingleIP() {
			_, report.Link = findOwner(s, targets)
		}
		effect := store.Effects().OfAttack(report.Key)
		status := Status{
			State: Open, Why: HarmCode(h).Textf("no detector reports this traffic"), Share: 1, Hit: !h.GetRecovering(),
			Effect: effect, Inbound: h.GetUnusualBitsPerSecond(),
		}
		if IsUnverified(h) {
			report.Doubtful = true
			status.State = Observed
			status.Hit = false
		}
		status.applyFullCircuit(report, store.CircuitIncidents())
		if by := effect.stoppingMitigation(s, report); by != 0 {
			status.Mitigation = by
			status.Why.Text = fmt.Sprintf("M%d %s", by, effect.DescribeLeak())
			store.addRuleStatus(s, &status)
		}
		unreported = append(unreported, MergedAttack{
			Listed: Listed{report, status}, Reports: []*SignalRecord{report}, Detectors: []string{harmCheckDetector}, Harm: h,
			lingers: !effect.isAttackFlowing() && store.hasReportedIncident(report),
		})
	}
	if len(unreported) == 0 {
		return rows
	}
	return append(unreported, rows...)
}

// hasReportedIncident reports whether the targets of a synthetic harm report overlap an open
// incident that a real detector has reported.
func (store *Store) hasReportedIncident(harm *SignalRecord) bool {
	isDetector := func(name string) bool { return name != harmCheckDetector }
	return slices.ContainsFunc(store.Snapshot(), func(in *pb.Incident) bool {
		open := in.GetCustomer() == string(harm.Customer) && in.GetKind() == kindAttack && in.GetEnded() == nil
		return open && slices.ContainsFunc(in.GetDetectors(), isDetector) && impact.Overlap(ParsePrefixes(in.GetTargets()), harm.Targets)
	})
}

// applyHarmFindings attaches the findings of the harm check to the attacks, and sets the field Hit
// on attacks whose customer is harmed. It sets the field Harmless on attacks that may be legitimate
// traffic and that together stay below LargeAttackThreshold.
func applyHarmFindings(s *policy.State, rows []MergedAttack, harms []*pb.Harm) {
	harmed := map[inventory.CustomerID]*pb.Harm{}
	for _, h := range harms {
		harmed[inventory.CustomerID(h.GetCustomer())] = h
	}
	flagLinkAttacksNotCausingHarm(rows, harmed)
	loads := map[inventory.CustomerID]float64{}
	for i := range rows {
		row := &rows[i]
		if !row.bystander {
			row.Harm = harmed[row.Customer]
		}
		found := row.Harm != nil
		stillHarmed := found && !IsUnverified(row.Harm) && !row.Harm.GetRecovering()
		row.Hit = row.Hit || stillHarmed
		unaffected := !row.Hit && !found && row.Effect.Unconfirmed == ""
		onlyObserved := row.State == Observed && len(row.Mitigations) == 0
		row.Harmless = onlyObserved && unaffected && !slices.ContainsFunc(row.Reports, (*SignalRecord).cannotBeHarmless)
		if row.Harmless {
			loads[row.Customer] += signature.Rate{Bits: max(row.Peak, row.Inbound), Packets: row.Packets}.WireBits()
		}
	}
	for i := range rows {
		row := &rows[i]
		row.Harmless = row.Harmless && loads[row.Customer] < LargeAttackThreshold(s, row.Customer)
	}
}

// flagLinkAttacksNotCausingHarm flags attacks on link addresses that do not cause their customer's harm, because a
// larger attack targets the customer's official addresses. An attack on a link has its own
// incident, and paging for that incident would direct the operator to the wrong remedy.
func flagLinkAttacksNotCausingHarm(rows []MergedAttack, harmed map[inventory.CustomerID]*pb.Harm) {
	largest := map[inventory.CustomerID]float64{}
	for i := range rows {
		row := &rows[i]
		legitimate := row.dismissed || row.Why.Code == reason.Excepted || row.Why.Code == reason.LegitimateSurge
		sampled := !row.Effect.At.IsZero() && row.Effect.QuietSince.IsZero()
		if !row.Link.IsValid() && !legitimate && sampled {
			largest[row.Customer] = max(largest[row.Customer], row.Inbound)
		}
	}
	for i := range rows {
		row := &rows[i]
		suffers := harmed[row.Customer] != nil || row.Effect.Health == Harmed
		if suffers && row.Link.IsValid() && max(row.Inbound, 0) < largest[row.Customer] {
			// Rules may have stopped the larger attack, so the target named in the harm finding
			// decides which attack is to blame.
			blamed := ParsePrefixes([]string{harmed[row.Customer].GetTarget()})
			row.bystander = !impact.Overlap(row.Targets, blamed)
		}
	}
}

// cannotBeHarmless reports whether a report cannot be treated as harmless: the detector is sure of an
// attack, gives no rate, has seen harm or requests a review, or the traffic fills a transit
// circuit.
func (a *SignalRecord) cannotBeHarmless() bool {
	mayBeLegitimate := a.Doubtful || a.Verdict.Reason.Code == reason.LegitimateSurge
	unsized := a.Peak+a.Packets <= 0
	signsOfHarm := a.Harmful || a.NeedsPerson || len(a.Transits) > 0
	return !mayBeLegitimate || unsized || signsOfHarm
}
