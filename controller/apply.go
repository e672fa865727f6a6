package controller

import (
	"context"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// Preview evaluates a command against this node's State without changing anything, and returns the
// decision and the index of that State. It fails on a new cluster that has no entries, because the
// cluster level (the version of the log format) is not known yet.
func (c *Controller) Preview(_ context.Context, cmd Command) (decide.Decision, record.Index, error) {
	s := c.State()
	if s.Level() < policy.LevelMin { // No leader has set or raised the level yet.
		return decide.Decision{}, 0, c.notLeaderError()
	}
	now, _ := c.tracker.resumeLogTime(s, c.deps.Elapsed())
	e := c.loads.withOutboundFlowCheck(cmd.entry(s.Index()+1, now))
	if a, ok := cmd.Request.(*decide.ApproveRequest); ok && a.Mitigation != 0 {
		cp := *a
		cp.Report = (&record.AttackReport{ID: a.Mitigation})
		if c.runtime.Load() != nil {
			cp.Report.At = c.runtime.Load().decider.reportTimes.LastReportTime(a.Mitigation)
		}
		cp.Loads = c.loads.measuredSince(now.Add(-LoadsRemembered))
		cmd.Request = &cp
	}
	err := c.checkApplySize(cmd.Request, s)
	if err == nil {
		cmd, err = c.prevalidateCommand(cmd, s)
	}
	if err != nil {
		return refusedDecision(reason.TooLarge, err), s.Index(), nil
	}
	d := decide.Decide(s, cmd.Request, e)
	if _, isApply := cmd.Request.(*decide.ApplyRequest); isApply && len(d.Changes) > 0 {
		// The documents fit into one log entry, but together with the mitigation changes that they
		// cause, they may not.
		digest, err := decide.RequestDigest(cmd.Request)
		if err != nil {
			return decide.Decision{}, 0, err
		}
		plan := d.Plan
		if d, err = newBatch(c.log, c.packer, s, now, schedule.NewCache()).addDecision(cmd, digest, d); err != nil {
			return decide.Decision{}, 0, err
		}
		d.Plan = plan
	}
	return d, s.Index(), nil
}

const (
	// largeApplyThreshold is the number of documents above which an ApplyRequest counts as large,
	// and so as slow to validate.
	largeApplyThreshold = 5000
	// maxValidationAttempts limits how often Write validates the documents of one request when
	// concurrent writes keep changing the stored documents.
	maxValidationAttempts = 3
)

// checkApplySize returns ErrTooLarge if r is an ApplyRequest with more than largeApplyThreshold
// changes that do not fit into one log entry. The check is cheaper than validating or hashing the
// documents.
func (c *Controller) checkApplySize(r decide.Request, s *policy.State) error {
	apply, ok := r.(*decide.ApplyRequest)
	if !ok {
		return nil
	}
	changes := apply.Changes(s)
	if len(changes) <= largeApplyThreshold {
		return nil
	}
	return codec.Fits(changes)
}

// prevalidateCommand validates the documents of cmd, if any, against the State s, and returns cmd
// with the documents already encoded. Doing this work in the decider would delay signals. It
// returns ErrTooLarge if the documents do not fit into one log entry.
func (c *Controller) prevalidateCommand(cmd Command, s *policy.State) (Command, error) {
	n := 0 // documents applied or removed
	switch r := cmd.Request.(type) {
	case *decide.ApplyRequest:
		n, cmd.Request = len(r.Documents), r.Validated(s)
	case *decide.ApproveRequest:
		o, ok := s.Order(r.Order)
		if !ok || o.Kind != record.OrderApply {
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
	if n > largeApplyThreshold {
		cmd.validatedOn = s
	}
	cmd.packed = codec.PackDocuments(s, d.Changes)
	if cmd.packed == nil {
		return cmd, nil
	}
	return cmd, cmd.packed.Fits()
}
