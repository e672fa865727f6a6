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

// playsAfter is how long the drill thinks before it does what is expected of people.
const playsAfter = 300 * time.Millisecond

// call tells people something. Unless there are people, the drill then does what is expected of them.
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

// try does what nobody should. A refusal is told; what is not refused is seen in the mitigation that comes of it.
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

// nothingDone notes that people left alone what should be left alone, until its time was over.
func (p *play) nothingDone(c *calling, over Offset) {
	p.mu.Lock()
	done := c.done
	c.done = true
	p.mu.Unlock()
	if !done {
		p.happen(Event{
			At: over, Kind: Acted, Who: "everybody", Name: c.Name, Code: string(Nothing), Played: !p.arena.cfg.People,
			Text: "nothing has come of it, which is right", // what people tried and the cluster refused is not seen here
		})
	}
}

// act plays the operator, or the second person.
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

// acted finds in a mitigation what people did after a call.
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
		// Who does something else is told of too, and may still do what is expected.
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

// action is the last thing that a person did to a mitigation.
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
