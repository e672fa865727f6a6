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

// seen is what is known of a mitigation.
type seen struct {
	phase   string
	events  int // of its history, that were told
	decided bool
}

// watchMitigations follows what the cluster decides. It asks one node after the other, since some of them may be dead, and
// leaves out what is older than what it has heard already: a node that no longer writes its log goes on answering. The times
// are those of the cluster's log.
func (p *play) watchMitigations(ctx context.Context) {
	known := map[string]*seen{}
	t := time.NewTicker(lookEvery)
	defer t.Stop()
	newest := uint64(0)        // index in the log
	left := len(p.arena.nodes) // to be asked when ctx has ended: what was decided a moment ago is told as well
	for at := 0; left > 0; at++ {
		ask, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		r, err := p.arena.nodes[at%len(p.arena.nodes)].Mitigations.List(ask, &pb.ListRequest{IncludeOver: true, Limit: 500})
		cancel()
		if err == nil && r.GetRead().GetIndex() >= newest {
			newest = r.GetRead().GetIndex()
			for _, m := range slices.Backward(r.GetMitigations()) {
				p.follow(m, known)
			}
		}
		select {
		case <-ctx.Done():
			left--
		case <-t.C:
		}
	}
}

func (p *play) offset(t *timestamppb.Timestamp) Offset { return Offset(t.AsTime().Sub(p.began)) }

// follow tells what is new about a mitigation.
func (p *play) follow(m *pb.Mitigation, known map[string]*seen) {
	if m.GetCreated().AsTime().Before(p.began) {
		return
	}
	if m.GetPhase() != "pending" {
		p.wants(m.GetId(), m.GetRules())
	}
	if m.GetEnd() == "superseded" && m.GetEndedAt().AsTime().Equal(m.GetCreated().AsTime()) {
		return // many hosts, reported at once, became one prefix in the same decision
	}
	k := known[m.GetId()]
	if k == nil {
		k = &seen{}
		known[m.GetId()] = k
		if p.scenario.Detector == Flows && m.GetSource() != "" { // its signals show only in what they start
			p.happen(Event{At: p.offset(m.GetCreated()), Kind: Signalled, Who: Flows.words(), Targets: m.GetTargets(), Text: m.GetReason()})
		}
	}
	p.tellDecision(m, k)
	for _, h := range m.GetHistory()[min(k.events, len(m.GetHistory())):] {
		k.events++
		if h.GetWhat() != "started" && h.GetWhat() != "ended" && h.GetWhat() != "asked" {
			p.happen(Event{At: p.offset(h.GetAt()), Kind: Noted, Who: h.GetBy(), Mitigation: m.GetId(), Text: m.GetId() + " " + h.GetWhat() + ": " + h.GetText()})
		}
	}
	if m.GetPhase() == "over" && k.phase != "over" {
		p.happen(Event{At: p.offset(m.GetEndedAt()), Kind: Removed, Who: m.GetEndedBy(), Mitigation: m.GetId(), Text: m.GetId() + " is over: " + m.GetEnd()})
	}
	k.phase = m.GetPhase()
	p.acted(m)
}

// tellDecision tells, once each, that a mitigation is asked for and that it is decided.
func (p *play) tellDecision(m *pb.Mitigation, k *seen) {
	who, what := who(m), fmt.Sprintf("%s, %s", actionWord(m.GetAction()), strings.Join(m.GetRules(), "; "))
	e := Event{At: p.offset(m.GetCreated()), Who: who, Mitigation: m.GetId(), Targets: m.GetTargets(), Code: m.GetReasonCode()}
	if m.GetPhase() == "pending" && k.phase == "" {
		e.Kind, e.Text = Asked, m.GetId()+" awaits approval: "+what
		p.happen(e)
	}
	inEffect := m.GetPhase() == "active" || m.GetPhase() == "ending"
	endedWithRules := m.GetPhase() == "over" && len(m.GetRules()) > 0
	if (inEffect || endedWithRules) && !k.decided {
		k.decided = true
		if m.GetApprovedAt() != nil {
			e.At = p.offset(m.GetApprovedAt())
		}
		e.Rules = m.GetRules()
		e.Kind, e.Text = Decided, "decides "+m.GetId()+": "+what
		p.happen(e)
	}
}

// who decided.
func who(m *pb.Mitigation) string {
	if m.GetOrigin() == "operator" {
		return m.GetBy()
	}
	return "policy " + m.GetPolicy()
}

func actionWord(a *pb.Action) string {
	switch {
	case a.GetDiscard():
		return "discard"
	case a.GetRate() != "":
		return "rate " + a.GetRate()
	case a.GetRtbh():
		return "blackhole"
	default:
		return "another action"
	}
}
