package replay

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api/offline"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These constants limit the memory that a Result uses.
const (
	maxAttacks = 20_000
	maxListed  = 256 // entries in each list of an attack
)

// Attack describes an attack that the detector would have reported, and how the cluster would have
// responded.
type Attack struct {
	ID string `json:"id"`
	// Incident is the incident ID, which attacks on one victim share unless a long break separates
	// them.
	Incident string    `json:"incident"`
	Customer string    `json:"customer,omitempty"`
	Targets  []string  `json:"targets"`
	Vector   string    `json:"vector"`
	Start    time.Time `json:"start"` // time of the first report
	// End is the time at which the traffic ended, or else the time of the last report with recent
	// samples.
	End         time.Time `json:"end"`
	PeakBits    float64   `json:"peak_bits_per_second"`
	PeakPackets float64   `json:"peak_packets_per_second"`
	Doubtful    bool      `json:"doubtful"` // the traffic may be legitimate
	Explanation string    `json:"explanation"`
	// Status is needs_you if the attack ever needed an operator, and otherwise its last status
	// while the traffic lasted.
	Status  string `json:"status"`
	Verdict string `json:"verdict"` // mitigated, pending, observed or refused
	Code    string `json:"code"`
	Text    string `json:"text"`
	// Rules lists the rules that would have been announced at some time.
	Rules        []string `json:"rules"`
	OmittedRules bool     `json:"omitted_rules,omitempty"` // Rules is truncated
	Suggested    []string `json:"suggested,omitempty"`     // matches that got no rule
	Estimate     Estimate `json:"estimate"`

	harmless bool // true if it was harmless throughout
}

// Estimate holds the detector's estimates for the effect of its matches near the attack's peak.
// Each field is a fraction from 0 to 1, or nil if it is unknown.
type Estimate struct {
	AttackMatched *float64 `json:"attack_matched"`
	// LegitimateMatched is the matched fraction of the worst-hit legitimate service.
	LegitimateMatched *float64 `json:"legitimate_matched"`
	// DeliveredWith is the fraction of the legitimate traffic that is delivered with the proposed
	// rules.
	DeliveredWith    *float64 `json:"delivered_with"`
	DeliveredWithout *float64 `json:"delivered_without"`
}

// attackList builds the attacks of a Result. It combines the merged attacks in the incident store
// with the verdicts and rules that their signals received.
type attackList struct {
	attacks, harmless []*Attack
	running           map[string]*Attack // keyed by the attack IDs of the signals
	verdicts          []signalVerdict    // verdicts of the current second
	overflow          bool
}

type signalVerdict struct {
	signal  *pb.Signal
	verdict *pb.Verdict
}

func (l *attackList) recordVerdict(signal *pb.Signal, verdict *pb.Verdict) {
	l.verdicts = append(l.verdicts, signalVerdict{signal, verdict})
}

// update applies the current second's verdicts to the attacks. It must run after the incident store
// has merged their signals.
func (l *attackList) update(p *Pipeline) {
	if len(l.verdicts)+len(l.running) == 0 {
		return
	}
	running := map[string]*Attack{}
	reports := map[string]*incident.SignalRecord{}
	for _, row := range p.Incidents.MergedAttacks(p.Cluster.State(), "", p.Cluster.Now()) {
		a := l.findOrAdd(&row)
		if a == nil {
			continue
		}
		a.Incident = p.Incidents.IncidentOf(&row)
		a.updateStatus(&row)
		for _, report := range row.Reports {
			running[report.ID] = a
			reports[report.ID] = report
		}
	}
	for _, one := range l.verdicts {
		id := one.signal.GetAttackId()
		stale := one.signal.GetRenewOnly() && !one.signal.GetListOnly()
		fresh := one.signal.GetKind() != pb.SignalKind_SIGNAL_KIND_END && !stale
		if a := running[id]; a != nil && fresh {
			a.addSignal(p.Cluster, one, reports[id].SignatureEffect)
		}
	}
	l.running = running
	l.verdicts = nil
}

// findOrAdd returns the Attack for a merged attack, and creates it if necessary. It moves an attack
// that is no longer harmless to l.attacks. It returns nil if a new attack would exceed maxAttacks.
func (l *attackList) findOrAdd(row *incident.MergedAttack) *Attack {
	var a *Attack
	for _, report := range row.Reports {
		a = cmp.Or(a, l.running[report.ID], l.running[report.PartOf])
	}
	if a == nil {
		if len(l.attacks)+len(l.harmless) == maxAttacks {
			l.overflow = true
			return nil
		}
		a = &Attack{ID: cmp.Or(row.PartOf, row.ID), Customer: string(row.Customer), Start: row.First, End: row.First, Rules: []string{}, harmless: true}
		l.harmless = append(l.harmless, a)
	}
	if a.harmless && !row.Harmless {
		a.harmless = false
		l.harmless = slices.DeleteFunc(l.harmless, func(other *Attack) bool { return other == a })
		l.attacks = append(l.attacks, a)
	}
	return a
}

func (a *Attack) updateStatus(row *incident.MergedAttack) {
	switch status := row.DeriveStatus().Status; {
	case status == incident.Over:
		a.End = row.Effect.QuietSince
	case a.Status == incident.NeedsYou:
	case status == incident.NeedsYou || a.Status == "" || !row.Effect.Paused:
		a.Status = status
	}
}

// addSignal updates the attack's end, targets, peak rates, rules and description from a signal and
// its verdict.
func (a *Attack) addSignal(cluster *offline.Cluster, one signalVerdict, effect *incident.SignatureEffect) {
	signal := one.signal
	verdict := one.verdict
	a.End = cluster.Now()
	hadRules := len(a.Rules) > 0
	mitigation := cluster.Mitigation(verdict.GetMitigation())
	active := mitigation.GetPhase() == "active"
	if active {
		a.OmittedRules = !appendUnique(&a.Rules, mitigation.GetRules()) || a.OmittedRules
	}
	appendUnique(&a.Targets, signal.GetTargets())
	a.PeakBits = max(a.PeakBits, signal.GetBitsPerSecond())
	a.PeakPackets = max(a.PeakPackets, signal.GetPacketsPerSecond())
	// Describe the attack from a signal that received rules, if there is one, and not from a signal
	// of its fading end.
	nearPeak := signal.GetBitsPerSecond() >= a.PeakBits/2
	switch {
	case active && !hadRules:
		a.Estimate = Estimate{}
		a.setDescription(signal, verdict, effect, active)
	case nearPeak && active == hadRules:
		a.setDescription(signal, verdict, effect, active)
	}
}

func (a *Attack) setDescription(signal *pb.Signal, verdict *pb.Verdict, effect *incident.SignatureEffect, active bool) {
	a.Vector = signal.GetVector()
	a.Doubtful = signal.GetDoubtful()
	a.Explanation = signal.GetExplanation()
	isRepetition := active && verdict.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED
	if !isRepetition || a.Verdict != "mitigated" {
		a.Verdict = strings.ToLower(strings.TrimPrefix(verdict.GetKind().String(), "VERDICT_KIND_"))
		a.Code = verdict.GetCode()
		a.Text = verdict.GetText()
	}
	a.Suggested = a.Estimate.update(signal, effect)
	if active {
		a.Verdict = "mitigated"
		a.Suggested = nil
	}
}

// update copies the estimates from a signal's proposal or, if it has none, from the argument
// effect. It returns the matches of the proposal or of the signal's signatures.
func (e *Estimate) update(signal *pb.Signal, effect *incident.SignatureEffect) (matches []string) {
	if proposal := signal.GetProposal(); proposal != nil {
		e.DeliveredWith = new(proposal.GetDeliveredWith())
		e.DeliveredWithout = new(proposal.GetDeliveredWithout())
		e.LegitimateMatched = new(proposal.GetLegitimateShare())
		return proposal.GetMatches()
	}
	for _, signature := range signal.GetSignatures() {
		matches = append(matches, signature.GetMatch())
	}
	if effect != nil {
		e.AttackMatched = new(effect.AttackShare)
		if e.DeliveredWith == nil {
			e.LegitimateMatched = incident.OptionalFloat(effect.LegitimateShare)
		}
	}
	return matches
}

// appendUnique appends the texts that the list does not contain yet, up to maxListed entries. It
// reports whether all of them fit.
func appendUnique(list *[]string, texts []string) bool {
	for _, text := range texts {
		if slices.Contains(*list, text) {
			continue
		}
		if len(*list) == maxListed {
			return false
		}
		*list = append(*list, text)
	}
	return true
}
