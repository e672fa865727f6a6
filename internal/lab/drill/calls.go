package drill

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// simulatedReactionDelay is how long the drill waits after a call before it acts in place of an
// operator.
const simulatedReactionDelay = 300 * time.Millisecond

// runCallStep records a call to the operators. If there are no human participants, it then performs
// the expected action itself. If no action is expected, it waits until the call's deadline.
func (p *scenarioRun) runCallStep(ctx context.Context, c *CallStep) error {
	called := &pendingCall{CallStep: c, at: time.Now()}
	p.mu.Lock()
	p.calls = append(p.calls, called)
	p.mu.Unlock()
	at := p.elapsed()
	p.recordEvent(Event{At: at, Kind: Called, Who: c.Who, Name: c.Name, Text: c.Says})
	if c.Expect == Nothing {
		if err := p.attemptForbiddenStart(ctx, c); err != nil {
			return err
		}
		over := at + Offset(c.Within)
		if err := sleep.For(ctx, time.Duration(over-p.elapsed())); err != nil {
			return err
		}
		p.recordNoAction(called, over)
		return nil
	}
	if p.testbed.cfg.People {
		return nil
	}
	if err := sleep.For(ctx, simulatedReactionDelay); err != nil {
		return err
	}
	if err := p.performExpectedAction(ctx, c); err != nil {
		return fmt.Errorf("cannot perform the expected operator action (%s): %w", c.Expect, err)
	}
	return nil
}

// mitigationAction returns the action of the mitigation that the call asks for.
func (c *CallStep) mitigationAction() *pb.Action {
	return &pb.Action{Discard: c.Upstream == "", Upstream: c.Upstream}
}

// attemptForbiddenStart tries to start a mitigation for c.On as a careless operator would, if
// c.Tried is set and there are no human participants. It records a refusal as an event. If the
// cluster accepts the request, the resulting mitigation appears in the record instead.
func (p *scenarioRun) attemptForbiddenStart(ctx context.Context, c *CallStep) error {
	if !c.Tried || p.testbed.cfg.People {
		return nil
	}
	attempt := "discard everything to " + c.On
	if c.Upstream != "" {
		attempt = fmt.Sprintf("hand %s to %s", c.On, c.Upstream)
	}
	_, err := p.testbed.operator.Mitigations.Start(ctx, &pb.StartRequest{
		RequestId: newID(), Reason: "hasty operator action: " + c.Says, Targets: []string{c.On}, Action: c.mitigationAction(),
	})
	if s := status.Convert(err); s.Code() == codes.FailedPrecondition {
		p.recordEvent(Event{At: p.elapsed(), Kind: Noted, Who: "an operator in a hurry", Played: true, Text: fmt.Sprintf("tries to %s, and is refused: %s", attempt, s.Message())})
		return nil
	}
	return err
}

// recordNoAction records that the operators correctly did nothing until the call's deadline, unless
// an action has already been recorded.
func (p *scenarioRun) recordNoAction(c *pendingCall, deadline Offset) {
	p.mu.Lock()
	done := c.done
	c.done = true
	p.mu.Unlock()
	if !done {
		p.recordEvent(Event{
			At: deadline, Kind: Acted, Who: "everybody", Name: c.Name, Code: string(Nothing), Played: !p.testbed.cfg.People,
			// Attempts that the cluster refused are not visible here.
			Text: "no action was taken, as expected",
		})
	}
}

// performExpectedAction performs the action that the call expects, in place of an operator or
// approver.
func (p *scenarioRun) performExpectedAction(ctx context.Context, c *CallStep) error {
	reason := fmt.Sprintf("%s called: %s", c.Who, c.Says)
	if c.Expect == StartMitigation {
		_, err := p.testbed.operator.Mitigations.Start(ctx, &pb.StartRequest{
			RequestId: newID(), Reason: reason, Targets: []string{c.On}, Match: c.Match, Action: c.mitigationAction(),
		})
		return err
	}
	r, err := p.testbed.operator.Mitigations.List(ctx, &pb.ListRequest{})
	if err != nil {
		return err
	}
	for _, m := range r.GetMitigations() {
		if !prefixesOverlap(m.GetTargets(), []string{c.On}) {
			continue
		}
		switch c.Expect {
		case Withdraw:
			_, err = p.testbed.operator.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: newID(), Reason: reason, Id: m.GetId()})
		case Approve:
			_, err = p.testbed.admin.Approvals.Approve(ctx, &pb.ApproveRequest{RequestId: newID(), Reason: reason, Id: m.GetId()})
		case Reject:
			_, err = p.testbed.admin.Approvals.Reject(ctx, &pb.RejectRequest{RequestId: newID(), Reason: reason, Id: m.GetId()})
		default:
		}
		return err
	}
	return fmt.Errorf("there is no mitigation for %s", c.On)
}

// recordOperatorActions records the last operator action on m as a response to each earlier call
// about the same addresses.
func (p *scenarioRun) recordOperatorActions(m *pb.Mitigation) {
	p.mu.Lock()
	calls := p.calls
	p.mu.Unlock()
	for _, c := range calls {
		if !prefixesOverlap(m.GetTargets(), []string{c.On}) {
			continue
		}
		kind, by, at := lastOperatorAction(m)
		if kind == "" || at.Before(c.at) {
			continue
		}
		// A wrong action is recorded too, but the call stays open for the expected action.
		actionKey := m.GetId() + " " + string(kind)
		p.mu.Lock()
		alreadyRecorded := c.done || slices.Contains(c.recordedActions, actionKey)
		if !alreadyRecorded {
			c.recordedActions = append(c.recordedActions, actionKey)
			c.done = c.Expect == Nothing || kind == c.Expect
		}
		p.mu.Unlock()
		if !alreadyRecorded {
			p.recordEvent(Event{
				At: Offset(at.Sub(p.began)), Kind: Acted, Who: by, Name: c.Name, Code: string(kind), Mitigation: m.GetId(),
				Played: !p.testbed.cfg.People, Text: fmt.Sprintf("%s %s", actionVerb(kind), m.GetId()),
			})
		}
	}
}

// lastOperatorAction returns the last action that a person performed on m, with the person's
// identity and the time. The action is empty if there was none.
func lastOperatorAction(m *pb.Mitigation) (Action, string, time.Time) {
	switch {
	case m.GetEnd() == "withdrawn":
		return Withdraw, m.GetEndedBy(), m.GetEndedAt().AsTime()
	case m.GetEnd() == "rejected":
		return Reject, m.GetEndedBy(), m.GetEndedAt().AsTime()
	case m.GetApprovedAt() != nil:
		return Approve, m.GetApprovedBy(), m.GetApprovedAt().AsTime()
	case m.GetOrigin() == "operator":
		return StartMitigation, m.GetBy(), m.GetCreated().AsTime()
	default:
		return "", "", time.Time{}
	}
}

func actionVerb(a Action) string {
	switch a {
	case Withdraw:
		return "withdraws"
	case Approve:
		return "approves"
	case Reject:
		return "rejects"
	default:
		return "starts"
	}
}
