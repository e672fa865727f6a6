package notify

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// threadLabel is the same for all alerts that belong into one message: those of incidents that began together.
	threadLabel = "thread"
	// incidentIDLabel names the incident that a TidegateIncident alert announces.
	incidentIDLabel = "incident_id"
	// namedInAlert is how many vectors, targets or mitigations a sentence names.
	namedInAlert = 3
	// minAnnounced is how long even a short incident is announced. Alertmanager and mail drop an alert that ends while they wait for others.
	minAnnounced = 45 * time.Second
)

// notifiable reports whether an incident is an attack. Whoever started a manual rule knows of it.
func notifiable(one *pb.Incident) bool {
	return one.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK && !one.GetMark().GetNotAnAttack()
}

// onlyTransfers reports whether an incident is TCP traffic that may be legitimate, and has had neither a rule nor a sign of harm.
// If the harm check cannot judge it, it is announced after a while.
func onlyTransfers(one *pb.Incident) bool {
	doubtfulTCP := one.GetWhyCode() == string(reason.Doubtful) && slices.Equal(one.GetVectors(), []string{string(attack.VectorACKFlood)})
	troubled := one.GetStatus() == incident.NeedsYou || one.GetHarm() != nil || len(one.GetMitigations()) > 0
	unclearFor := one.GetHarmedFor().AsDuration() + one.GetUnknownFor().AsDuration()
	return doubtfulTCP && !troubled && unclearFor < minAnnounced
}

func isCurrent(one *pb.Incident, now time.Time) bool {
	if end := incident.End(one); end != nil && now.Sub(end.AsTime()) > incident.LongestPause {
		return false
	}
	return one.GetEnded() == nil || now.Sub(incident.FirstReported(one)) < minAnnounced
}

// incidentAlerts announce each incident for as long as it lasts, in every mode. What needs a person has an alert of its own.
func incidentAlerts(all []*pb.Incident, now time.Time) []Alert {
	var out []Alert
	for _, one := range all {
		if !notifiable(one) || !isCurrent(one, now) || onlyTransfers(one) {
			continue
		}
		what := victimOf(one) + ": " + attackWords(one)
		details := fmt.Sprintf("It began at %s. Status and peak are as of %s. %s Details: tidegate attack show %s",
			clock(one.GetBegan().AsTime()), now.UTC().Format("15:04:05 UTC"), incident.Shown(one).GetAssessment().GetSentence(), one.GetId())
		summary := what + ". " + responseWords(one) + " Status: " + incident.StatusText(one.GetStatus()) + "."
		if one.GetStatus() == incident.Over {
			summary = incidentOutcome(one)
		}
		out = append(out, alertAbout(one, "TidegateIncident", info, summary, details).with(incidentIDLabel, one.GetId()))
	}
	return out
}

func alertAbout(one *pb.Incident, name, severity, summary, description string) Alert {
	a := newAlert(name, severity, victimLabel(one), summary, description)
	if one.GetCustomer() != "" {
		a = a.with("customer", one.GetCustomer())
	}
	if one.GetLink() != "" {
		a = a.with("link", one.GetLink())
	}
	return a
}

// victimLabel is the label incident of the alerts about an incident's victim.
func victimLabel(one *pb.Incident) string {
	switch {
	case one.GetCustomer() != "":
		return incidentOf(inventory.CustomerID(one.GetCustomer()))
	case one.GetInfrastructure():
		return "infrastructure"
	default:
		return "no customer"
	}
}

// incidentsByVictim holds the attack incidents that go on or may resume, by victimLabel, in the order of their IDs.
type incidentsByVictim map[string][]*pb.Incident

func groupByVictim(all []*pb.Incident) incidentsByVictim {
	out := incidentsByVictim{}
	oldestFirst := slices.SortedFunc(slices.Values(all), func(a, b *pb.Incident) int { return cmp.Compare(a.GetId(), b.GetId()) })
	for _, marked := range []bool{false, true} { // an alert is about the attack, not about a false alarm beside it
		for _, one := range oldestFirst {
			if one.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK && one.GetMark().GetNotAnAttack() == marked {
				out[victimLabel(one)] = append(out[victimLabel(one)], one)
			}
		}
	}
	return out
}

// of returns the incident that an alert is about, or nil.
func (all incidentsByVictim) of(a Alert) *pb.Incident {
	candidates := all[a.Labels["incident"]]
	best := slices.IndexFunc(candidates, func(one *pb.Incident) bool {
		if id := a.Labels[incidentIDLabel]; id != "" {
			return one.GetId() == id
		}
		return one.GetLink() == a.Labels["link"]
	})
	if best < 0 && a.Labels["link"] == "" && len(candidates) > 0 { // an attack on a link can harm the whole customer
		best = 0
	}
	if best < 0 {
		return nil
	}
	return candidates[best]
}

func incidentPath(one *pb.Incident) string { return "/incidents/" + one.GetId() }

func victimOf(one *pb.Incident) string {
	if one.GetCustomer() == "" && one.GetInfrastructure() {
		return "Our infrastructure"
	}
	return cmp.Or(one.GetCustomerName(), one.GetCustomer(), "No customer")
}

// attackWords describes an incident's traffic: "NTP amplification on 192.0.2.1/32, peak 2Gbps".
func attackWords(one *pb.Incident) string {
	var vectors []string
	for _, v := range one.GetVectors() {
		vectors = append(vectors, attack.Vector(v).Words())
	}
	text := cmp.Or(format.Some(vectors, namedInAlert), "unusual traffic")
	if one.GetLink() != "" {
		text += " on link " + one.GetLink()
	} else if len(one.GetTargets()) > 0 {
		text += " on " + format.Some(one.GetTargets(), namedInAlert)
	}
	if one.GetPeakBitsPerSecond() > 0 {
		text += ", peak " + format.Rate(one.GetPeakBitsPerSecond())
	}
	return text
}

// responseWords says what was done about an incident. It is also true after the end, when Alertmanager shows it again.
func responseWords(one *pb.Incident) string {
	switch {
	case one.GetUndelivered():
		return "The rules reached no router."
	case one.GetMitigated() != nil:
		return "Rules were announced: " + format.Some(one.GetMitigations(), namedInAlert) + "."
	case one.GetObserveMode():
		return "No rule was announced (observe mode)."
	default:
		return "No rule was announced."
	}
}

// incidentOutcome describes an incident that has ended, or was marked.
func incidentOutcome(one *pb.Incident) string {
	end := "It was marked as not an attack."
	if !one.GetMark().GetNotAnAttack() {
		end = fmt.Sprintf("It lasted from %s to %s.", clock(one.GetBegan().AsTime()), clock(incident.End(one).AsTime()))
	}
	return fmt.Sprintf("%s: %s. %s %s", victimOf(one), attackWords(one), end, responseWords(one))
}
