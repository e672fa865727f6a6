package faults

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
)

const (
	// routerLag is how long a router may take to record an UPDATE that its kernel has acknowledged.
	routerLag = 500 * time.Millisecond
	// inFlight is how long before a fault a rule may have started whose UPDATE the fault holds up.
	inFlight = 250 * time.Millisecond
)

// destination is the destination prefix of a rule; zero if it has none.
func destination(k flowspec.Key) netip.Prefix {
	m, _ := k.Match() // a malformed rule counts as one that nobody asked for
	c, _ := m.Component(flowspec.DestinationPrefix)
	return c.Prefix
}

// deadline is until when the answer said that a router may hold the old rules from a node; zero if it did not name them.
func (x *write) deadline(router string, from netip.Addr) time.Time {
	for _, c := range x.carriers {
		if c.GetNode() == fmt.Sprint("n", from.As4()[3]) && slices.Contains(c.GetRouters(), router) {
			return c.GetUntil().AsTime()
		}
	}
	return time.Time{}
}

// judgeUpdates judges each advertisement that a router received. After the answer that ended a rule only a node that the answer named may
// advertise it: again on a new session, or because a fault held up its UPDATE. No node advertises a rule that it has withdrawn.
func (b *book) judgeUpdates(s *Score, v *witness, byKey map[flowspec.Key]*life) {
	type path struct {
		from netip.Addr
		key  flowspec.Key
	}
	advertised := make(map[path]bool)
	withdrawn := make(map[path]bool)
	for _, h := range v.heard {
		p := path{h.From, h.Key}
		m := byKey[h.Key]
		if m == nil || m.shared || h.At.Before(b.upgraded) {
			advertised[p] = true
			continue
		}
		if h.Kind == routers.Withdrawn {
			withdrawn[p] = true
		}
		if h.Kind != routers.Announced {
			continue
		}
		end := m.end
		dst := destination(h.Key)
		link := slices.IndexFunc(b.links, func(x *write) bool { return x.link.Overlaps(dst) })
		if link >= 0 {
			end = b.links[link]
		}
		late := end != nil && h.At.After(end.respond.Add(routerLag))
		listedInResponse := late && !withdrawn[p] && h.At.Before(end.deadline(v.name, h.From))
		switch {
		case !late && !withdrawn[p]:
		case listedInResponse && (advertised[p] || b.heldUp(m.start, end, h.From)):
			s.NamedUpdates++
		case link >= 0:
			s.OntoLink++
			s.find("%s: %s advertised %s of %s onto link %s at %s", v.name, h.From, dst, m.start.id, end.link, h.At.Format(stamp))
		default:
			s.Stale++
			s.find("%s: %s advertised %x of %s after its end, at %s", v.name, h.From, string(h.Key), m.start.id, h.At.Format(stamp))
		}
		advertised[p] = true
	}
}

// heldUp reports whether a fault hit a node while the rules of start were on their way: right after the start, or right after the node
// returned from another fault and learned of them before their end.
func (b *book) heldUp(start, end *write, at netip.Addr) bool {
	hit := func(from, to time.Time) bool {
		return slices.ContainsFunc(b.impaired, func(s span) bool {
			affectsNode := s.node == at || !s.node.IsValid()
			return affectsNode && s.start.After(from) && s.start.Before(to)
		})
	}
	return hit(start.invoke.Add(-inFlight), start.respond.Add(inFlight)) || slices.ContainsFunc(b.impaired, func(s span) bool {
		missed := s.node == at && s.start.Before(start.respond) && s.end.After(start.invoke)
		return missed && s.end.Before(end.respond) && hit(s.end.Add(-time.Nanosecond), s.end.Add(inFlight))
	})
}

// judgeAnswer checks that a router held a rule after its end only from nodes that the answer named, and only until their deadline.
func (b *book) judgeAnswer(s *Score, v *witness, t *trace, m *life, now time.Time) {
	if m.end == nil || m.end.invoke.Before(b.upgraded) {
		return
	}
	for node, edges := range t.of {
		bound := later(m.end.respond, m.end.deadline(v.name, node)).Add(routerLag)
		if held := sum(edges, bound, now, true); held > 0 {
			s.Unnamed++
			s.find("%s held a rule of %s from %s for %v after %s, and the answer did not say so", v.name, m.start.id, node, held, bound.Format(stamp))
		}
	}
}
