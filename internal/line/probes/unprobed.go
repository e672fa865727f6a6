package probes

import (
	"net/netip"
	"slices"
	"strings"
	"time"
)

// These messages explain why probes do not measure a line.
const (
	reasonOff            = "probes are off; set probes: {enabled: true} in every node.yaml"
	reasonLeaderOff      = "probes are off on the leader; set probes: {enabled: true} in every node.yaml"
	reasonNoLeader       = "no probe results have been received from a leader"
	reasonOptedOut       = "the customer has opted out (probe: off)"
	reasonNoLink         = "no link is a routable /30, /31, /126 or /127; add one, or set probe: ADDRESS"
	reasonCalibrating    = "the link is not calibrated yet"
	reasonLossy          = "the link lost too many echo requests during calibration; check it for errors and ICMP rate limits"
	reasonLostBeforeLine = "echo requests may be lost before they reach the line; check the path to our router, and its ICMP rate limit"
	reasonFiltered       = "a mitigation applies to the probe address"
	reasonOwnAddress     = "the probe address belongs to our own router; set probe: to the customer's address on the link"
)

// These messages follow a list of silent addresses. Prober.Summary appends the nodes' source
// addresses to them.
const (
	reasonSilent        = "check the nodes' routes, and permit ICMP echo requests"
	reasonOneEnd        = "permit ICMP echo requests"
	reasonNewLeader     = "the previous leader got replies, so permit ICMP echo requests"
	reasonOwnEnd        = "the probe address is our own end of the link, so ask the customer to permit ICMP echo requests"
	reasonUnverifiedEnd = "the probe address may be our own end of the link, so permit ICMP echo requests to the other end"
	reasonLargeRequests = "large probes are dropped, so permit ICMP echo requests of 1,000 bytes"
)

const (
	// sourceInterval is the interval at which a node looks up its own source addresses. It
	// equals the interval at which the nodes exchange them.
	sourceInterval = 5 * time.Second
	// sourceLifetime is how long a source address is listed after a node last reported it. It
	// outlasts the reboot of a node.
	sourceLifetime = time.Hour
)

// Unprobed explains why probes do not measure a line. The zero value means that they do.
type Unprobed struct {
	// Reason names no address of the customer, so that customers can be grouped by it.
	Reason string
	// Silent lists the addresses that do not answer, if that is the cause.
	Silent []string
}

func noReplyFrom(reason string, addresses ...netip.Addr) Unprobed {
	return Unprobed{Reason: reason, Silent: addressTexts(addresses)}
}

// String returns the message for the operator.
func (u Unprobed) String() string {
	if len(u.Silent) == 0 {
		return u.Reason
	}
	return "no reply from " + strings.Join(u.Silent, ", ") + "; " + u.Reason
}

func addressTexts(addresses []netip.Addr) (texts []string) {
	for _, a := range addresses {
		texts = append(texts, a.String())
	}
	return texts
}

// Sources returns the addresses from which this node sends probes while it is the leader.
func (p *Prober) Sources() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return addressTexts(p.ownSources)
}

// AddSources stores the result of calling Prober.Sources on another node.
func (p *Prober) AddSources(sources []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, text := range sources {
		if source, err := netip.ParseAddr(text); err == nil {
			p.clusterSources[source] = p.deps.Now()
		}
	}
}

// refreshSources looks up this node's source addresses once per sourceInterval. It assumes that the
// links of one router and address family share a route. The caller must hold mu.
func (p *Prober) refreshSources(now time.Time) {
	if now.Sub(p.ownSourcesAt) < sourceInterval {
		return
	}
	type route struct {
		pe   string
		ipv6 bool
	}
	found := map[route]bool{}
	p.ownSources = nil
	p.ownSourcesAt = now
	for document := range p.deps.State().Customers() {
		for _, t := range targetsOf(document) {
			key := route{t.pe, t.ends[0].Is6()}
			if found[key] {
				continue
			}
			source, routed := p.deps.Network.Source(t.ends[0])
			found[key] = routed
			if routed && !slices.Contains(p.ownSources, source) {
				p.ownSources = append(p.ownSources, source)
				p.clusterSources[source] = now
			}
		}
	}
}

// withSources appends to the reason the source addresses that the silent addresses must accept. The
// caller must hold mu.
func (p *Prober) withSources(u Unprobed, now time.Time) Unprobed {
	var sources []netip.Addr
	for source, reported := range p.clusterSources {
		sameFamily := func(silent string) bool { return strings.Contains(silent, ":") == source.Is6() }
		if now.Sub(reported) < sourceLifetime && slices.ContainsFunc(u.Silent, sameFamily) {
			sources = append(sources, source)
		}
	}
	if len(sources) > 0 {
		slices.SortFunc(sources, netip.Addr.Compare)
		u.Reason += " from " + strings.Join(addressTexts(sources), ", ")
	}
	return u
}
