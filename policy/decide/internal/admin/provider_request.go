package admin

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// maxAuditedFilters is the number of a request's filters that its audit record lists. A request for
// filters has no more.
const maxAuditedFilters = 100

// AskProviderRequest queues a message to the provider of a transit circuit. The leader delivers it.
type AskProviderRequest struct {
	Upstream string `level:"9"`
	// Remove and Text have the same meaning as in record.ProviderRequest.
	Remove bool   `level:"9"`
	Text   string `level:"9"`
}

// IsRequest marks the type as a request.
func (*AskProviderRequest) IsRequest() {}

// ProviderDeliveries returns a pending delivery for each recipient of an upstream's requests.
func ProviderDeliveries(u *inventory.Upstream) []record.ProviderDelivery {
	var out []record.ProviderDelivery
	for _, address := range u.RequestTo {
		out = append(out, record.ProviderDelivery{To: address})
	}
	if u.RequestWebhook != "" {
		out = append(out, record.ProviderDelivery{To: u.RequestWebhook, Webhook: true})
	}
	return out
}

// DecideAskProvider evaluates an AskProviderRequest. It abandons the pending deliveries of earlier
// requests of the other kind, because filters must not arrive after the request to remove them, or the
// reverse.
func DecideAskProvider(s *policy.State, r *AskProviderRequest, e policy.Entry) decision.Decision {
	u, ok := s.Upstream(r.Upstream)
	if !ok {
		return decision.Refusef(reason.UnknownUpstream, "there is no upstream %q", inventory.Clip(r.Upstream))
	}
	// A request is kept for longer than the result of its write.
	if earlier, ok := s.ProviderRequestOf(u.Name, e.RequestID); ok {
		return decision.Observef(reason.NothingToDo, 0, "this is request %d to %s, which is not sent again", earlier.Number, u.Name)
	}
	if !u.TakesRequests() {
		return decision.Refusef(reason.CannotAskProvider, "upstream %s names no recipient: "+
			"send the request yourself, and write request_to or request_webhook in its document for the next time", u.Name)
	}
	request := record.ProviderRequest{
		Upstream: u.Name, Number: 1, RequestID: string(e.RequestID), By: e.By, Queued: e.At,
		Remove: r.Remove, Text: r.Text, Deliveries: ProviderDeliveries(u),
	}
	var d decision.Decision
	for _, earlier := range s.ProviderRequests(u.Name) {
		request.Number = earlier.Number + 1
		if earlier.Remove != r.Remove && slices.ContainsFunc(earlier.Deliveries, record.ProviderDelivery.IsPending) {
			d.Changes = append(d.Changes, &policy.PutProviderRequest{Request: superseded(*earlier, e)})
		}
	}
	summary := fmt.Sprintf("request %d to %s is queued for %s", request.Number, u.Name, reason.List(request.Deliveries, record.ProviderDelivery.Recipient))
	subject, _ := request.SubjectAndBody()
	filters := request.Filters()
	lines := append([]string{summary, subject}, filters[:min(len(filters), maxAuditedFilters)]...)
	d.Changes = append(d.Changes, &policy.PutProviderRequest{Request: request}, &policy.NoteDifferences{Lines: lines})
	d.Verdict = record.Verdict{Kind: record.Merged, Reason: reason.ProviderAsked.Textf("%s", summary)}
	return d
}

// superseded returns r with its pending deliveries abandoned.
func superseded(r record.ProviderRequest, e policy.Entry) record.ProviderRequest {
	r.Deliveries = slices.Clone(r.Deliveries)
	for i, d := range r.Deliveries {
		if d.IsPending() {
			r.Deliveries[i] = record.ProviderDelivery{To: d.To, Webhook: d.Webhook, Problem: "a later request has replaced it", Failed: e.At, Abandoned: true}
		}
	}
	return r
}

// ProviderDeliveryRequest records the outcome of the leader's attempt to deliver a request to one
// recipient.
type ProviderDeliveryRequest struct {
	Upstream string `level:"9"`
	Number   uint32 `level:"9"`
	Delivery uint32 `level:"9"` // index among the request's deliveries
	// Problem is empty if the request was accepted.
	Problem string `level:"9"`
	// Abandon is true if there will be no further attempt.
	Abandon bool `level:"9"`
}

// IsRequest marks the type as a request.
func (*ProviderDeliveryRequest) IsRequest() {}

// DecideProviderDelivery evaluates a ProviderDeliveryRequest. An acceptance counts even if the
// delivery was abandoned during the attempt.
func DecideProviderDelivery(s *policy.State, r *ProviderDeliveryRequest, e policy.Entry) decision.Decision {
	stored, ok := s.ProviderRequest(r.Upstream, r.Number)
	if !ok || int(r.Delivery) >= len(stored.Deliveries) {
		return decision.Observef(reason.NothingToDo, 0, "there is no such delivery")
	}
	request := *stored
	request.Deliveries = slices.Clone(stored.Deliveries)
	d := &request.Deliveries[r.Delivery]
	var summary string
	switch {
	case d.IsAccepted(), d.Abandoned && r.Problem != "":
		return decision.Observef(reason.NothingToDo, 0, "the delivery has already ended")
	case r.Problem == "":
		*d = record.ProviderDelivery{To: d.To, Webhook: d.Webhook, Accepted: e.At}
		summary = fmt.Sprintf("request %d to %s was accepted for %s", r.Number, r.Upstream, d.Recipient())
	default:
		*d = record.ProviderDelivery{To: d.To, Webhook: d.Webhook, Problem: r.Problem, Failed: e.At, Abandoned: r.Abandon}
		summary = fmt.Sprintf("request %d to %s was not delivered to %s: %s", r.Number, r.Upstream, d.Recipient(), r.Problem)
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Merged, Reason: reason.ProviderAsked.Textf("%s", summary)},
		Changes: []policy.Change{&policy.PutProviderRequest{Request: request}, &policy.NoteDifferences{Lines: []string{summary}}},
	}
}
