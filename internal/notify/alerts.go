package notify

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the values of the label "severity". Only severityPage wakes the person on call.
const (
	severityPage    = "page"
	severityWarning = "warning"
	severityInfo    = "info"
	severityNone    = "none" // used by the heartbeat
)

// Alert is a firing condition, in the format of Alertmanager's API. Its labels stay the same while
// it fires, and changing details go into the annotations. Alerts that operators should look at
// together have the same label "incident".
type Alert struct {
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	StartsAt    time.Time         `json:"startsAt"`
	EndsAt      time.Time         `json:"endsAt"`
	// Page is the URL of the web UI page that shows what to do, or empty if no web UI is
	// configured. Alertmanager shows it as the alert's "Source" link.
	Page string `json:"generatorURL,omitempty"`
}

func newAlert(name, severity, incident, summary, description string) Alert {
	return Alert{
		Labels:      map[string]string{"alertname": name, "severity": severity, "incident": incident},
		Annotations: map[string]string{"summary": display.RoundRates(summary), "description": display.RoundRates(description)},
	}
}

// withVerbatimDescription sets a description that quotes a user. Unlike newAlert, it does not round
// the rates in the text.
func (a Alert) withVerbatimDescription(description string) Alert {
	a.Annotations["description"] = description
	return a
}

// withLabel sets a label and returns the alert. Additional labels distinguish the alerts that
// belong to one incident.
func (a Alert) withLabel(label, value string) Alert {
	a.Labels[label] = value
	return a
}

// webPath returns the path of the web UI page for the alert. The argument is the alert's incident,
// or nil.
func (a Alert) webPath(about *pb.Incident) string {
	if id := a.Labels["approval"]; id != "" && id != about.GetAssessment().GetMitigation() {
		return "/approvals#" + id
	}
	if about != nil {
		return incidentPath(about)
	}
	if a.Labels["incident"] == detectionIncident {
		return "/detection"
	}
	if a.Labels["upstream"] != "" || a.Labels["scrubber"] != "" || a.Labels["incident"] == "routers" {
		return "/routers"
	}
	return "/"
}

// fingerprint returns a hash of the alert's labels, which identifies the alert. The thread label is
// excluded, because it is chosen only when the alert starts firing.
func (a Alert) fingerprint() string {
	h := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(a.Labels)) {
		if name != threadLabel {
			fmt.Fprintf(h, "%q=%q ", name, a.Labels[name])
		}
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// IsPage reports whether the alert has severity "page", which wakes the person on call.
func (a Alert) IsPage() bool { return a.Labels["severity"] == severityPage }

// isNodeLocal reports whether a node sends the alert even if it is not the leader.
func (a Alert) isNodeLocal() bool {
	return a.Labels["node"] != "" || a.Labels["alertname"] == alertLeaderUnknown
}

const alertLeaderUnknown = "TidegateLeaderUnknown"

// Heartbeat is the name of the alert that the leader always sends, for use as a dead man's switch.
// If it stops arriving, other alerts would not arrive either.
const Heartbeat = "TidegateHeartbeat"

// reportedAttack combines a detector's report of an attack with the attack's mitigation status.
type reportedAttack struct {
	*incident.SignalRecord
	incident.Status
}

// heartbeatAlert returns the alert named Heartbeat.
func heartbeatAlert() Alert {
	return newAlert(Heartbeat, severityNone, "heartbeat", "tidegate can send alerts",
		"This alert always fires. Route it to a dead man's switch that notifies you when it stops.")
}

// TrafficAlerts returns the leader's alerts about attacks, harm, mitigations and approvals. Both
// the Notifier and replays use it.
func TrafficAlerts(s *policy.State, store *incident.Store, now time.Time) []Alert {
	incidents := store.Snapshot()
	alerts := pageOncePerIncident(conditionAlerts(s, store, now), incidents, store.AllMergedAttacks(s, "", now))
	downgradePagesCoveredByCircuits(alerts, incidents)
	return slices.Concat(alerts, circuitAlerts(store), incidentAlerts(incidents, now), routerAlerts(s, store))
}

// conditionAlerts returns the alerts about individual conditions, such as an unmitigated attack or
// a pending approval. It does not include the alerts that announce incidents.
func conditionAlerts(s *policy.State, store *incident.Store, now time.Time) []Alert {
	var out []Alert
	largest := make(map[record.MitigationID]reportedAttack)   // each mitigation's largest attack
	open := make(map[victimKey]reportedAttack)                // largest unmitigated attack
	leaks := make(map[inventory.CustomerID]reportedAttack)    // largest attack that gets through
	observed := make(map[inventory.CustomerID]reportedAttack) // largest attack that is only observed
	wasOnline := victimsSeenOnline(store.Snapshot())
	attacks := store.MergedAttacks(s, "", now)
	for _, a := range attacks {
		r := reportedAttack{a.SignalRecord, a.Status}
		observedAndHit := r.State == incident.Observed && r.Hit
		for _, id := range a.Mitigations {
			if r.largerThan(largest[id]) {
				largest[id] = r
			}
		}
		switch p := (victimKey{r.Customer, r.Link}); {
		case isAlertSuppressed(a.DeriveStatus(), wasOnline[p]):
		case r.IsObservedAttackOnProtectedSpace():
			if r.Link.IsValid() && r.largerThan(open[p]) {
				open[p] = r
			}
		case observedAndHit && !r.Effect.Harms && !isDeliberatelyUnmitigated(r.Why.Code):
			if r.largerThan(observed[r.Customer]) {
				observed[r.Customer] = r
			}
		case !r.needsCustomerAlert():
		case r.Why.Code == incident.GetsThroughCode:
			if r.largerThan(leaks[r.Customer]) {
				leaks[r.Customer] = r
			}
		case r.largerThan(open[p]):
			open[p] = r
		}
	}
	for m := range s.Awaiting() {
		out = append(out, approvalAlert(s, m, largest[m.ID]))
	}
	for _, p := range slices.SortedFunc(maps.Keys(open), victimKey.compare) {
		out = append(out, unmitigatedAlert(s, p, open[p]))
	}
	out = append(out, infrastructureAlerts(attacks)...)
	out = append(out, partlyEnforcedAlerts(s)...)
	logTime := store.LogTime(now)
	out = append(out, scrubberAlerts(s, logTime)...)
	out = append(out, expiringDiversionAlerts(s, logTime)...)
	for _, c := range slices.Sorted(maps.Keys(leaks)) {
		out = append(out, leakAlert(s, leaks[c]))
	}
	for _, c := range slices.Sorted(maps.Keys(observed)) {
		out = append(out, largeObservedAttackAlert(s, observed[c]))
	}
	out = slices.Concat(out, unreportedLeakAlerts(s, store, leaks, now), customerHarmAlerts(s, store.Harms()), mitigationHarmAlerts(s, store.Effects()), possiblyLegitimateDropAlerts(s, store.Effects()))
	out = append(out, harmCheckAlerts(store.HarmCheckFailure())...)
	for o := range s.OpenOrders() {
		if id := fmt.Sprintf("A%d", o.ID); o.Until.After(logTime) {
			out = append(out, newAlert("TidegateApprovalAwaited", severityPage, "approval "+id,
				fmt.Sprintf("%s requests approval to %s. Approve or reject it by %s.", o.By.Who(), orderDescription(o.Kind), formatTimeOfDay(o.Until)), "").
				withVerbatimDescription(fmt.Sprintf("Reason given: %s. See it with: tidegate approval show %s", o.Reason, id)).withLabel("approval", id))
		}
	}
	if f, frozen := s.Frozen(); frozen {
		out = append(out, newAlert("TidegatePoliciesStopped", severityInfo, "freeze", "The cluster is frozen: policies start no mitigations.", "").
			withVerbatimDescription(fmt.Sprintf("Frozen by %s: %s. Unfreeze with: tidegate cluster unfreeze", f.By.Who(), f.Reason)))
	}
	return out
}

// isAlertSuppressed reports whether an attack should have no alert for now, because it has ended,
// the victim is recovering or blocked on purpose, or the first evidence is pending. Once the victim
// was seen online, pending evidence no longer suppresses the alert, which would otherwise resolve
// and fire again with each inconclusive check.
func isAlertSuppressed(v incident.StatusWithReason, wasOnline bool) bool {
	awaitsFirstEvidence := v.Reason == incident.SettlingCode && !wasOnline
	return v.Status == incident.Over || v.Reason == incident.RecoveringCode || v.Reason == incident.CutOffCode || awaitsFirstEvidence
}

// victimsSeenOnline returns the victims that have been seen online during their open incident.
func victimsSeenOnline(incidents []*pb.Incident) map[victimKey]bool {
	out := map[victimKey]bool{}
	for _, one := range incidents {
		if isNotifiableIncident(one) && one.GetEnded() == nil && one.GetBack() != nil {
			// If the incident has no link, the prefix stays invalid.
			link, _ := netip.ParsePrefix(one.GetLink())
			out[victimKey{inventory.CustomerID(one.GetCustomer()), link}] = true
		}
	}
	return out
}

// victimKey identifies the victim of an attack: a customer's official prefixes, or one of its
// links.
type victimKey struct {
	customer inventory.CustomerID
	link     netip.Prefix // invalid for official prefixes
}

func (p victimKey) compare(o victimKey) int {
	return cmp.Or(cmp.Compare(p.customer, o.customer), p.link.Compare(o.link))
}

func orderDescription(k record.OrderKind) string {
	if k == record.OrderWithdrawAll {
		return "withdraw mitigations"
	}
	return "change the inventory"
}

func customerName(s *policy.State, id inventory.CustomerID) string {
	if c, ok := s.CustomerOrUnassigned(id); ok {
		return cmp.Or(c.Name, string(id))
	}
	return string(id)
}

func customerIncidentLabel(id inventory.CustomerID) string {
	if id == record.UnassignedID {
		return "infrastructure"
	}
	return "customer " + string(id)
}

// approvalAlert returns the alert for a mitigation that has a pending approval request. r is the
// mitigation's largest attack, or the zero value.
func approvalAlert(s *policy.State, m *record.Mitigation, r reportedAttack) Alert {
	id, attack := fmt.Sprintf("M%d", m.ID), ""
	if r.SignalRecord != nil {
		attack = r.description()
		if r.Share >= 0 {
			attack += ", " + incident.Percent(r.Share) + " gets through"
			if r.Estimated {
				attack += " (estimate)"
			}
		}
		attack += ". "
	}
	return newAlert("TidegateApprovalAwaited", severityPage, customerIncidentLabel(m.Customer),
		fmt.Sprintf("%s: %sApprove %s by %s.", customerName(s, m.Customer), attack, approvalDescription(m), formatTimeOfDay(m.Awaits.Until)),
		fmt.Sprintf("%s awaits approval: %s. See it with: tidegate approval show %s", id, m.Awaits.Why.Text, id)).
		withLabel("customer", string(m.Customer)).withLabel("approval", id)
}

func approvalDescription(m *record.Mitigation) string {
	switch m.Awaits.Kind {
	case record.AskStep:
		return fmt.Sprintf("the next escalation step of M%d", m.ID)
	case record.AskRelax:
		return fmt.Sprintf("the de-escalation of M%d", m.ID)
	case record.AskExtend:
		return fmt.Sprintf("the extension of M%d", m.ID)
	case record.AskStart:
	}
	return m.Action.Words().Noun
}

// unmitigatedAlert returns the alert for an attack that is not mitigated. r is the largest such
// attack on victim p.
func unmitigatedAlert(s *policy.State, p victimKey, r reportedAttack) Alert {
	if p.link.IsValid() {
		advice := "Print one access list for all attacked links: tidegate attack show -o wide " + p.link.String()
		if r.FullCircuit != "" {
			advice = incident.ProviderRequestAdvice(r.FullCircuit)
		}
		return newAlert(alertLinkAttacked, severityPage, customerIncidentLabel(p.customer),
			fmt.Sprintf("%s: its link %s is under attack, %s. %s", customerName(s, p.customer), p.link, r.description(), r.filterAdvice()),
			"tidegate never announces rules for link addresses. "+advice).
			withLabel("customer", string(p.customer)).withLabel("link", p.link.String())
	}
	summary, why := fmt.Sprintf("%s: %s, not mitigated", customerName(s, p.customer), r.description()), "Why: "+r.Why.Text+"."
	if r.Why.Code == incident.UnreachedCode {
		summary += ": " + r.Why.Text
		why += fmt.Sprintf(" See each session with: tidegate peers. See the rules with: tidegate mitigation show M%d", r.Status.Mitigation)
	}
	return newAlert("TidegateAttackNotMitigated", severityPage, customerIncidentLabel(p.customer), summary+".", why).withLabel("customer", string(p.customer))
}

// leakAlert returns the alert for rules that let too much of an attack through. r is the
// largest such attack on its customer.
func leakAlert(s *policy.State, r reportedAttack) Alert {
	summary := fmt.Sprintf("%s: %s, %s.", customerName(s, r.Customer), r.description(), r.Why.Text)
	if r.Outrun {
		return newAlert("TidegateAttackGetsThrough", severityPage, customerIncidentLabel(r.Customer), summary,
			incident.OutrunAdvice+r.Targets[0].String()).withLabel("customer", string(r.Customer))
	}
	if r.Estimated {
		return estimatedLeakAlert(r.Customer, r.Targets[0], summary)
	}
	return newAlert("TidegateAttackGetsThrough", severityPage, customerIncidentLabel(r.Customer),
		fmt.Sprintf("%s: %s, %s gets through M%d.", customerName(s, r.Customer), r.description(), incident.Percent(r.Share), r.Status.Mitigation),
		fmt.Sprintf("See how each router enforces the rules: tidegate mitigation show M%d", r.Status.Mitigation)).withLabel("customer", string(r.Customer))
}

// needsCustomerAlert reports whether the attack reaches a customer and no other alert covers it.
// Attacks on infrastructure have their own alert, and TidegateUpstreamFull pages once for all
// victims behind a circuit.
func (r reportedAttack) needsCustomerAlert() bool {
	coveredElsewhere := r.TargetsInfrastructure() || r.Why.Code == incident.TransitFullCode
	return r.State == incident.Open && r.Customer != "" && !coveredElsewhere
}

// description returns the attack's vector, followed by its rate if that is known.
func (r reportedAttack) description() string {
	return strings.TrimSpace(r.Vector.Words() + " " + format.RateIfKnown(r.Inbound))
}

// largerThan reports whether r is larger than o, or o is the zero value. Ties are broken
// deterministically, so that alerts keep naming the same attack.
func (r reportedAttack) largerThan(o reportedAttack) bool {
	return o.SignalRecord == nil || cmp.Or(cmp.Compare(r.Inbound, o.Inbound), cmp.Compare(r.Bits, o.Bits), o.First.Compare(r.First), cmp.Compare(o.Source, r.Source), cmp.Compare(o.ID, r.ID)) > 0
}

func formatTimeOfDay(t time.Time) string { return t.UTC().Format("15:04 UTC") }
