package collector

import (
	"context"
	"crypto/tls"
	"errors"
	"net/netip"

	"github.com/tidegate/tidegate/internal/flow"
)

// Shards is the client of collectors that divide the customers. Each of them stores all flows, so one answers for these. A customer's
// baseline is only at the collector that watches it.
type Shards struct {
	*Store
	all []*Store
}

// NewShards returns a client that asks the first URL for flows, and all for baselines.
func NewShards(url string, others []string, keys func() *tls.Config) *Shards {
	s := &Shards{Store: NewStore(url, keys)}
	s.all = []*Store{s.Store}
	for _, other := range others {
		if other != url {
			s.all = append(s.all, NewStore(other, keys))
		}
	}
	return s
}

// Learned implements flow.Learner. It asks all at once, so that a dead collector delays no other's answer.
func (s *Shards) Learned(ctx context.Context, targets []netip.Prefix) (*flow.Samples, error) {
	type answer struct {
		samples *flow.Samples
		err     error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, len(s.all))
	for _, store := range s.all {
		go func() {
			samples, err := store.Learned(ctx, targets)
			answers <- answer{samples, err}
		}()
	}
	failure := flow.ErrNoFlows
	for range s.all {
		a := <-answers
		if a.err == nil {
			return a.samples, nil
		}
		if !errors.Is(a.err, flow.ErrNoFlows) {
			failure = a.err
		}
	}
	return nil, failure
}
