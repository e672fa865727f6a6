package controller

import (
	"context"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
)

// Preview decides a command on this node's state and changes nothing. The index is that of the state. A new cluster has no level yet, and
// previews nothing.
func (c *Controller) Preview(_ context.Context, cmd Command) (decide.Decision, policy.Index, error) {
	s := c.State()
	if s.Index() == 0 {
		return decide.Decision{}, 0, c.notLeader()
	}
	now, _ := c.tracker.resume(s, c.deps.Elapsed())
	e := cmd.entry(s.Index()+1, now)
	if a, ok := cmd.Request.(*decide.ApproveRequest); ok && a.Mitigation != 0 {
		cp := *a
		if cp.Report = (&policy.AttackReport{ID: a.Mitigation}); c.running.Load() != nil {
			cp.Report.At = c.running.Load().decider.heard.last(a.Mitigation)
		}
		cp.Loads = c.loads.since(now.Add(-LoadsRemembered))
		cmd.Request = &cp
	}
	err := c.fits(cmd.Request, s)
	if err == nil {
		cmd, err = c.judged(cmd, s)
	}
	if err != nil {
		return refusal(reason.TooLarge, err), s.Index(), nil
	}
	d := decide.Decide(s, cmd.Request, e)
	if _, isApply := cmd.Request.(*decide.ApplyRequest); isApply && len(d.Changes) > 0 { // with what becomes of mitigations it may be more than one entry takes
		digest, err := decide.RequestDigest(cmd.Request)
		if err != nil {
			return decide.Decision{}, 0, err
		}
		plan := d.Plan
		if d, err = newBatch(c.log, c.packer, s, now, newMemory()).carryOut(cmd, digest, d); err != nil {
			return decide.Decision{}, 0, err
		}
		d.Plan = plan
	}
	return d, s.Index(), nil
}

const (
	// manyDocuments is how many an apply has that takes long to judge.
	manyDocuments = 5000
	// maxJudged is how often the documents of one write are judged when others change meanwhile.
	maxJudged = 3
)

// fits fails with ErrTooLarge if r has many documents that do not fit into one entry. It takes less time than all else that is done with them.
func (c *Controller) fits(r decide.Request, s *policy.State) error {
	apply, ok := r.(*decide.ApplyRequest)
	if !ok {
		return nil
	}
	changes := apply.Changes(s)
	if len(changes) <= manyDocuments {
		return nil
	}
	return codec.Fits(s.Level(), changes)
}

// judged returns cmd with its documents, if it has any, judged on s and packed, so that the decider, for which signals wait, need not do it.
// It fails with ErrTooLarge if they do not fit into one entry.
func (c *Controller) judged(cmd Command, s *policy.State) (Command, error) {
	n := 0 // how many documents it has, and removes
	switch r := cmd.Request.(type) {
	case *decide.ApplyRequest:
		n, cmd.Request = len(r.Documents), r.Validated(s)
	case *decide.ApproveRequest:
		o, ok := s.Order(r.Order)
		if !ok || o.Kind != policy.OrderApply {
			return cmd, nil
		}
		n, cmd.Request = len(o.Documents), r.Validated(s)
	default:
		return cmd, nil
	}
	d := decide.Decide(s, cmd.Request, cmd.entry(s.Index()+1, s.At()))
	if d.Plan != nil {
		n += len(d.Plan.Removed)
	}
	if n > manyDocuments {
		cmd.judgedOn = s
	}
	if cmd.packed = codec.PackDocuments(s, d.Changes); cmd.packed == nil {
		return cmd, nil
	}
	return cmd, cmd.packed.Fits()
}
