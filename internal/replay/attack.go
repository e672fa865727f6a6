package replay

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api/offline"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These bound the memory of a result.
const (
	maxAttacks = 20_000
	maxListed  = 256 // entries in each list of an attack
)

// Attack is what the detector would have reported, and what the cluster would have done about it.
type Attack struct {
	ID           string    `json:"id"`
	Customer     string    `json:"customer,omitempty"`
	Targets      []string  `json:"targets"`
	Vector       string    `json:"vector"`
	Start        time.Time `json:"start"` // of the first report
	End          time.Time `json:"end"`   // of the last report with recent samples: up to half a minute late
	PeakBits     float64   `json:"peak_bits_per_second"`
	PeakPackets  float64   `json:"peak_packets_per_second"`
	Doubtful     bool      `json:"doubtful"` // the traffic may be legitimate
	Explanation  string    `json:"explanation"`
	Verdict      string    `json:"verdict"` // mitigated, pending, observed or refused
	Code         string    `json:"code"`
	Text         string    `json:"text"`
	Rules        []string  `json:"rules"`                   // that would have been announced at some time
	OmittedRules bool      `json:"omitted_rules,omitempty"` // there were more than are listed
	Suggested    []string  `json:"suggested,omitempty"`     // matches that got no rule
	Estimate     Estimate  `json:"estimate"`

	running map[string]bool // the IDs of its signals that have not ended
}

// Estimate is what the detector expects of its matches near the attack's peak. Shares are from 0 to 1; nil is unknown.
type Estimate struct {
	AttackMatched     *float64 `json:"attack_matched"`
	LegitimateMatched *float64 `json:"legitimate_matched"` // of the worst-hit service
	DeliveredWith     *float64 `json:"delivered_with"`     // of the legitimate traffic, with the proposed rules
	DeliveredWithout  *float64 `json:"delivered_without"`
}

// attackList collects signals and verdicts into attacks.
type attackList struct {
	cluster  *offline.Cluster
	attacks  []*Attack
	running  map[string]*Attack // by the IDs of their signals, and by their own
	overflow bool
}

func (l *attackList) judged(signal *tidegatev1.Signal, verdict *tidegatev1.Verdict) {
	id := signal.GetAttackId()
	if signal.GetKind() == tidegatev1.SignalKind_SIGNAL_KIND_END {
		l.end(id)
		return
	}
	a := l.find(signal)
	if a == nil {
		return
	}
	a.running[id] = true
	l.running[id] = a
	if signal.GetRenewOnly() {
		return
	}
	a.End = l.cluster.Now()
	hadRules := len(a.Rules) > 0
	mitigation := l.cluster.Mitigation(verdict.GetMitigation())
	acts := mitigation.GetPhase() == "active"
	if acts {
		a.OmittedRules = !addNew(&a.Rules, mitigation.GetRules()) || a.OmittedRules
	}
	addNew(&a.Targets, signal.GetTargets())
	a.PeakBits = max(a.PeakBits, signal.GetBitsPerSecond())
	a.PeakPackets = max(a.PeakPackets, signal.GetPacketsPerSecond())
	// What is said of an attack comes from a signal that got rules, if any did, and not from its fading end.
	nearPeak := signal.GetBitsPerSecond() >= a.PeakBits/2
	switch {
	case acts && !hadRules:
		a.Estimate = Estimate{}
		a.describe(signal, verdict, acts)
	case nearPeak && acts == hadRules:
		a.describe(signal, verdict, acts)
	}
}

// find returns the attack that a signal belongs to; nil if the list is full.
func (l *attackList) find(signal *tidegatev1.Signal) *Attack {
	id := cmp.Or(signal.GetPartOf(), signal.GetAttackId())
	if a := l.running[id]; a != nil {
		return a
	}
	if len(l.attacks) == maxAttacks {
		l.overflow = true
		return nil
	}
	a := &Attack{ID: id, Start: l.cluster.Now(), End: l.cluster.Now(), Rules: []string{}, running: map[string]bool{}}
	for _, text := range signal.GetTargets() {
		if target, err := netip.ParsePrefix(text); err == nil {
			a.Customer = cmp.Or(a.Customer, l.owner(target))
		}
	}
	l.attacks = append(l.attacks, a)
	l.running[id] = a
	return a
}

func (l *attackList) owner(target netip.Prefix) string {
	state := l.cluster.State()
	if _, customer, ok := state.Owner(target); ok {
		return string(customer.ID)
	}
	for _, exemption := range state.ProtectedOverlapping(target) {
		if link, ok := state.Link(exemption.Prefix); ok {
			return string(link.Customer.ID)
		}
	}
	return ""
}

func (l *attackList) end(id string) {
	a := l.running[id]
	if a == nil {
		return
	}
	delete(a.running, id)
	if id != a.ID {
		delete(l.running, id)
	}
	if len(a.running) == 0 {
		delete(l.running, a.ID)
	}
}

func (a *Attack) describe(signal *tidegatev1.Signal, verdict *tidegatev1.Verdict, acts bool) {
	a.Vector = signal.GetVector()
	a.Doubtful = signal.GetDoubtful()
	a.Explanation = signal.GetExplanation()
	isRepetition := acts && verdict.GetKind() != tidegatev1.VerdictKind_VERDICT_KIND_MITIGATED
	if !isRepetition || a.Verdict != "mitigated" {
		a.Verdict = strings.ToLower(strings.TrimPrefix(verdict.GetKind().String(), "VERDICT_KIND_"))
		a.Code = verdict.GetCode()
		a.Text = verdict.GetText()
	}
	a.Suggested = a.Estimate.update(signal)
	if acts {
		a.Verdict = "mitigated"
		a.Suggested = nil
	}
}

// update takes the figures that a signal states, and returns its matches.
func (e *Estimate) update(signal *tidegatev1.Signal) (matches []string) {
	if proposal := signal.GetProposal(); proposal != nil {
		e.DeliveredWith = new(proposal.GetDeliveredWith())
		e.DeliveredWithout = new(proposal.GetDeliveredWithout())
		e.LegitimateMatched = new(proposal.GetLegitimateShare())
		return proposal.GetMatches()
	}
	var attack, legitimate float64
	for _, signature := range signal.GetSignatures() {
		matches = append(matches, signature.GetMatch())
		attack += signature.GetAttackShare()
		legitimate = max(legitimate, signature.GetLegitimateShare().GetValue())
		e.AttackMatched = new(min(attack, 1))
		if signature.GetLegitimateShare() != nil && e.DeliveredWith == nil {
			e.LegitimateMatched = new(legitimate)
		}
	}
	return matches
}

// addNew appends the texts that a list lacks, and reports whether all fit.
func addNew(list *[]string, texts []string) bool {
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
