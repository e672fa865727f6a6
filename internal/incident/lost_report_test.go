package incident_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestAttackWhoseReportWasLostGetsIncident checks an attack that ends on a new leader, after the old
// one has failed between starting its mitigation and sharing its report.
func TestAttackWhoseReportWasLostGetsIncident(t *testing.T) {
	c := newSkewedNodes(t, [2]time.Duration{})
	c.signal(attack.VectorDNSAmplification, attack.SignalStart)
	c.leader = 1
	c.signal(attack.VectorDNSAmplification, attack.SignalEnd)
	for range 2 {
		c.stores[1].Tick(c.raft.State(), true, c.clock(1))
		c.now = c.now.Add(time.Second)
	}
	in := onlyIncident(t, c.stores[1])
	if !slices.Equal(in.GetMitigations(), []string{"M1"}) || in.GetKind() != pb.IncidentKind_INCIDENT_KIND_ATTACK || len(in.GetTargets()) != 1 {
		t.Errorf("incident = %v, want an attack with M1 and its target", in)
	}
}

// TestAttackStoredAfterTickGetsIncident checks a report that arrives before a tick, is stored after
// it, as when it waits for an election, and ends before the next one.
func TestAttackStoredAfterTickGetsIncident(t *testing.T) {
	c := newSkewedNodes(t, [2]time.Duration{})
	c.stores[0].Tick(c.raft.State(), true, c.now.Add(100*time.Millisecond))
	c.signal(attack.VectorDNSAmplification, attack.SignalStart)
	c.signal(attack.VectorDNSAmplification, attack.SignalEnd)
	c.stores[0].Tick(c.raft.State(), true, c.now.Add(time.Second))
	if in := onlyIncident(t, c.stores[0]); !slices.Equal(in.GetMitigations(), []string{"M1"}) {
		t.Errorf("incident = %v, want one with M1", in)
	}
}
