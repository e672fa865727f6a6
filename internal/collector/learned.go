package collector

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/internal/flow"
)

const learnedPath = "/v1/learned"

// Learned implements flow.Learner.
func (c *Collector) Learned(_ context.Context, targets []netip.Prefix) (*flow.Samples, error) {
	if len(targets) > maxLearnedTargets {
		return nil, fmt.Errorf("cannot return the baseline of %d prefixes: the limit is %d", len(targets), maxLearnedTargets)
	}
	if c.cfg.Learned == nil || len(targets) == 0 {
		return nil, flow.ErrNoFlows
	}
	return c.cfg.Learned(targets)
}

// Learned implements flow.Learner.
func (s *Store) Learned(ctx context.Context, targets []netip.Prefix) (*flow.Samples, error) {
	return postQuery[flow.Samples](ctx, s, learnedPath, targets)
}
