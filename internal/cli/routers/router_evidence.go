package routers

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

// evidenceReporter reports the state and counters of the enforcer's rules to the cluster. It has
// one client for each Router document that describes this router. Any node can receive the reports.
type evidenceReporter struct{ clients []*client.Client }

// newEvidenceReporter returns a reporter for the servers in cfg. It creates one client for each
// certificate directory in cfg. The certificates must have the role "router".
func newEvidenceReporter(cfg enforcer.ReportingConfig) (*evidenceReporter, error) {
	r := &evidenceReporter{}
	for _, dir := range append([]string{cfg.TLSDir}, cfg.Further...) {
		c, err := client.New(client.Config{Servers: cfg.Servers, TLSDir: dir})
		if err != nil {
			return nil, errors.Join(fmt.Errorf("cannot set up rule status reporting: %w", err), r.Close())
		}
		r.clients = append(r.clients, c)
	}
	return r, nil
}

// Report implements enforcer.Reporter.
func (r *evidenceReporter) Report(ctx context.Context, s *enforcer.Status) error {
	report := &pb.ReportEvidenceRequest{Rules: ruleEvidence(s), Incomplete: truncateEvidenceText(s.Problem())}
	var g errgroup.Group
	for _, c := range r.clients {
		g.Go(func() error { return c.SendEvidence(ctx, report) })
	}
	return g.Wait()
}

// Close closes the connections of all clients.
func (r *evidenceReporter) Close() error {
	var errs []error
	for _, c := range r.clients {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// ruleEvidence converts the status of each enforced rule to its API form, in which the time of the
// last hit becomes an age.
func ruleEvidence(s *enforcer.Status) []*pb.RuleEvidence {
	out := make([]*pb.RuleEvidence, 0, len(s.Rules))
	for i := range s.Rules {
		r := &s.Rules[i]
		e := &pb.RuleEvidence{
			Key: r.Key, State: evidenceState(r.State), Detail: truncateEvidenceText(cmp.Or(s.Trouble, r.Reason, s.Doubt)), Packets: r.Packets, Bytes: r.Bytes,
			DiscardedPackets: r.DiscardedPackets, DiscardedBytes: r.DiscardedBytes,
		}
		if s.Trouble != "" {
			// The nftables table is not programmed correctly, or traffic bypasses it. The rule may
			// still be in the kernel, but it cannot be relied on to act on traffic.
			e.State = pb.EvidenceState_EVIDENCE_STATE_REFUSED
		}
		if !r.LastHit.IsZero() {
			e.SinceHit = durationpb.New(max(0, s.At.Sub(r.LastHit)))
		}
		out = append(out, e)
	}
	return out
}

// truncateEvidenceText truncates text to 250 characters, so that a report with a text for each of
// 10,000 rules fits into one message.
func truncateEvidenceText(text string) string { return fmt.Sprintf("%.250s", text) }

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
