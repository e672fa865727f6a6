package policy

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// PutProviderRequest adds a request to a provider, or replaces it when its delivery has progressed.
type PutProviderRequest struct {
	Request record.ProviderRequest `level:"9"`
}

func (c *PutProviderRequest) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutProviderRequest) auditObject() string { return "Upstream/" + c.Request.Upstream }

func providerRequestKey(upstream string, number uint32) []byte {
	return append(table.AppendText(nil, upstream), table.NumberKey(uint64(number))...)
}

// applyTo stores the request, and evicts the oldest one of its upstream if there are too many.
func (c *PutProviderRequest) applyTo(s *State, _ Entry) error {
	if c == nil || c.Request.Upstream == "" {
		return fmt.Errorf("cannot store a request to a provider without its upstream: %w", ErrBadChange)
	}
	r := &c.Request
	s.providerRequests.Set(providerRequestKey(r.Upstream, r.Number), c)
	if r.Number > record.MaxProviderRequests {
		s.providerRequests.Remove(providerRequestKey(r.Upstream, r.Number-record.MaxProviderRequests))
	}
	return nil
}

// AllProviderRequests yields the retained requests to all providers.
func (s *State) AllProviderRequests() iter.Seq[*record.ProviderRequest] {
	return func(yield func(*record.ProviderRequest) bool) {
		for c := range s.providerRequests.Values() {
			if !yield(&c.Request) {
				return
			}
		}
	}
}

// ProviderRequests returns the retained requests to the provider of an upstream, oldest first.
func (s *State) ProviderRequests(upstream string) []*record.ProviderRequest {
	var out []*record.ProviderRequest
	for c := range s.providerRequests.ValuesUnder(table.AppendText(nil, upstream)) {
		out = append(out, &c.Request)
	}
	return out
}

// ProviderRequest returns the request to the provider of an upstream that has the given number.
func (s *State) ProviderRequest(upstream string, number uint32) (*record.ProviderRequest, bool) {
	c, ok := s.providerRequests.Get(providerRequestKey(upstream, number))
	if !ok {
		return nil, false
	}
	return &c.Request, true
}

// ProviderRequestOf returns the request to the provider of an upstream that the write with the given
// ID has queued.
func (s *State) ProviderRequestOf(upstream string, id RequestID) (*record.ProviderRequest, bool) {
	for _, r := range s.ProviderRequests(upstream) {
		if id != "" && r.RequestID == string(id) {
			return r, true
		}
	}
	return nil, false
}

// StandingProviderRequests returns the requests for filters that no delivered request for their
// removal has followed, oldest first. They include undelivered ones, whose text a person may have
// passed on by other means.
func (s *State) StandingProviderRequests(upstream string) []*record.ProviderRequest {
	var out []*record.ProviderRequest
	for _, r := range s.ProviderRequests(upstream) {
		if r.Remove && r.IsDelivered() {
			out = nil
		}
		out = append(out, r)
	}
	return slices.DeleteFunc(out, func(r *record.ProviderRequest) bool { return r.Remove || len(r.Filters()) == 0 })
}
