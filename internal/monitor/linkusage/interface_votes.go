package linkusage

import "net/netip"

// interfaceVotes holds, for each link, the interface at which the link appears to end. Many routers
// and stores identify interfaces only by number, which the inventory does not have. A link's own
// protocols, such as BGP and BFD, enter through its interface and so reveal it.
type interfaceVotes map[netip.Prefix]interfaceVote

type interfaceVote struct {
	at    routerInterface
	votes uint64
}

// vote counts sampled packets of a link as votes for the given interface, using the Boyer-Moore
// majority vote. An interface that received more than half of the packets wins, even if the rest
// are spoofed.
func (j interfaceVotes) vote(link netip.Prefix, at routerInterface, samples uint64) {
	v := j[link]
	switch {
	case v.at == at:
		v.votes += samples
	case v.votes >= samples:
		v.votes -= samples
	default:
		v = interfaceVote{at, samples - v.votes}
	}
	j[link] = v
}

// minVotes is the lead in votes that an interface needs to be assigned to a link.
// maxCustomersPerInterface is the largest number of customers that may be assigned to one
// interface. An interface with more probably leads to another network, through which many links'
// addresses appear to enter.
const minVotes, maxCustomersPerInterface = 10, 3

// inferInterfaces assigns each link the interface at which it appears to end, if no flow names the
// interface that the inventory specifies.
func (n *network) inferInterfaces(found interfaceVotes, u *trafficHistory, d *dayStats) {
	n.votes = found
	named := func(l *link) bool { return u.entered[l.iface] != nil || d.entered[l.iface] > 0 }
	for _, l := range n.links {
		if exit := d.exitInterface(l); exit != (routerInterface{}) && d.links[l.prefix].sent[exit] != nil {
			// Both directions of the link's traffic use this interface.
			found[l.prefix] = interfaceVote{exit, max(found[l.prefix].votes, minVotes)}
		}
	}
	at := make(map[routerInterface]map[*customer]bool)
	for _, l := range n.links {
		if v := found[l.prefix]; v.votes >= minVotes && !named(l) {
			if at[v.at] == nil {
				at[v.at] = make(map[*customer]bool)
			}
			at[v.at][l.customer] = true
		}
	}
	for _, l := range n.links {
		v := found[l.prefix]
		if of := at[v.at]; !of[l.customer] || len(of) > maxCustomersPerInterface || named(l) {
			continue
		}
		l.iface = v.at
	}
	for _, l := range n.links {
		l.customer.interfaces = nil
	}
	for _, l := range n.links {
		l.customer.addInterface(l.iface)
	}
}
