package drill

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// mitigationProgress tracks which changes of a mitigation have already been recorded as events.
type mitigationProgress struct {
	phase   string
	events  int // number of history entries processed
	decided bool
}

// watchMitigations records the cluster's decisions, with the timestamps of the cluster's log, until
// ctx is done. It polls the controllers in turn, because some may be down. It ignores a response
// with a lower log index than an earlier one, because a node that can no longer write its log still
// responds.
func (p *scenarioRun) watchMitigations(ctx context.Context) {
	known := map[string]*mitigationProgress{}
	t := time.NewTicker(pollInterval)
	defer t.Stop()
	newest := uint64(0) // highest raft log index seen
	// After ctx is done, each controller is polled about once more, so that the latest decisions
	// are recorded too.
	left := len(p.testbed.nodes)
	for at := 0; left > 0; at++ {
		ask, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		r, err := p.testbed.nodes[at%len(p.testbed.nodes)].Mitigations.List(ask, &pb.ListRequest{IncludeOver: true, Limit: 500})
		cancel()
		if err == nil && r.GetRead().GetIndex() >= newest {
			newest = r.GetRead().GetIndex()
			for _, m := range slices.Backward(r.GetMitigations()) {
				p.recordMitigationChanges(m, known)
			}
		}
		select {
		case <-ctx.Done():
			left--
		case <-t.C:
		}
	}
}

func (p *scenarioRun) offsetFromStart(t *timestamppb.Timestamp) Offset {
	return Offset(t.AsTime().Sub(p.began))
}

// recordMitigationChanges records an event for each change of m that has not been recorded yet. The
// map known tracks the recorded changes by mitigation ID. Mitigations that were created before the
// run are ignored.
func (p *scenarioRun) recordMitigationChanges(m *pb.Mitigation, known map[string]*mitigationProgress) {
	if m.GetCreated().AsTime().Before(p.began) {
		return
	}
	if m.GetPhase() != "pending" {
		p.expectRules(m.GetId(), m.GetRules())
	}
	if m.GetEnd() == "superseded" && m.GetEndedAt().AsTime().Equal(m.GetCreated().AsTime()) {
		// Hosts that were reported together were merged into one prefix within the same decision.
		return
	}
	k := known[m.GetId()]
	if k == nil {
		k = &mitigationProgress{}
		known[m.GetId()] = k
		if p.scenario.Detector == Flows && m.GetSource() != "" {
			// The drill sees the built-in detector's signals only through the mitigations that they
			// start.
			p.recordEvent(Event{At: p.offsetFromStart(m.GetCreated()), Kind: Signalled, Who: Flows.description(), Targets: m.GetTargets(), Text: m.GetReason()})
		}
	}
	p.recordDecision(m, k)
	for _, h := range m.GetHistory()[min(k.events, len(m.GetHistory())):] {
		k.events++
		if h.GetWhat() != "started" && h.GetWhat() != "ended" && h.GetWhat() != "asked" {
			p.recordEvent(Event{At: p.offsetFromStart(h.GetAt()), Kind: Noted, Who: h.GetBy(), Mitigation: m.GetId(), Text: m.GetId() + " " + h.GetWhat() + ": " + h.GetText()})
		}
	}
	if m.GetPhase() == "over" && k.phase != "over" {
		p.recordEvent(Event{At: p.offsetFromStart(m.GetEndedAt()), Kind: Removed, Who: m.GetEndedBy(), Mitigation: m.GetId(), Text: m.GetId() + " has ended: " + m.GetEnd()})
	}
	k.phase = m.GetPhase()
	p.recordOperatorActions(m)
}

// recordDecision records that m awaits approval or that it has become active. Each of the two
// events is recorded at most once.
func (p *scenarioRun) recordDecision(m *pb.Mitigation, k *mitigationProgress) {
	who, summary := decisionMaker(m), fmt.Sprintf("%s, %s", describeAction(m.GetAction()), strings.Join(m.GetRules(), "; "))
	e := Event{At: p.offsetFromStart(m.GetCreated()), Who: who, Mitigation: m.GetId(), Targets: m.GetTargets(), Code: m.GetReasonCode()}
	if m.GetPhase() == "pending" && k.phase == "" {
		e.Kind, e.Text = ApprovalRequested, m.GetId()+" awaits approval: "+summary
		p.recordEvent(e)
	}
	inEffect := m.GetPhase() == "active" || m.GetPhase() == "ending"
	endedWithRules := m.GetPhase() == "over" && len(m.GetRules()) > 0
	if (inEffect || endedWithRules) && !k.decided {
		k.decided = true
		if m.GetApprovedAt() != nil {
			e.At = p.offsetFromStart(m.GetApprovedAt())
		}
		e.Rules = m.GetRules()
		e.Kind, e.Text = Decided, "starts "+m.GetId()+": "+summary
		p.recordEvent(e)
	}
}

// decisionMaker returns the identity of the operator who started m, or the name of the policy that
// did.
func decisionMaker(m *pb.Mitigation) string {
	if m.GetOrigin() == "operator" {
		return m.GetBy()
	}
	return "policy " + m.GetPolicy()
}

func describeAction(a *pb.Action) string {
	switch {
	case a.GetDiscard():
		return "discard"
	case a.GetRate() != "":
		return "rate " + a.GetRate()
	case a.GetRtbh():
		return "blackhole"
	case a.GetDivert():
		return "diversion to " + a.GetUpstream()
	default:
		return "another action"
	}
}
