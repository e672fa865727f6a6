package api

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/api/offline"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Rehearsal judges signals against documents without a cluster: by the very functions that read and judge them there. It
// announces nothing and keeps nothing. It is for one goroutine.
type Rehearsal struct{ cluster *offline.Cluster }

// rehearsed is the entry time at which a rehearsal begins. Nothing depends on it but what is printed.
func rehearsed() time.Time { return time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC) }

// NewRehearsal makes one with the documents as the whole inventory. What is wrong with them is returned as violations;
// the sentence is set if they are sound one by one but not together.
func NewRehearsal(docs []*pb.Document) (*Rehearsal, []*pb.FieldViolation, string) {
	cluster, err := offline.New(docs, rehearsed())
	if invalid, ok := errors.AsType[*offline.InvalidError](err); ok {
		return nil, invalid.Violations, ""
	}
	if err != nil {
		return nil, nil, err.Error()
	}
	return &Rehearsal{cluster}, nil, ""
}

// Fill has the links to these upstreams be full from now on, and no others. A step that asks an upstream waits for that.
func (r *Rehearsal) Fill(upstreams []string) error {
	var full []policy.LinkLoad
	for _, name := range upstreams {
		d, _ := r.cluster.State().Document(inventory.DocumentRef{Kind: inventory.KindUpstream, Name: name})
		u, ok := d.(*inventory.Upstream)
		if !ok {
			return fmt.Errorf("there is no upstream %q in the inventory", name)
		}
		if u.Capacity == 0 {
			return fmt.Errorf("upstream %q has no capacity, so its transit circuits never count as full: add capacity to its document", name)
		}
		full = append(full, policy.LinkLoad{Upstream: name, Rate: u.Capacity, Source: "the case"})
	}
	r.cluster.Full = full
	r.cluster.Advance(r.Now())
	return nil
}

// rehearsalTick is how often a rehearsal looks at what is due, while time passes.
const rehearsalTick = 10 * time.Second

// Pass lets time go by: what is past its lifetime or quiet time ends or goes a step down, and what is due takes a step.
func (r *Rehearsal) Pass(d time.Duration) {
	for left := d; left > 0; left -= rehearsalTick {
		r.cluster.Advance(r.Now().Add(min(left, rehearsalTick)))
	}
}

// Judge judges a signal of a detector as the leader would, lets it take a step that is due by that, and returns the
// mitigation that the verdict names as it is then, nil for none. A later call sees what earlier ones did. Collateral is how much of the
// customer's wanted traffic the rules take, in percent; nil: that is not known.
func (r *Rehearsal) Judge(source string, in *pb.Signal, collateral *float64) (*pb.Verdict, *pb.Mitigation) {
	var estimate *attack.Estimate
	if collateral != nil {
		estimate = &attack.Estimate{Percent: *collateral}
	}
	verdict := r.cluster.Judge(source, in, estimate)
	r.cluster.Advance(r.Now())
	return verdict, r.Mitigation(verdict.GetMitigation())
}

// Mitigation returns a mitigation as it is now, nil if there is none with that id.
func (r *Rehearsal) Mitigation(id string) *pb.Mitigation { return r.cluster.Mitigation(id) }

// Now is the time of the rehearsal.
func (r *Rehearsal) Now() time.Time { return r.cluster.Now() }
