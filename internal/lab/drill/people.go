package drill

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// simulatedReactionDelay is how long the drill waits after a call before it acts in place of an
// operator.
const playsAfter = 300 * time.Millisecond

// runCallStep records a call to the operators. If there are no human participants, it then performs
// the expected action itself. If no action is expected, it waits until the call's deadline.
func (p *play) call(ctx context.Context, c *CallStep) error {
	called := &calling{CallStep: c, at: time.Now()}
	p.mu.Lock()
	p.calls = append(p.calls, called)
	p.mu.Unlock()
	at := p.now()
	p.happen(Event{At: at, Kind: Called, Who: c.Who, Name: c.Name, Text: c.Says})
	if c.Expect == Nothing {
		if err := p.try(ctx, c); err != nil {
			return err
		}
		over := at + Offset(c.Within)
		if err := sleep.For(ctx, time.Duration(over-p.now())); err != nil {
			return err
		}
		p.nothingDone(called, over)
		return nil
	}
	if p.arena.cfg.People {
		return nil
	}
	if err := sleep.For(ctx, playsAfter); err != nil {
		return err
	}
	if err := p.act(ctx, c); err != nil {
		return fmt.Errorf("cannot %s, as was expected of people: %w", c.Expect, err)
	}
	return nil
}

// attemptForbiddenDiscard tries to discard all traffic to c.On as a careless operator would, if
// c.Tried is set and there are no human participants. It records a refusal as an event. If the
// cluster accepts the request, the resulting mitigation appears in the record instead.
func (p *play) try(ctx context.Context, c *CallStep) error {
	if !c.Tried || p.arena.cfg.People {
		return nil
	}
	_, err := p.arena.people.Mitigations.Start(ctx, &pb.StartRequest{
		RequestId: newID(), Reason: "somebody was in a hurry: " + c.Says, Targets: []string{c.On}, Action: &pb.Action{Discard: true},
	})
	if s := status.Convert(err); s.Code() == codes.FailedPrecondition {
		p.happen(Event{At: p.now(), Kind: Noted, Who: "an operator in a hurry", Played: true, Text: fmt.Sprintf("tries to discard everything to %s, and is refused: %s", c.On, s.Message())})
		return nil
	}
	return err
}

// recordNoAction records that the operators correctly did nothing until the call's deadline, unless
// an action has already been recorded.
func (p *play) nothingDone(c *calling, over Offset) {
	p.mu.Lock()
	done := c.done
	c.done = true
	p.mu.Unlock()
	if !done {
		p.happen(Event{
			At: over, Kind: Acted, Who: "everybody", Name: c.Name, Code: string(Nothing), Played: !p.arena.cfg.People,
			// Attempts that the cluster refused are not visible here.
			Text: "nothing has come of it, which is right",
		})
	}
}

// performExpectedAction performs the action that the call expects, in place of an operator or
// approver.
func (p *play) act(ctx context.Context, c *CallStep) error {
	why := fmt.Sprintf("%s called: %s", c.Who, c.Says)
	if c.Expect == StartIt {
		_, err := p.arena.people.Mitigations.Start(ctx, &pb.StartRequest{
			RequestId: newID(), Reason: why, Targets: []string{c.On}, Match: c.Match, Action: &pb.Action{Discard: true},
		})
		return err
	}
	r, err := p.arena.people.Mitigations.List(ctx, &pb.ListRequest{})
	if err != nil {
		return err
	}
	for _, m := range r.GetMitigations() {
		if !overlap(m.GetTargets(), []string{c.On}) {
			continue
		}
		switch c.Expect {
		case Withdraw:
			_, err = p.arena.people.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: newID(), Reason: why, Id: m.GetId()})
		case Approve:
			_, err = p.arena.admin.Approvals.Approve(ctx, &pb.ApproveRequest{RequestId: newID(), Reason: why, Id: m.GetId()})
		case Reject:
			_, err = p.arena.admin.Approvals.Reject(ctx, &pb.RejectRequest{RequestId: newID(), Reason: why, Id: m.GetId()})
		default:
		}
		return err
	}
	return fmt.Errorf("there is no mitigation of %s", c.On)
}

// recordOperatorActions records the last operator action on m as a response to each earlier call
// about the same addresses.
func (p *play) acted(m *pb.Mitigation) {
	p.mu.Lock()
	calls := p.calls
	p.mu.Unlock()
	for _, c := range calls {
		if !overlap(m.GetTargets(), []string{c.On}) {
			continue
		}
		what, by, at := action(m)
		if what == "" || at.Before(c.at) {
			continue
		}
		// A wrong action is recorded too, but the call stays open for the expected action.
		deed := m.GetId() + " " + string(what)
		p.mu.Lock()
		told := c.done || slices.Contains(c.deeds, deed)
		if !told {
			c.deeds = append(c.deeds, deed)
			c.done = c.Expect == Nothing || what == c.Expect
		}
		p.mu.Unlock()
		if !told {
			p.happen(Event{
				At: Offset(at.Sub(p.began)), Kind: Acted, Who: by, Name: c.Name, Code: string(what), Mitigation: m.GetId(),
				Played: !p.arena.cfg.People, Text: fmt.Sprintf("%s %s", verb(what), m.GetId()),
			})
		}
	}
}

// lastOperatorAction returns the last action that a person performed on m, with the person's
// identity and the time. The action is empty if there was none.
func action(m *pb.Mitigation) (Action, string, time.Time) {
	switch {
	case m.GetEnd() == "withdrawn":
		return Withdraw, m.GetEndedBy(), m.GetEndedAt().AsTime()
	case m.GetEnd() == "rejected":
		return Reject, m.GetEndedBy(), m.GetEndedAt().AsTime()
	case m.GetApprovedAt() != nil:
		return Approve, m.GetApprovedBy(), m.GetApprovedAt().AsTime()
	case m.GetOrigin() == "operator":
		return StartIt, m.GetBy(), m.GetCreated().AsTime()
	default:
		return "", "", time.Time{}
	}
}

func verb(a Action) string {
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
