package node

import (
	"time"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/monitor/probes"
)

// Probes configures whether this node sends ICMP echo requests to customers' links while it is the
// leader.
type Probes struct{ Enabled bool }

func readProbes(s *strict.Section) Probes {
	var p Probes
	if sub, ok := s.Sub("probes"); ok {
		sub.Into("enabled", &p.Enabled)
		sub.Done()
	}
	return p
}

func (w *wiring) newProber() *probes.Prober {
	deps := probes.Deps{State: w.controller.State, Leads: w.isLeader, Now: time.Now, Logger: w.n.log.With("part", "probes")}
	if w.n.cfg.Probes.Enabled {
		deps.Network = probes.NewNetwork()
	}
	return probes.New(deps)
}

func (w *wiring) isLeader() bool {
	_, self, _ := w.controller.Leader()
	return self
}

// checkProbes checks that an ICMP socket can be opened, without sending a packet. A failure is
// graded Caution, because a node works without probes.
func (c *checker) checkProbes() {
	if !c.cfg.Probes.Enabled {
		return
	}
	network := probes.NewNetwork()
	defer network.Close()
	if err := network.Open(false); err != nil {
		c.addFinding(Caution, "probes", "this user %s", err)
		return
	}
	c.addFinding(Good, "probes", "this user may open ICMP sockets")
}
