package api

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/api/offline"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Rehearsal evaluates signals against a set of documents without a cluster, using the same parsing
// and decision code as a cluster. It announces no routes and persists nothing. It is not safe for
// concurrent use.
type Rehearsal struct{ cluster *offline.Cluster }

// rehearsalStart returns the simulated time at which a Rehearsal begins. The value affects only
// printed timestamps.
func rehearsalStart() time.Time { return time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC) }

// NewRehearsal returns a Rehearsal whose entire inventory is docs. If the documents have field
// violations, it returns those instead. If they are refused for another reason, it returns the
// explanation as the third result.
func NewRehearsal(docs []*pb.Document) (*Rehearsal, []*pb.FieldViolation, string) {
	cluster, err := offline.New(docs, rehearsalStart())
	if invalid, ok := errors.AsType[*offline.InvalidError](err); ok {
		return nil, invalid.Violations, ""
	}
	if err != nil {
		return nil, nil, err.Error()
	}
	return &Rehearsal{cluster}, nil, ""
}

// Fill marks the transit circuits to the given upstreams as full, and all others as not full. An
// escalation step that requests help from an upstream waits until its circuits are full.
func (r *Rehearsal) Fill(upstreams []string) error {
	var full []record.LinkLoad
	for _, name := range upstreams {
		d, _ := r.cluster.State().Document(inventory.DocumentRef{Kind: inventory.KindUpstream, Name: name})
		u, ok := d.(*inventory.Upstream)
		if !ok {
			return fmt.Errorf("there is no upstream %q in the inventory", name)
		}
		if u.Capacity == 0 {
			return fmt.Errorf("upstream %q has no capacity, so its transit circuits never count as full: add capacity to its document", name)
		}
		full = append(full, record.LinkLoad{Upstream: name, Rate: u.Capacity, Source: "the case"})
	}
	r.cluster.Full = full
	r.cluster.Advance(r.Now())
	return nil
}

// rehearsalTick is the increment in which a Rehearsal advances its simulated time.
const rehearsalTick = 10 * time.Second

// Pass advances the simulated time by d. Mitigations end when their lifetime has passed, end or
// de-escalate when no attack was reported for their quiet time, and escalate when their next step
// is due.
func (r *Rehearsal) Pass(d time.Duration) {
	for left := d; left > 0; left -= rehearsalTick {
		r.cluster.Advance(r.Now().Add(min(left, rehearsalTick)))
	}
}

// Judge evaluates a detector's signal as the leader would, and applies any escalation step that
// becomes due. It returns the verdict, and the current state of the mitigation that the verdict
// names, if any. Later calls see the effects of earlier ones. The argument collateral is the
// percentage of the customer's legitimate traffic that the rules match, or nil if that is unknown.
func (r *Rehearsal) Judge(source string, in *pb.Signal, collateral *float64) (*pb.Verdict, *pb.Mitigation) {
	var estimate *attack.Estimate
	if collateral != nil {
		estimate = &attack.Estimate{Percent: *collateral}
	}
	verdict := r.cluster.Judge(source, in, estimate)
	r.cluster.Advance(r.Now())
	return verdict, r.Mitigation(verdict.GetMitigation())
}

// Mitigation returns the current state of the mitigation with the given ID, or nil if there is
// none.
func (r *Rehearsal) Mitigation(id string) *pb.Mitigation { return r.cluster.Mitigation(id) }

// Now returns the simulated time.
func (r *Rehearsal) Now() time.Time { return r.cluster.Now() }
