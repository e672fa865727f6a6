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

// These bound the memory of a result.
const (
	maxAttacks = 20_000
	maxListed  = 256 // entries in each list of an attack
)

// Attack is what the detector would have reported, and what the cluster would have done about it.
type Attack struct {
	ID           string    `json:"id"`
	Incident     string    `json:"incident"` // attacks on one victim without a long break share it
	Customer     string    `json:"customer,omitempty"`
	Targets      []string  `json:"targets"`
	Vector       string    `json:"vector"`
	Start        time.Time `json:"start"` // of the first report
	End          time.Time `json:"end"`   // of the traffic, or else the last report with recent samples
	PeakBits     float64   `json:"peak_bits_per_second"`
	PeakPackets  float64   `json:"peak_packets_per_second"`
	Doubtful     bool      `json:"doubtful"` // the traffic may be legitimate
	Explanation  string    `json:"explanation"`
	Status       string    `json:"status"`  // needs_you if it ever did, or else the last one while the traffic lasted
	Verdict      string    `json:"verdict"` // mitigated, pending, observed or refused
	Code         string    `json:"code"`
	Text         string    `json:"text"`
	Rules        []string  `json:"rules"`                   // that would have been announced at some time
	OmittedRules bool      `json:"omitted_rules,omitempty"` // there were more than are listed
	Suggested    []string  `json:"suggested,omitempty"`     // matches that got no rule
	Estimate     Estimate  `json:"estimate"`

	harmless bool // it has been so throughout
}

// Estimate is what the detector expects of its matches near the attack's peak. Shares are from 0 to 1; nil is unknown.
type Estimate struct {
	AttackMatched     *float64 `json:"attack_matched"`
	LegitimateMatched *float64 `json:"legitimate_matched"` // of the worst-hit service
	DeliveredWith     *float64 `json:"delivered_with"`     // of the legitimate traffic, with the proposed rules
	DeliveredWithout  *float64 `json:"delivered_without"`
}

// attackList adds to each row of the incident store the rules that it would have got.
type attackList struct {
	attacks, harmless []*Attack
	running           map[string]*Attack // by the IDs of their reports
	answers           []answer           // of the current second
	overflow          bool
}

type answer struct {
	signal  *pb.Signal
	verdict *pb.Verdict
}

func (l *attackList) judged(signal *pb.Signal, verdict *pb.Verdict) {
	l.answers = append(l.answers, answer{signal, verdict})
}

// follow takes the answers of a second, once the store has grouped their signals.
func (l *attackList) follow(p *Pipeline) {
	if len(l.answers)+len(l.running) == 0 {
		return
	}
	running := map[string]*Attack{}
	reports := map[string]*incident.SignalRecord{}
	for _, row := range p.Incidents.Rows(p.Cluster.State(), "", p.Cluster.Now()) {
		a := l.find(&row)
		if a == nil {
			continue
		}
		a.Incident = p.Incidents.IncidentOf(&row)
		a.noteStatus(&row)
		for _, report := range row.Reports {
			running[report.ID] = a
			reports[report.ID] = report
		}
	}
	for _, one := range l.answers {
		id := one.signal.GetAttackId()
		stale := one.signal.GetRenewOnly() && !one.signal.GetListOnly()
		fresh := one.signal.GetKind() != pb.SignalKind_SIGNAL_KIND_END && !stale
		if a := running[id]; a != nil && fresh {
			a.add(p.Cluster, one, reports[id].SignatureEffect)
		}
	}
	l.running = running
	l.answers = nil
}

// find returns the attack of a row; nil if the list is full.
func (l *attackList) find(row *incident.MergedAttack) *Attack {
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

func (a *Attack) noteStatus(row *incident.MergedAttack) {
	switch status := row.Judge().Status; {
	case status == incident.Over:
		a.End = row.Effect.QuietSince
	case a.Status == incident.NeedsYou:
	case status == incident.NeedsYou || a.Status == "" || !row.Effect.Paused:
		a.Status = status
	}
}

func (a *Attack) add(cluster *offline.Cluster, one answer, effect *incident.SignatureEffect) {
	signal := one.signal
	verdict := one.verdict
	a.End = cluster.Now()
	hadRules := len(a.Rules) > 0
	mitigation := cluster.Mitigation(verdict.GetMitigation())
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
		a.describe(signal, verdict, effect, acts)
	case nearPeak && acts == hadRules:
		a.describe(signal, verdict, effect, acts)
	}
}

func (a *Attack) describe(signal *pb.Signal, verdict *pb.Verdict, effect *incident.SignatureEffect, acts bool) {
	a.Vector = signal.GetVector()
	a.Doubtful = signal.GetDoubtful()
	a.Explanation = signal.GetExplanation()
	isRepetition := acts && verdict.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED
	if !isRepetition || a.Verdict != "mitigated" {
		a.Verdict = strings.ToLower(strings.TrimPrefix(verdict.GetKind().String(), "VERDICT_KIND_"))
		a.Code = verdict.GetCode()
		a.Text = verdict.GetText()
	}
	a.Suggested = a.Estimate.update(signal, effect)
	if acts {
		a.Verdict = "mitigated"
		a.Suggested = nil
	}
}

// update takes the figures that a signal states, and returns its matches.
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
			e.LegitimateMatched = incident.FigureProto(effect.LegitimateShare)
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
