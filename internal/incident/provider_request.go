package incident

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// logProviderRequests copies the requests to the provider of an incident's circuit, and their
// deliveries, into its timeline. It reports whether any of them was new.
func (t *tickPass) logProviderRequests(r *incidentRecord) (added bool) {
	log := func(logged time.Time, text, detail string) {
		at := t.store.localTime(logged)
		isLogged := func(e *pb.IncidentEvent) bool { return e.GetText() == text }
		// A full timeline may have dropped an older event, which must not return.
		if t.now.Sub(at) > ResumeWithin || slices.ContainsFunc(r.timeline, isLogged) {
			return
		}
		when := laterTimestamp(timestamppb.New(at.Add(r.clockAhead)), r.overview.GetBegan())
		r.logEvent(&pb.IncidentEvent{At: when, What: "provider", Text: text, Detail: detail})
		r.needsPromptSave = true
		added = true
	}
	for _, request := range t.state.ProviderRequests(r.overview.GetUpstream()) {
		if !t.store.isRequestOf(r.overview, request) {
			continue
		}
		purpose := "for " + format.Plural(len(request.Filters()), "filter")
		if request.Remove {
			purpose = "to remove the filters"
		}
		name := fmt.Sprintf("request %d", request.Number)
		log(request.Queued, fmt.Sprintf("%s sent the provider %s, %s", request.By, name, purpose), strings.Join(request.Filters(), "; "))
		for _, d := range request.Deliveries {
			switch {
			case d.IsAccepted():
				log(d.Accepted, name+" was accepted for "+d.Recipient(), "")
			case d.Abandoned:
				log(d.Failed, name+" was not delivered to "+d.Recipient(), d.Problem)
			case d.Problem != "":
				log(d.Failed, name+" is delayed on its way to "+d.Recipient(), d.Problem)
			}
		}
	}
	return added
}

// isRequestOf reports whether a request was sent during or after the incident of a circuit. A person
// may see that the circuit is full before its load has been measured.
func (store *Store) isRequestOf(circuit *pb.Incident, r *record.ProviderRequest) bool {
	return circuit.GetBegan().AsTime().Sub(store.localTime(r.Queued)) < fullWindow
}

// adviseSending replaces the advice to pass on a request, in the assessment of a circuit, if tidegate
// can send the request itself. The advice also tells what has become of the last one.
func (t *tickPass) adviseSending(in *pb.Incident, u *inventory.Upstream) {
	a := in.GetAssessment()
	before, found := strings.CutSuffix(a.GetAdvice(), ProviderRequestAdvice(u.Name))
	if !found || !u.TakesRequests() {
		return
	}
	text := "Only the provider can relieve the circuit. Send it the request with:"
	if all := t.state.ProviderRequests(u.Name); len(all) > 0 {
		switch last := all[len(all)-1]; {
		case last.Remove || !t.store.isRequestOf(in, last):
		case last.IsDelivered():
			text = fmt.Sprintf("The provider was sent request %d at %s. Call it. If its filters leave the circuit full, send a new request with:",
				last.Number, timeOfDay(last.Queued, t.now))
		default:
			text = fmt.Sprintf("Request %d has not reached the provider. Call it, or send a new request with:", last.Number)
		}
	}
	advise(a, CallProvider, before+text, providerRequestCommand(u.Name)+" --send")
}

// timeOfDay formats t for a sentence, with the date unless it is recent.
func timeOfDay(t, now time.Time) string {
	if now.Sub(t) > 12*time.Hour {
		return t.UTC().Format("2006-01-02 15:04:05 UTC")
	}
	return t.UTC().Format("15:04:05 UTC")
}

// ProviderProgress describes what has become of the latest request to the provider of an upstream. It
// returns nil if there is none. The load is zero if it is unknown, and the circuit's incident may be
// nil.
func ProviderProgress(s *policy.State, u *inventory.Upstream, load record.LinkLoad, circuit *pb.Incident, now time.Time) *pb.ProviderProgress {
	all := s.ProviderRequests(u.Name)
	if len(all) == 0 {
		return nil
	}
	last := all[len(all)-1]
	out := &pb.ProviderProgress{}
	for _, d := range last.Deliveries {
		out.Delivery = append(out.Delivery, describeDelivery(last, d, now))
	}
	congested := true
	switch {
	case load.At.IsZero() || load.Present(u).Capacity == 0:
		out.Circuit = "It is unknown whether the circuit has recovered, because its load is not measured."
		congested = circuit != nil && circuit.GetEnded() == nil
	case s.Fills(load):
		out.Circuit = "The circuit was full at " + timeOfDay(load.At, now) + "."
	case circuit.GetEnded() == nil && circuit.GetAssessment().GetAction() == CallProvider:
		out.Circuit = "The circuit was not full at " + timeOfDay(load.At, now) + ", but flow samples still show floods."
	default:
		out.Circuit = fmt.Sprintf("The circuit has room: its load was %s at %s.", format.Rate(8*float64(load.Rate)), timeOfDay(load.At, now))
		congested = false
	}
	standing := s.StandingProviderRequests(u.Name)
	out.RemovalDue = len(standing) > 0 && !congested && now.Sub(standing[len(standing)-1].Queued) >= transit.RequestedFor
	hasFailed := func(d record.ProviderDelivery) bool { return d.Problem != "" }
	switch {
	case !last.IsDelivered() && slices.ContainsFunc(last.Deliveries, hasFailed) && now.Sub(last.Queued) < transit.RequestedFor:
		out.Advice = fmt.Sprintf("Request %d has not reached the provider. Call it, and pass on the text by other means.", last.Number)
	case out.GetRemovalDue() && u.TakesRequests():
		out.Command = providerRequestCommand(u.Name) + " --remove --send"
		out.Advice = "The provider may still have the filters that were requested at " + timeOfDay(standing[0].Queued, now) + ". " +
			"Ask it whether the floods have ended, and then have them removed with: " + out.GetCommand()
	}
	return out
}

// describeDelivery returns a sentence about the delivery of a request to one recipient. A mail server
// that has accepted a message may still fail to relay it, so the sentence claims no more than that.
func describeDelivery(r *record.ProviderRequest, d record.ProviderDelivery, now time.Time) string {
	name := fmt.Sprintf("request %d", r.Number)
	if r.Remove {
		name += " (removal)"
	}
	switch {
	case d.IsAccepted() && d.Webhook:
		return fmt.Sprintf("The %s accepted %s at %s.", d.Recipient(), name, timeOfDay(d.Accepted, now))
	case d.IsAccepted():
		return fmt.Sprintf("The mail server accepted %s for %s at %s.", name, d.To, timeOfDay(d.Accepted, now))
	case d.Abandoned:
		return fmt.Sprintf("Could not deliver %s to %s: %s.", name, d.Recipient(), d.Problem)
	case d.Problem != "":
		return fmt.Sprintf("Cannot deliver %s to %s: %s. tidegate keeps trying until %s.",
			name, d.Recipient(), d.Problem, timeOfDay(r.Queued.Add(record.ProviderRequestRetry), now))
	}
	return fmt.Sprintf("No server has accepted %s for %s yet.", name, d.Recipient())
}
