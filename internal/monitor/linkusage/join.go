package linkusage

import "net/netip"

// joins is where links seem to end. Many routers and stores know interfaces by numbers only, which the inventory does not have. But what a link
// is for, such as BGP and BFD, comes in by its own interface.
type joins map[netip.Prefix]join

type join struct {
	at    place
	votes uint64
}

// vote counts packets that were sampled. What wins is the interface by which more than half of them came, whoever forges the rest.
func (j joins) vote(link netip.Prefix, at place, samples uint64) {
	v := j[link]
	switch {
	case v.at == at:
		v.votes += samples
	case v.votes >= samples:
		v.votes -= samples
	default:
		v = join{at, samples - v.votes}
	}
	j[link] = v
}

// fewestVotes make a join, and mostJoined customers are at one interface: by those to other networks many seem to come in.
const fewestVotes, mostJoined = 10, 3

// join puts links where they seem to end, if no flow names the interface that the inventory has.
func (n *network) join(found joins, u *usual, d *day) {
	n.joins = found
	named := func(l *link) bool { return u.entered[l.place] != nil || d.entered[l.place] > 0 }
	for _, l := range n.links {
		if exit := d.exit(l); exit != (place{}) && d.links[l.prefix].sent[exit] != nil { // both directions agree
			found[l.prefix] = join{exit, max(found[l.prefix].votes, fewestVotes)}
		}
	}
	at := make(map[place]map[*customer]bool)
	for _, l := range n.links {
		if v := found[l.prefix]; v.votes >= fewestVotes && !named(l) {
			if at[v.at] == nil {
				at[v.at] = make(map[*customer]bool)
			}
			at[v.at][l.customer] = true
		}
	}
	for _, l := range n.links {
		v := found[l.prefix]
		if of := at[v.at]; !of[l.customer] || len(of) > mostJoined || named(l) {
			continue
		}
		l.place = v.at
	}
	for _, l := range n.links {
		l.customer.places = nil
	}
	for _, l := range n.links {
		l.customer.end(l.place)
	}
}
