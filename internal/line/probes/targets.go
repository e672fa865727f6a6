package probes

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// target holds the addresses that are probed to measure one line.
type target struct {
	ends []netip.Addr // one or two addresses
	// named is true if the customer document specifies ends[0] as its probe address.
	named bool
	// neighbor is set if the probe address is on a link with more than two addresses. It is an
	// adjacent address of that link, which an endSearch uses in place of the unknown other end.
	neighbor netip.Addr
	pe       string
}

// targetsOf returns the targets to probe for a customer: its configured probe address if it has
// one, and otherwise its point-to-point links. It returns nil if the customer has opted out.
func targetsOf(c *inventory.Customer) []target {
	if address, named := c.ProbeAddress(); named {
		own, onLink := c.LinkOf(address)
		t := target{ends: []netip.Addr{address}, named: true, pe: own.PE}
		if i := slices.Index(own.Ends(), address); i >= 0 {
			t.ends = append(t.ends, own.Ends()[1-i])
		} else if onLink {
			t.neighbor = neighborOn(own.Prefix, address)
		}
		if !onLink && len(c.Links) > 0 {
			t.pe = c.Links[0].PE
		}
		return []target{t}
	}
	var out []target
	for _, l := range c.Links {
		if ends := l.Ends(); ends != nil && c.Probe == "" {
			out = append(out, target{ends: ends, pe: l.PE})
		}
	}
	return out
}

// neighborOn returns an address of the link that is next to the given one, and that is neither the
// first nor the last address of the link. It returns the zero value if there is none.
func neighborOn(link netip.Prefix, address netip.Addr) netip.Addr {
	for _, a := range []netip.Addr{address.Prev(), address.Next()} {
		if link.Contains(a.Prev()) && link.Contains(a.Next()) {
			return a
		}
	}
	return netip.Addr{}
}

// refreshLinks applies changes of the inventory and the mitigations, opens the sockets that the
// links need, and recomputes which links the scheduler must examine on each tick.
func (s *scheduler) refreshLinks(now time.Time) {
	s.lastRefresh = now
	if state := s.State(); state != s.state {
		s.state = state
		if s.inventoryChanged() {
			s.rebuildLinks(now)
		}
	}
	for _, c := range s.customers {
		c.rateLimited = false
	}
	for m := range s.state.Active() {
		if c := s.customers[string(m.Customer)]; c != nil && m.Action.Kind == attack.RateLimit {
			c.rateLimited = true
		}
	}
	previousErrors := s.openErrors
	s.openErrors = map[bool]error{}
	for _, r := range s.routers {
		r.awake = r.awake[:0]
		for _, l := range r.links {
			l.pauseReason = s.pauseReasonFor(l)
			l.awake = false
			busy := len(l.pending) > 0 || l.calibrationRun != nil || l.customer.hasPriority(now)
			if soon := now.Add(2 * refreshInterval); busy || l.needsCalibration(soon) || l.overdueRatio(soon) >= 1 {
				l.wake()
			}
		}
	}
	for ipv6, err := range s.openErrors {
		if err != nil && previousErrors[ipv6] == nil {
			s.Logger.Warn("cannot probe customers' links", "ipv6", ipv6, "error", err)
		}
	}
}

// pauseReasonFor returns the reason why l cannot be probed now, or an empty string if it can. It
// opens the socket for the link's address family if necessary.
func (s *scheduler) pauseReasonFor(l *link) string {
	ipv6 := l.ends[0].Is6()
	if _, tried := s.openErrors[ipv6]; !tried {
		s.openErrors[ipv6] = s.Network.Open(ipv6)
	}
	if err := s.openErrors[ipv6]; err != nil {
		return "the leader " + err.Error()
	}
	if l.named && isFilteredByMitigation(s.state, l) {
		return reasonFiltered
	}
	return ""
}

// isFilteredByMitigation reports whether an active mitigation may drop or divert the requests to
// the link's configured probe address.
func isFilteredByMitigation(s *policy.State, l *link) bool {
	to := l.ends[0]
	if s.Lookup(to).Protected {
		return false
	}
	icmp := icmpNumbersFor(to.Is6())
	packet := flowspec.Packet{
		// The node's source address is unknown. The probe address stands in for it, because neither
		// belongs to an attacker.
		Src: to,
		Dst: to, Protocol: icmp.protocol, HasPorts: true, ICMPType: icmp.request,
		Length: uint32(l.currentPace().size()), Fragment: flowspec.FragmentBits(to.Is4(), false, 0),
	}
	for m := range s.ActiveOf(l.customer.document.ID) {
		routed := len(m.Rules) == 0 && slices.ContainsFunc(m.Targets, func(p netip.Prefix) bool { return p.Contains(to) })
		if routed || slices.ContainsFunc(m.Rules, func(r flowspec.Rule) bool { return r.Match.Matches(&packet) }) {
			return true
		}
	}
	return false
}

func (s *scheduler) inventoryChanged() bool {
	for document := range s.state.Customers() {
		if c := s.customers[string(document.ID)]; c == nil || c.document != document {
			return true
		}
	}
	return len(s.customers) != s.state.CustomerCount()
}

// rebuildLinks rebuilds the customers, routers and links from the inventory. A link whose addresses
// are unchanged keeps its calibration and echoes.
func (s *scheduler) rebuildLinks(now time.Time) {
	before := s.customers
	s.customers = map[string]*customer{}
	s.routers = map[string]*router{}
	s.outstanding = map[Token]*request{}
	count := 0
	for document := range s.state.Customers() {
		c := before[string(document.ID)]
		if c == nil {
			c = &customer{}
		}
		c.document = document
		s.customers[string(document.ID)] = c
		var links []*link
		for _, t := range targetsOf(document) {
			l := s.findOrCreateLink(c, t, now)
			if s.routers[t.pe] == nil {
				s.routers[t.pe] = &router{}
			}
			l.router = s.routers[t.pe]
			l.router.links = append(l.router.links, l)
			links = append(links, l)
		}
		c.links = links
		count += len(links)
	}
	s.inherited = nil
	for _, r := range s.routers {
		seconds := max(float64(count)/backgroundRounds, float64(len(r.links))/routerRounds) / backgroundShare
		r.backgroundInterval = max(slowInterval, time.Duration(seconds*float64(time.Second)))
	}
}

// findOrCreateLink returns the customer's existing link for t, and registers its pending requests
// again. If there is none, it creates a link that inherits the previous leader's calibration where
// possible.
func (s *scheduler) findOrCreateLink(c *customer, t target, now time.Time) *link {
	for _, l := range c.links {
		if l.named != t.named || l.neighbor != t.neighbor || !slices.Equal(l.ends, t.ends) {
			continue
		}
		for _, r := range l.pending {
			for _, q := range r.requests {
				s.outstanding[q.token] = q
			}
		}
		return l
	}
	l := &link{target: t, customer: c, problem: Unprobed{Reason: reasonCalibrating}, lastSent: now, notBefore: now.Add(takeoverWait)}
	for _, calibration := range s.inherited[string(c.document.ID)].GetLinks() {
		l.inheritCalibration(calibration, now)
	}
	return l
}
