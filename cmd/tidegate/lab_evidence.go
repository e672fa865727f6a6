package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// evidenceReporter tells the cluster what the lab's edge router knows of its rules: whichever node answers, under each name
// that the router has.
type evidenceReporter struct{ names []*client.Client }

// newEvidenceReporter returns one for the servers of cfg, with the certificates of role router that lie in its directories.
func newEvidenceReporter(cfg enforcer.ReportingConfig) (*evidenceReporter, error) {
	r := &evidenceReporter{}
	for _, dir := range append([]string{cfg.TLSDir}, cfg.Further...) {
		c, err := client.New(client.Config{Servers: cfg.Servers, TLSDir: dir})
		if err != nil {
			return nil, errors.Join(fmt.Errorf("cannot report evidence: %w", err), r.Close())
		}
		r.names = append(r.names, c)
	}
	return r, nil
}

// Report implements router.Reporter.
func (r *evidenceReporter) Report(ctx context.Context, s *enforcer.Status) error {
	report := &pb.ReportEvidenceRequest{Rules: ruleEvidence(s), Incomplete: evidenceText(s.Problem())}
	var g errgroup.Group
	for _, c := range r.names {
		g.Go(func() error { return c.SendEvidence(ctx, report) })
	}
	return g.Wait()
}

// Close ends the connections.
func (r *evidenceReporter) Close() error {
	var errs []error
	for _, c := range r.names {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// ruleEvidence is what the router says of each rule, with ages in place of times.
func ruleEvidence(s *enforcer.Status) []*pb.RuleEvidence {
	out := make([]*pb.RuleEvidence, 0, len(s.Rules))
	for i := range s.Rules {
		r := &s.Rules[i]
		e := &pb.RuleEvidence{
			Key: r.Key, State: evidenceState(r.State), Detail: evidenceText(cmp.Or(s.Trouble, r.Reason, s.Doubt)), Packets: r.Packets, Bytes: r.Bytes,
			DiscardedPackets: r.DiscardedPackets, DiscardedBytes: r.DiscardedBytes,
		}
		if s.Trouble != "" { // the rule may be in the kernel, but traffic passes it
			e.State = pb.EvidenceState_EVIDENCE_STATE_REFUSED
		}
		if !r.LastHit.IsZero() {
			e.SinceHit = durationpb.New(max(0, s.At.Sub(r.LastHit)))
		}
		out = append(out, e)
	}
	return out
}

// evidenceText shortens a text, so that a report with one for each of 10,000 rules fits a message.
func evidenceText(text string) string { return fmt.Sprintf("%.250s", text) }

func evidenceState(s enforcer.State) pb.EvidenceState {
	switch s {
	case enforcer.Refused:
		return pb.EvidenceState_EVIDENCE_STATE_REFUSED
	case enforcer.Accepted:
		return pb.EvidenceState_EVIDENCE_STATE_ACCEPTED
	case enforcer.Installed:
		return pb.EvidenceState_EVIDENCE_STATE_INSTALLED
	case enforcer.Hitting:
		return pb.EvidenceState_EVIDENCE_STATE_HITTING
	}
	return pb.EvidenceState_EVIDENCE_STATE_UNSPECIFIED
}
