package node

import (
	"net/netip"
	"os"
	"os/user"
	"strconv"
	"time"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/line/probes"
)

// Probes configures whether this node sends ICMP echo requests to customers' links while it is the
// leader.
type Probes struct {
	Enabled bool `yaml:"enabled"`
	// SourceAddress and SourceIPv6 are the source addresses of the requests. The kernel chooses the
	// source for an address family that has none.
	SourceAddress netip.Addr `yaml:"source_address" parse:"source"`
	SourceIPv6    netip.Addr `yaml:"source_address_ipv6" parse:"source"`
}

func (p Probes) newNetwork() probes.Network { return probes.NewNetwork(p.SourceAddress, p.SourceIPv6) }

// CheckSection implements strict.Checker.
func (p *Probes) CheckSection(s *strict.Section) {
	checkSourceAddresses(s, "source_address", p.SourceAddress, p.SourceIPv6)
}

func (w *wiring) newProber() *probes.Prober {
	deps := probes.Deps{State: w.controller.State, Leads: w.isLeader, Now: time.Now, Logger: w.n.log.With("part", "probes")}
	if w.n.cfg.Probes.Enabled {
		deps.Network = w.n.cfg.Probes.newNetwork()
	}
	return probes.New(deps)
}

func (w *wiring) isLeader() bool {
	_, self, _ := w.controller.Leader()
	return self
}

// checkProbes checks that the node can open ICMP sockets with its source addresses, without sending
// a packet. A failure is graded Caution, because a node works without probes.
func (c *checker) checkProbes() {
	cfg := c.cfg.Probes
	if !cfg.Enabled {
		return
	}
	network := cfg.newNetwork()
	defer network.Close()
	err := network.Open(false)
	if err == nil && (cfg.SourceAddress.Is6() || cfg.SourceIPv6.IsValid()) {
		err = network.Open(true)
	}
	if err != nil {
		c.addFinding(Caution, "probes", "this user %s", err)
		return
	}
	if err := probes.CheckPingGroup(nodeGroup()); err != nil {
		c.addFinding(Caution, "probes", "a node without CAP_NET_RAW cannot send probes, because %s", err)
		return
	}
	c.addFinding(Good, "probes", "this user may open ICMP sockets")
}

// nodeGroup returns the ID of the group under which the node is expected to run. If root runs the
// check, that is the group of the service account, provided that the account exists.
func nodeGroup() int {
	if account, err := user.Lookup("tidegate"); err == nil && os.Geteuid() == 0 {
		if group, err := strconv.Atoi(account.Gid); err == nil {
			return group
		}
	}
	return os.Getegid()
}
