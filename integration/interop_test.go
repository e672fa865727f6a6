package integration_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/routers"
)

// outcome describes how a router handled a cell, which is one rule of the interoperability matrix.
type outcome string

const (
	equal   outcome = "equal"   // the router's table shows the rule that was announced
	changed outcome = "changed" // the router's table shows a different rule
	refused outcome = "refused" // the session stays up, but the table lacks the rule
	lost    outcome = "lost"    // the session ends, and all its rules are lost
)

// result is an outcome with its evidence.
type result struct {
	outcome outcome
	detail  string // the router's table entry, or why the session ended
}

// interopSession is one BGP session between the speaker and a router. It carries either many cells,
// or a single cell that is known to reset the session.
type interopSession struct {
	name   string
	router routers.Lister
	relay  *routers.Relay
	cells  []*cell
	// sentinels holds one rule per family, which is announced last. Once the router has them, it
	// has processed all cells.
	sentinels []flowspec.Rule
	// connections is the number of TCP connections until the session was established, which may be
	// several on a busy machine. A further connection means that the session was reset.
	connections int
	up          time.Time
	// endReason is the reason why the session first ended. Later attempts to connect may fail for
	// other reasons.
	endReason string
}

// interop is the speaker of the interoperability test, with its sessions.
type interop struct {
	t       *testing.T
	speaker *bgp.Speaker
	elapsed func() wanted.Instant
	lines   []*interopSession
	stop    func()
}

// neighbour returns the source address of session i. Each session has its own, so that the failure
// of one does not delay another.
func neighbour(i int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 1, byte(i + 1)}) }

const maxNeighbours = 120

// TestInterop announces every component with every action, and every operator of the safe subset,
// through the real speaker to FRR, BIRD, ExaBGP and gobgpd. It compares each router's table with
// the announced rules. Every difference must be listed in interopKnown, and every listed difference
// must still occur. The results must also match docs/contributing/interop.md.
func TestInterop(t *testing.T) {
	routers.Require(t)
	l, tested := interopLab(t)
	all := cells(t)
	var lines []*interopSession
	add := func(name string, r routers.Router, which []*cell) {
		lines = append(lines, newInteropSession(t, l, name, len(lines), r, which))
	}
	// Each router gets its cells (the rules of the matrix) over one session. A cell that is known
	// to reset the session gets a session of its own, so that the other cells are not lost.
	for _, r := range tested {
		batch := slices.DeleteFunc(slices.Clone(all), func(c *cell) bool { return expectedOf(r.Name(), c).outcome == lost })
		add(r.Name(), r, batch)
		for _, c := range all {
			if !slices.Contains(batch, c) {
				add(fmt.Sprintf("%s, alone %d", r.Name(), len(lines)), r, []*cell{c})
			}
		}
	}
	i := startInterop(t, lines)
	defer i.stop()
	i.announce()
	results := map[string]map[*cell]result{}
	for _, ln := range i.lines {
		name := ln.router.Name()
		if results[name] == nil {
			results[name] = map[*cell]result{}
		}
		maps.Copy(results[name], i.readResults(ln))
	}
	i.stop()
	for _, ln := range i.lines {
		if len(ln.cells) > 1 && ln.wasReset() {
			t.Fatalf("%s: the session was reset, and no known deviation explains it: %s\n%s", ln.name, ln.endReason, bisectSessionReset(t, l, ln, len(lines)))
		}
	}
	for _, r := range tested {
		checkKnown(t, r.Name(), all, results[r.Name()])
	}
	comparePage(t, renderInteropPage(t, tested, all, results, measureUnsafe(t)))
}

// interopLab starts all routers in a lab, each configured with maxNeighbours neighbours.
func interopLab(t *testing.T) (*routers.Lab, []routers.Router) {
	t.Helper()
	var neighbours []netip.Addr
	for i := range maxNeighbours {
		neighbours = append(neighbours, neighbour(i))
	}
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{Neighbours: neighbours, ASN: nodeASN}) })
	routers, err := l.StartRouters(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return l, routers
}

// newInteropSession opens a relay to the router r from the address neighbour(number), and returns a
// session for the given cells.
func newInteropSession(t *testing.T, l *routers.Lab, name string, number int, r routers.Router, which []*cell) *interopSession {
	t.Helper()
	lister, ok := r.(routers.Lister)
	if !ok {
		t.Fatalf("%s does not implement routers.Lister", r.Name())
	}
	relay, err := l.Relay(neighbour(number), netip.AddrPortFrom(r.Address(), routers.Port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := relay.Close(); err != nil {
			t.Errorf("cannot close relay: %v", err)
		}
	})
	return &interopSession{
		name: name, router: lister, relay: relay, cells: which,
		sentinels: parseRules(t, []string{
			fmt.Sprintf("dst 203.0.255.%d/32 => discard", number), fmt.Sprintf("dst 2001:db8:ffff::%x/128 => discard", number),
		}),
	}
}

// startInterop starts a speaker for the given sessions.
func startInterop(t *testing.T, lines []*interopSession) *interop {
	t.Helper()
	start := time.Now()
	i := &interop{t: t, lines: lines, elapsed: func() wanted.Instant { return wanted.Instant(time.Since(start)) + 1 }}
	var err error
	i.speaker, err = bgp.New(bgp.Config{ASN: nodeASN, RouterID: netip.MustParseAddr("192.0.2.1")}, bgp.Deps{Elapsed: i.elapsed})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- i.speaker.Run(ctx) }()
	i.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("cannot run the speaker: %v", err)
		}
	})
	return i
}

// bisectSessionReset finds and describes the cell that resets the session ln. It bisects the cells,
// using a new session for each attempt. The argument number is the index of the first unused
// neighbour address.
func bisectSessionReset(t *testing.T, l *routers.Lab, ln *interopSession, number int) string {
	t.Helper()
	ends := func(which []*cell) bool {
		try := newInteropSession(t, l, "some", number, ln.router, which)
		number++
		i := startInterop(t, []*interopSession{try})
		defer i.stop()
		i.announce()
		i.readResults(try)
		return try.wasReset()
	}
	suspects := ln.cells
	for len(suspects) > 1 {
		if half := suspects[:len(suspects)/2]; ends(half) {
			suspects = half
		} else {
			suspects = suspects[len(half):]
		}
	}
	if !ends(suspects) {
		return "no single rule resets the session"
	}
	return fmt.Sprintf("the session is reset by %s\n  announced %s", suspects[0].id(), suspects[0].rule)
}

// announce establishes all sessions, then announces their cells, and finally their sentinels. After
// each step, it waits until the speaker has sent everything on each session that is still up.
func (i *interop) announce() {
	i.t.Helper()
	// Revision 1 is empty, revision 2 adds the cells, and revision 3 adds the sentinels.
	i.setRoutes(1, false, false)
	for _, ln := range i.lines {
		ln.connections, ln.up = ln.relay.Accepted(), time.Now()
	}
	i.setRoutes(2, true, false)
	i.setRoutes(3, true, true)
}

// setRoutes gives the speaker a new revision of its routes, and waits until each session that was
// not reset has sent it. The arguments cells and marks select whether the revision contains the
// cells' rules and the sentinels.
func (i *interop) setRoutes(revision uint64, cells, marks bool) {
	i.t.Helper()
	until := i.elapsed() + wanted.Instant(time.Hour)
	set := wanted.Set{
		Revision: revision, LeaseUntil: until,
		Official:  prefixesOf("203.0.0.0/16", "198.18.0.0/15", "2001:db8::/32"),
		Protected: prefixesOf("192.0.2.0/31"),
	}
	routes := map[flowspec.Key]*wanted.Route{}
	var keys []flowspec.Key
	for _, ln := range i.lines {
		set.Routers = append(set.Routers, wanted.Router{
			Name: ln.name, Group: ln.name, Address: ln.relay.Addr().Addr(), Port: ln.relay.Addr().Port(), ASN: ln.router.ASN(),
			Carries: wanted.FlowSpec, IPv4: true, IPv6: true, MaxRoutes: 10_000,
		})
		var rules []flowspec.Rule
		if cells {
			for _, c := range ln.cells {
				rules = append(rules, c.rule)
			}
		}
		if marks {
			rules = append(rules, ln.sentinels...)
		}
		for _, rule := range rules {
			key := rule.Match.Key()
			if routes[key] == nil {
				routes[key] = &wanted.Route{Kind: wanted.FlowSpec, Rule: rule, Key: key, MED: 1, NotAfter: until}
				keys = append(keys, key)
			}
			routes[key].Groups = append(routes[key].Groups, ln.name)
		}
	}
	for _, k := range keys {
		set.Routes = append(set.Routes, routes[k])
	}
	if err := i.speaker.Set(i.t.Context(), set); err != nil {
		i.t.Fatal(err)
	}
	eventually(i.t, fmt.Sprintf("revision %d is sent", revision), func(context.Context) error {
		var errs []error
		for _, s := range i.sessions() {
			if s.Refused > 0 || s.OverBudget > 0 {
				i.t.Fatalf("%s: the speaker refused %d rules, and %d exceed its budget; want 0 and 0: %v", s.Router.Name, s.Refused, s.OverBudget, refusals(s.Routes))
			}
			if ln := i.sessionByName(s.Router.Name); !ln.wasReset() && (s.State != wanted.SessionEstablished || s.Settled != revision) {
				errs = append(errs, fmt.Errorf("%s is %s, settled %d: %s", s.Router.Name, s.State, s.Settled, s.LastError))
			}
		}
		return errors.Join(errs...)
	})
}

// sessions returns the status of the speaker's sessions. It also records the end reason of each
// session that was reset.
func (i *interop) sessions() []wanted.SessionStatus {
	all := i.speaker.Status().Sessions
	for _, s := range all {
		if ln := i.sessionByName(s.Router.Name); ln.wasReset() && ln.endReason == "" && s.LastErrorAt.After(ln.up) {
			ln.endReason = s.LastError
		}
	}
	return all
}

// refusals returns the distinct reasons for which the speaker refused routes.
func refusals(routes []wanted.RouteStatus) []string {
	var out []string
	for _, r := range routes {
		if r.Detail != "" {
			out = append(out, fmt.Sprintf("%s: %s", r.Refusal, r.Detail))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (i *interop) sessionByName(name string) *interopSession {
	return i.lines[slices.IndexFunc(i.lines, func(l *interopSession) bool { return l.name == name })]
}

// wasReset reports whether the session has ended since it was first established.
func (l *interopSession) wasReset() bool {
	return l.connections > 0 && l.relay.Accepted() > l.connections
}

// readResults waits until the router has processed all rules of the session ln, or the session was
// reset, and returns the result of each cell.
func (i *interop) readResults(ln *interopSession) map[*cell]result {
	i.t.Helper()
	out := map[*cell]result{}
	var entries []routers.Entry
	eventually(i.t, ln.name+" has all rules", func(ctx context.Context) error {
		i.sessions()
		if ln.wasReset() {
			if ln.endReason == "" {
				return errors.New("the session was reset, but the speaker reports no reason yet")
			}
			return nil
		}
		var err error
		if entries, err = ln.router.Entries(ctx); err != nil {
			return err
		}
		for _, mark := range ln.sentinels {
			if !slices.ContainsFunc(entries, func(e routers.Entry) bool { return e.Err == nil && e.Rule.Equal(routers.Plain(mark)) }) {
				return fmt.Errorf("the sentinel %s is missing", mark)
			}
		}
		return nil
	})
	for _, c := range ln.cells {
		if ln.wasReset() {
			out[c] = result{lost, ln.endReason}
			continue
		}
		out[c] = classifyCell(ln.router, c, entries)
	}
	return out
}

// classifyCell compares c with the router's table entry for the same destination.
func classifyCell(r routers.Router, c *cell, entries []routers.Entry) result {
	at := slices.IndexFunc(entries, func(e routers.Entry) bool {
		dst, ok := e.Rule.Match.Destination()
		return ok && dst == c.destination()
	})
	if at < 0 {
		return result{refused, ""}
	}
	e := entries[at]
	shown := result{changed, strings.ReplaceAll(e.Raw, "\n", " ")}
	want := r.Shown(c.rule)
	if e.Err == nil && cmp.Equal(want, e.Rule, cmpopts.EquateComparable(netip.Prefix{}, netip.Addr{}), cmpopts.EquateEmpty()) {
		shown.outcome = equal
	}
	return shown
}

func prefixesOf(texts ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range texts {
		out = append(out, netip.MustParsePrefix(text))
	}
	return out
}
