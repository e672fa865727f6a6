package demo

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// getMitigationWithRuleKeys fetches a mitigation and returns it with the keys of its rules.
func (d *demo) getMitigationWithRuleKeys(ctx context.Context, id string) (*pb.Mitigation, []flowspec.Key, error) {
	m, err := d.getMitigation(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	keys, err := ruleKeys(m)
	return m, keys, err
}

// ruleKeys parses the rule texts of a mitigation and returns the keys under which the router stores
// the rules.
func ruleKeys(m *pb.Mitigation) ([]flowspec.Key, error) {
	var out []flowspec.Key
	for _, text := range m.GetRules() {
		r, err := flowspec.ParseRule(text)
		if err != nil {
			return nil, err
		}
		out = append(out, r.Match.Key())
	}
	return out, nil
}

// waitAdvertised waits until the router has received each of the rules from at least n speakers.
func (d *demo) waitAdvertised(ctx context.Context, keys []flowspec.Key, n int) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("the router has not received %d rules from %d nodes", len(keys), n))
	defer cancel()
	return d.router.WaitRoutes(ctx, func(t receiver.Table) bool {
		return !slices.ContainsFunc(keys, func(k flowspec.Key) bool { return len(t.Paths(k)) < n })
	})
}

// announcementDelays returns the delays from the given time until the router received the first and
// the last announcement of any of the rules, on any session. It ignores earlier announcements.
func (d *demo) announcementDelays(keys []flowspec.Key, from time.Time) (first, last time.Duration) {
	for _, k := range keys {
		for _, c := range d.router.History(k) {
			if !c.Announce || c.At.Before(from) {
				continue
			}
			at := c.At.Sub(from)
			if first == 0 || at < first {
				first = at
			}
			last = max(last, at)
		}
	}
	return first, last
}

// compareRules returns an error if the text of a rule that the router decoded on any session
// differs from the mitigation's rule. keys must be in the order of the mitigation's rules.
func (d *demo) compareRules(m *pb.Mitigation, keys []flowspec.Key) error {
	t := d.router.Table()
	for i, k := range keys {
		for _, p := range t.Paths(k) {
			if got := p.Rule.String(); got != m.GetRules()[i] {
				return fmt.Errorf("the router decoded %q from %s, but the mitigation has %q", got, p.From, m.GetRules()[i])
			}
		}
	}
	return nil
}

// noExport is the well-known community NO_EXPORT (RFC 1997).
const noExport = 0xffffff01

// allHaveNoExport reports whether every path of the given rules carries the NO_EXPORT community.
func (d *demo) allHaveNoExport(keys []flowspec.Key) bool {
	t := d.router.Table()
	for _, k := range keys {
		for _, p := range t.Paths(k) {
			if !slices.Contains(p.Communities, noExport) {
				return false
			}
		}
	}
	return true
}

// countMatchedAddresses matches the packet against the router's rules once for each destination
// address in p. It returns the number of addresses that a rule matches, and the addresses that none
// matches.
func (d *demo) countMatchedAddresses(p netip.Prefix, packet flowspec.Packet) (matched int, unmatched []netip.Addr) {
	t := d.router.Table()
	for a := p.Addr(); p.Contains(a); a = a.Next() {
		packet.Dst = a
		hit := false
		t.Matching(&packet, func(receiver.Route) bool {
			hit = true
			return false
		})
		if hit {
			matched++
		} else {
			unmatched = append(unmatched, a)
		}
	}
	return matched, unmatched
}

// minAdvertisingSessions returns the lowest number of BGP sessions that advertised rule k at any
// moment since the given time.
func (d *demo) minAdvertisingSessions(k flowspec.Key, from time.Time) int {
	up := map[receiver.SessionID]bool{}
	low := -1
	for _, c := range d.router.History(k) {
		if low < 0 && !c.At.Before(from) {
			low = len(up)
		}
		if c.Announce {
			up[c.Session] = true
		} else {
			delete(up, c.Session)
		}
		if low >= 0 {
			low = min(low, len(up))
		}
	}
	if low < 0 {
		return len(up)
	}
	return low
}

// ruleGaps returns the number and total duration of the periods in which one of the rules was not
// advertised on any session. It ignores periods that ended before the given time.
func (d *demo) ruleGaps(keys []flowspec.Key, from time.Time) (n int, sum time.Duration) {
	for _, k := range keys {
		for _, i := range d.router.AbsentIntervals(k) {
			end := i.End
			if end.IsZero() {
				end = time.Now()
			}
			if end.After(from) {
				n++
				sum += end.Sub(i.Start)
			}
		}
	}
	return n, sum
}

// nodeIDFor returns the ID of the node with the given BGP router ID, or the router ID itself if no
// node has it.
func (d *demo) nodeIDFor(id netip.Addr) string {
	for _, m := range d.lab.members {
		if m.RouterID == id.String() {
			return m.ID
		}
	}
	return id.String()
}

// printRules prints the rules as the router decoded them, each with the nodes that advertise it.
func (d *demo) printRules(keys []flowspec.Key) {
	t := d.router.Table()
	for _, k := range keys {
		paths := t.Paths(k)
		if len(paths) == 0 {
			continue
		}
		var from []string
		for _, p := range paths {
			from = append(from, d.nodeIDFor(p.From))
		}
		slices.Sort(from)
		d.screen.printDetail("%s  [%s]", display.RoundRates(paths[0].Rule.String()), joinWithCommas(from))
	}
}
