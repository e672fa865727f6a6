package notify

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// threadLabel is the label that groups alerts into one notification. The alerts of incidents
	// that began together have the same value.
	threadLabel = "thread"
	// incidentIDLabel is the label that holds the ID of the incident that a TidegateIncident alert
	// announces.
	incidentIDLabel = "incident_id"
	// maxNamedInAlert is the maximum number of vectors, targets or mitigations that an alert lists
	// by name.
	maxNamedInAlert = 3
	// minAlertDuration is the minimum time for which the alert of an incident fires. Alertmanager
	// and the staff mailer drop an alert that ends while they wait to batch it with others.
	minAlertDuration = 45 * time.Second
)

// isNotifiableIncident reports whether an incident is an attack that was not marked as a false
// alarm. A manual rule needs no notification, because the user who started it knows about it.
func isNotifiableIncident(one *pb.Incident) bool {
	return one.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK && !one.GetMark().GetNotAnAttack()
}

// isLikelyTransfer reports whether an incident consists of TCP traffic that may be legitimate, with
// neither a mitigation nor a sign of harm. If the harm check cannot rule out harm for as long as
// minAlertDuration, the result becomes false, so that the incident gets its alert.
func isLikelyTransfer(one *pb.Incident) bool {
	doubtfulTCP := one.GetWhyCode() == string(reason.Doubtful) && slices.Equal(one.GetVectors(), []string{string(attack.VectorACKFlood)})
	troubled := one.GetStatus() == incident.NeedsYou || one.GetHarm() != nil || len(one.GetMitigations()) > 0
	unclearFor := one.GetHarmedFor().AsDuration() + one.GetUnknownFor().AsDuration()
	return doubtfulTCP && !troubled && unclearFor < minAlertDuration
}

// isIncidentAlertActive reports whether the alert of an incident should still fire: the incident is
// open, or began less than minAlertDuration ago. It returns false once the attack has been over for
// more than incident.LongestPause.
func isIncidentAlertActive(one *pb.Incident, now time.Time) bool {
	if end := incident.TrafficEnd(one); end != nil && now.Sub(end.AsTime()) > incident.LongestPause {
		return false
	}
	return one.GetEnded() == nil || now.Sub(incident.FirstReported(one)) < minAlertDuration
}

// incidentAlerts returns an informational alert for each current attack incident, in every mode.
// Conditions that need an operator have their own alerts.
func incidentAlerts(all []*pb.Incident, now time.Time) []Alert {
	var out []Alert
	for _, one := range all {
		if !isNotifiableIncident(one) || !isIncidentAlertActive(one, now) || isLikelyTransfer(one) {
			continue
		}
		what := victimName(one) + ": " + attackDescription(one)
		details := fmt.Sprintf("It began at %s. Status and peak are as of %s. %s Details: tidegate attack show %s",
			formatTimeOfDay(one.GetBegan().AsTime()), now.UTC().Format("15:04:05 UTC"), incident.ForDisplay(one).GetAssessment().GetSentence(), one.GetId())
		summary := what + ". " + responseDescription(one) + " Status: " + incident.StatusText(one.GetStatus()) + "."
		switch one.GetStatus() {
		case incident.Over:
			summary = incidentOutcome(one)
		case incident.NeedsYou:
			// Only a page asks for a person, so this alert gives the facts without that status.
			summary = what + ". " + responseDescription(one) + " " + incident.ForDisplay(one).GetAssessment().GetSentence()
		}
		out = append(out, newIncidentAlert(one, "TidegateIncident", severityInfo, summary, details).withLabel(incidentIDLabel, one.GetId()))
	}
	return out
}

func newIncidentAlert(one *pb.Incident, name, severity, summary, description string) Alert {
	a := newAlert(name, severity, victimLabel(one), summary, description)
	if one.GetCustomer() != "" {
		a = a.withLabel("customer", one.GetCustomer())
	}
	if one.GetLink() != "" {
		a = a.withLabel("link", one.GetLink())
	}
	return a
}

// victimLabel returns the value of the label "incident" for the alerts about an incident's victim.
func victimLabel(one *pb.Incident) string {
	switch {
	case incident.IsCircuitIncident(one):
		return upstreamLabel(one.GetUpstream())
	case one.GetCustomer() != "":
		return customerIncidentLabel(inventory.CustomerID(one.GetCustomer()))
	case one.GetInfrastructure():
		return "infrastructure"
	default:
		return "no customer"
	}
}

// incidentsByVictim holds the incidents of attacks and circuits that are ongoing or may resume,
// keyed by victimLabel. Each list is sorted by ID, with false alarms last.
type incidentsByVictim map[string][]*pb.Incident

func groupByVictim(all []*pb.Incident) incidentsByVictim {
	out := incidentsByVictim{}
	oldestFirst := slices.SortedFunc(slices.Values(all), func(a, b *pb.Incident) int { return cmp.Compare(a.GetId(), b.GetId()) })
	for _, marked := range []bool{false, true} {
		// False alarms come last, so that an alert is linked to a real attack if there is one.
		for _, one := range oldestFirst {
			alerts := one.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK || incident.IsCircuitIncident(one)
			if alerts && one.GetMark().GetNotAnAttack() == marked {
				out[victimLabel(one)] = append(out[victimLabel(one)], one)
			}
		}
	}
	return out
}

// incidentFor returns the incident to which an alert belongs, or nil.
func (all incidentsByVictim) incidentFor(a Alert) *pb.Incident {
	candidates := all[a.Labels["incident"]]
	best := slices.IndexFunc(candidates, func(one *pb.Incident) bool {
		if id := a.Labels[incidentIDLabel]; id != "" {
			return one.GetId() == id
		}
		return one.GetLink() == a.Labels["link"]
	})
	if best < 0 && a.Labels["link"] == "" && len(candidates) > 0 {
		// An attack on a link can harm the whole customer.
		best = 0
	}
	if best < 0 {
		return nil
	}
	return candidates[best]
}

func incidentPath(one *pb.Incident) string { return "/incidents/" + one.GetId() }

func victimName(one *pb.Incident) string {
	if one.GetCustomer() == "" && one.GetInfrastructure() {
		return "Our infrastructure"
	}
	return cmp.Or(one.GetCustomerName(), one.GetCustomer(), "No customer")
}

// attackDescription describes an incident's traffic, such as "NTP amplification on 192.0.2.1/32,
// peak 2Gbps".
func attackDescription(one *pb.Incident) string {
	var vectors []string
	for _, v := range one.GetVectors() {
		vectors = append(vectors, attack.Vector(v).Words())
	}
	text := cmp.Or(format.ListAtMost(vectors, maxNamedInAlert), "unusual traffic")
	if one.GetLink() != "" {
		text += " on link " + one.GetLink()
	} else if len(one.GetTargets()) > 0 {
		text += " on " + format.ListAtMost(one.GetTargets(), maxNamedInAlert)
	}
	if one.GetPeakBitsPerSecond() > 0 {
		text += ", peak " + format.Rate(one.GetPeakBitsPerSecond())
	}
	return text
}

// responseDescription returns a sentence that states whether rules were announced for an incident.
// It uses the past tense, because Alertmanager repeats the text when the alert resolves.
func responseDescription(one *pb.Incident) string {
	switch {
	case one.GetUndelivered():
		return "The rules reached no router."
	case one.GetMitigated() != nil:
		return "Rules were announced: " + format.ListAtMost(one.GetMitigations(), maxNamedInAlert) + "."
	case one.GetObserveMode():
		return "No rule was announced (observe mode)."
	default:
		return "No rule was announced."
	}
}

// incidentOutcome describes an incident that has ended or was marked as not an attack.
func incidentOutcome(one *pb.Incident) string {
	end := "It was marked as not an attack."
	if !one.GetMark().GetNotAnAttack() {
		end = fmt.Sprintf("It lasted from %s to %s.", formatTimeOfDay(one.GetBegan().AsTime()), formatTimeOfDay(incident.TrafficEnd(one).AsTime()))
	}
	return fmt.Sprintf("%s: %s. %s %s", victimName(one), attackDescription(one), end, responseDescription(one))
}
