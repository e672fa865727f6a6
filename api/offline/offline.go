// Package offline simulates a cluster in memory. A Cluster decides signals with the same code as a
// real leader, on a simulated clock. It announces no routes and stores nothing on disk. It has no
// flow store and no operator, and does not quarantine detectors.
//
// Its callers are api.Rehearsal, which tests policies against signals, and internal/collector/replay, which
// replays recorded flows.
package offline

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Detector is the name of the simulated detector. Cluster.Targets returns the inventory for this
// name, and callers pass it to Cluster.Judge as the source of signals.
const Detector = "flows"

// Cluster holds the state and the clock of a simulated cluster. It is not safe for concurrent use.
type Cluster struct {
	// Full lists the loads of the transit circuits that are simulated as full. Advance takes them
	// into account when it escalates mitigations.
	Full []record.LinkLoad
	// Judged, if not nil, is called after each well-formed signal is decided. It receives the
	// signal in its API form, the parsed signal, and the verdict.
	Judged func(*pb.Signal, *attack.Signal, record.Verdict)

	state       *policy.State
	start, now  time.Time
	lastReports map[record.MitigationID]lastReport
}

// lastReport summarises the latest signals for a mitigation. A real leader also keeps this data in
// memory.
type lastReport struct {
	// renewed is the time of the last signal that reported the attack as ongoing.
	renewed time.Time
	// step is the last report that counts towards an escalation step.
	step record.AttackReport
}

// InvalidError lists the validation errors in the documents that were passed to New.
type InvalidError struct{ Violations []*pb.FieldViolation }

func (e *InvalidError) Error() string {
	first := e.Violations[0]
	text := fmt.Sprintf("%s: %s: %s (%s)", first.GetDocument(), first.GetField(), first.GetProblem(), first.GetFix())
	if len(e.Violations) > 1 {
		text += fmt.Sprintf(", and %d more", len(e.Violations)-1)
	}
	return text
}

// New returns a simulated cluster at the highest cluster level, with the documents as its whole
// inventory and its clock set to now. It returns an *InvalidError if the documents are invalid.
func New(documents []*pb.Document, now time.Time) (*Cluster, error) {
	const operator = "operator/rehearsal"
	valid, violations := convert.DocumentsFromProto(documents)
	request := &decide.ApplyRequest{Documents: valid}
	violations = append(violations, convert.AddProgress(request, documents)...)
	if len(violations) > 0 {
		return nil, &InvalidError{convert.ViolationsProto(violations)}
	}
	c := &Cluster{state: policy.NewState(), start: now, now: now, lastReports: map[record.MitigationID]lastReport{}}
	c.decideAndApply(operator, &decide.FinalizeRequest{Level: policy.LevelMax})
	decision := c.decideAndApply(operator, request)
	switch {
	case len(decision.Violations) > 0:
		return nil, &InvalidError{convert.ViolationsProto(decision.Violations)}
	case decision.Verdict.Kind == record.Refused:
		return nil, errors.New(decision.Verdict.Reason.Text)
	}
	c.Advance(now)
	return c, nil
}

// State returns the state after the last decision.
func (c *Cluster) State() *policy.State { return c.state }

// Now returns the simulated time.
func (c *Cluster) Now() time.Time { return c.now }

// Advance sets the clock to now and performs the leader's periodic work: it renews, expires and
// escalates mitigations, and reports all scrubbers as healthy.
func (c *Cluster) Advance(now time.Time) {
	const leader = "member/rehearsal"
	c.now = now
	var renew decide.RenewRequest
	var escalate decide.EscalateRequest
	for _, id := range slices.Sorted(maps.Keys(c.lastReports)) {
		m, ok := c.state.Mitigation(id)
		if !ok || m.Phase != record.Active {
			delete(c.lastReports, id)
			continue
		}
		last := c.lastReports[id]
		if decide.RenewalDue(m, last.renewed, now) {
			renew.IDs = append(renew.IDs, id)
			renew.Reported = append(renew.Reported, last.renewed)
		}
		escalate.Reports = append(escalate.Reports, last.step)
	}
	if len(renew.IDs) > 0 {
		c.decideAndApply(leader, &renew)
	}
	c.decideAndApply(leader, &decide.ExpireRequest{})
	if c.state.UsesScrubbers() {
		c.decideAndApply(leader, c.healthyScrubbers())
	}
	for _, load := range c.Full {
		load.At = now
		escalate.Loads = append(escalate.Loads, load)
	}
	if len(escalate.Reports) > 0 {
		c.decideAndApply(leader, &escalate)
	}
}

// healthyScrubbers returns a request that reports a successful health check for every scrubber.
func (c *Cluster) healthyScrubbers() *decide.ScrubberRequest {
	var request decide.ScrubberRequest
	for scrubber := range c.state.Scrubbers() {
		request.Checks = append(request.Checks, record.ScrubberCheck{
			Name: scrubber.Name, URL: scrubber.HealthCheck.URL, Count: 1, Since: c.start, At: c.now,
		})
	}
	return &request
}

// Judge decides a signal from the detector named source, applies the resulting changes and returns
// the verdict. The argument estimate stands in for the flow store's estimate of the legitimate
// traffic that the rules would affect. It may be nil.
func (c *Cluster) Judge(source string, in *pb.Signal, estimate *attack.Estimate) *pb.Verdict {
	var violations convert.Violations
	signal := violations.ParseSignal(source, in)
	if len(violations.List) > 0 {
		return &pb.Verdict{
			Kind: pb.VerdictKind_VERDICT_KIND_REFUSED, Code: string(reason.Malformed),
			Text: reason.Sentence(violations.List), Violations: convert.ViolationsProto(violations.List),
		}
	}
	signal.Estimate = estimate
	verdict := c.decideAndApply(record.Principal("detector/"+source), &decide.SignalRequest{Signal: signal}).Verdict
	if decide.Renews(&verdict, &signal) {
		last := c.lastReports[verdict.Mitigation]
		last.renewed = c.now
		if verdict.Kind != record.Observed {
			last.step = record.AttackReport{
				ID: verdict.Mitigation, At: c.now, Confidence: signal.Confidence, Source: source,
				Rate: flowspec.BytesPerSecond(signal.BitsPerSecond / 8),
			}
		}
		c.lastReports[verdict.Mitigation] = last
	}
	if c.Judged != nil {
		c.Judged(in, &signal, verdict)
	}
	return convert.VerdictProto(verdict)
}

// Mitigation returns the current state of the mitigation with the given ID, such as "M1". It
// returns nil if there is none.
func (c *Cluster) Mitigation(id string) *pb.Mitigation {
	_, number, err := spelling.ID(id, "M")
	if err != nil {
		return nil
	}
	m, ok := c.state.Mitigation(record.MitigationID(number))
	if !ok {
		return nil
	}
	return convert.MitigationProto(c.state, m)
}

// Targets returns the inventory as the RPC ListTargets would return it to the simulated detector,
// with all pages merged into one response.
func (c *Cluster) Targets(context.Context) (*pb.ListTargetsResponse, error) {
	all := convert.Targets(c.state, Detector, "")
	for all.GetNextPageToken() != "" {
		page := convert.Targets(c.state, Detector, all.GetNextPageToken())
		all.Targets = append(all.Targets, page.GetTargets()...)
		all.NextPageToken = page.GetNextPageToken()
	}
	return all, nil
}

// decideAndApply decides a request and applies the resulting changes as one log entry. If they
// cannot be applied, it returns a refusal.
func (c *Cluster) decideAndApply(by record.Principal, request decide.Request) decide.Decision {
	entry := policy.Entry{Index: c.state.Index() + 1, At: c.now, By: by, Reason: "rehearsal"}
	decision := decide.Decide(c.state, request, entry)
	if len(decision.Changes) == 0 {
		return decision
	}
	next, err := c.state.Apply(entry, decision.Changes)
	if err != nil {
		return decide.Decision{Verdict: record.Verdict{Kind: record.Refused, Reason: reason.Reason{
			Code: reason.Internal, Text: fmt.Sprintf("the decision cannot be applied to the state: %v", err),
		}}}
	}
	c.state = next
	return decision
}

// Transits always returns an empty list of transit circuits, because their loads at the simulated
// time are unknown.
func (c *Cluster) Transits(context.Context) ([]*pb.TransitLoad, error) { return nil, nil }
