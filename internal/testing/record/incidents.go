package record

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// An incidentLog holds the text of one scenario's incidents and alerts.
type incidentLog struct {
	lineWriter
	incidents aliases
	last      map[string]*pb.Incident // the recorded fields, by the alias of the incident
	firing    map[string]int          // the number of alerts with each description
}

// incidentLog returns the log of the named scenario, which it adds if necessary.
func (r *Record) incidentLog(name string) *incidentLog {
	if r.incidentLogs[name] == nil {
		r.incidentLogs[name] = &incidentLog{
			lineWriter: lineWriter{previous: map[string]fieldValues{}},
			incidents:  aliases{},
			last:       map[string]*pb.Incident{},
		}
	}
	return r.incidentLogs[name]
}

// AddIncidents records the incidents whose status or other decisions have changed since the previous
// call. The function scenarioOf returns the name of the scenario to which a customer belongs.
func (r *Record) AddIncidents(second int, incidents []*pb.Incident, scenarioOf func(customer string) string) {
	// The order of the lines must not depend on the order in which the store lists incidents.
	incidents = slices.SortedFunc(slices.Values(incidents), func(a, b *pb.Incident) int {
		return cmp.Or(cmp.Compare(a.GetCustomer(), b.GetCustomer()), cmp.Compare(a.GetLink(), b.GetLink()),
			cmp.Compare(a.GetId(), b.GetId()))
	})
	for _, incident := range incidents {
		log := r.incidentLog(scenarioOf(incident.GetCustomer()))
		alias := log.incidents.aliasFor("i", incident.GetId())
		if decided := decisionsOf(incident); !proto.Equal(decided, log.last[alias]) {
			log.last[alias] = decided
			log.addMessage(second, alias+" incident", decided)
		}
	}
}

// decisionsOf returns the fields of an incident that decide what an operator is told and whether
// someone is paged. It omits sentences, and figures that change every second.
func decisionsOf(in *pb.Incident) *pb.Incident {
	out := &pb.Incident{
		Kind:                   in.GetKind(),
		Customer:               in.GetCustomer(),
		Link:                   in.GetLink(),
		Infrastructure:         in.GetInfrastructure(),
		State:                  in.GetState(),
		WhyCode:                in.GetWhyCode(),
		Status:                 in.GetStatus(),
		Need:                   in.GetNeed(),
		PagedFor:               in.GetPagedFor(),
		Undelivered:            in.GetUndelivered(),
		HarmedUnderRules:       in.GetHarmedUnderRules(),
		WorstAttackUnmitigated: in.GetWorstAttackUnmitigated(),
	}
	if in.GetEnded() != nil {
		out.Ended = &timestamppb.Timestamp{} // The line's second says when the end was decided.
	}
	if harm := in.GetHarm(); harm != nil {
		out.Harm = &pb.Harm{Cause: harm.GetCause(), Recovering: harm.GetRecovering()}
	}
	if a := in.GetAssessment(); a != nil {
		out.Assessment = &pb.Assessment{Reason: a.GetReason(), Measured: a.GetMeasured(), Action: a.GetAction()}
		if line := a.GetLine(); line != nil {
			out.Assessment.Line = &pb.Line{State: line.GetState(), Source: line.GetSource()}
		}
	}
	return out
}

// AddAlerts records the alerts that have begun ("+") or ended ("-") since the previous call. The
// argument alerts holds the labels of all alerts that are firing. The function scenarioOf returns
// the name of the scenario to which a customer belongs.
func (r *Record) AddAlerts(second int, alerts []map[string]string, scenarioOf func(customer string) string) {
	firing := map[*incidentLog]map[string]int{}
	for _, labels := range alerts {
		log := r.incidentLog(scenarioOf(labels["customer"]))
		if firing[log] == nil {
			firing[log] = map[string]int{}
		}
		firing[log][describeAlert(labels)]++
	}
	for _, log := range r.incidentLogs {
		log.addAlertsMissingFrom(second, "-", log.firing, firing[log])
		log.addAlertsMissingFrom(second, "+", firing[log], log.firing)
		log.firing = firing[log]
	}
}

// addAlertsMissingFrom adds a line for each alert that is in some but not in others.
func (l *incidentLog) addAlertsMissingFrom(second int, sign string, some, others map[string]int) {
	for _, alert := range slices.Sorted(maps.Keys(some)) {
		for range some[alert] - others[alert] {
			fmt.Fprintf(&l.text, "%d alert %s %s\n", second, sign, alert)
		}
	}
}

// describeAlert returns the severity, the name and the victim of an alert. The other labels hold IDs
// that depend on the other scenarios of a run.
func describeAlert(labels map[string]string) string {
	words := []string{labels["severity"], labels["alertname"], labels["customer"], labels["link"]}
	return strings.TrimSpace(strings.Join(words, " "))
}
