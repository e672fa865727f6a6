package bgp

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// FakeRouter is a FlowSpec router without sockets, for tests on the fake clock. It accepts every
// session at once, and forgets its rules when the session ends.
type FakeRouter struct {
	Name string
	// Rejects, if not nil, reports whether the router ends the session when it receives a rule.
	Rejects func(flowspec.Key) bool

	mu       sync.Mutex // guards the fields below, and those of the router's connections
	current  *fakeConnection
	sessions int
}

// ConnectTo makes the speaker connect to the given routers instead of the network.
func (c *Config) ConnectTo(routers ...*FakeRouter) {
	c.dial = func(cfg session.Config) transport {
		r := routers[slices.IndexFunc(routers, func(r *FakeRouter) bool { return r.Name == cfg.Router.Name })]
		defer cfg.Wake()
		r.mu.Lock()
		defer r.mu.Unlock()
		up := session.Established{HoldTime: cfg.HoldTime, Families: []flowspec.Family{flowspec.IPv4}}
		r.current = &fakeConnection{
			router: r, wake: cfg.Wake, rules: map[flowspec.Key]bool{},
			events: []session.Event{session.Connected{}, session.Opened{}, up},
		}
		r.sessions++
		return r.current
	}
}

// Config returns the router's entry in a Set, with the address 192.0.2.host.
func (r *FakeRouter) Config(host byte) wanted.Router {
	return wanted.Router{
		Name: r.Name, Address: netip.AddrFrom4([4]byte{192, 0, 2, host}), ASN: 65010, Group: "edge",
		Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: 100_000,
	}
}

// Keys returns the sorted keys of the router's rules.
func (r *FakeRouter) Keys() []flowspec.Key {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(r.current.rules))
}

// Sessions returns the number of sessions that the router has had.
func (r *FakeRouter) Sessions() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sessions
}

// EndSession ends the session with a Cease (administrative reset), or as a lost connection.
func (r *FakeRouter) EndSession(cease bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var ev session.Ended
	if cease {
		ev.Received = &session.Notification{Code: 6, Subcode: 4}
	}
	r.current.end(ev)
}

// fakeConnection is one session with a FakeRouter.
type fakeConnection struct {
	router *FakeRouter
	wake   func()
	events []session.Event
	rules  map[flowspec.Key]bool // nil once the session has ended
}

// end ends the session. The caller must hold the router's mutex.
func (c *fakeConnection) end(ev session.Ended) {
	c.rules, c.events = nil, append(c.events, ev)
	c.wake()
}

func (c *fakeConnection) Events() (events []session.Event) {
	c.router.mu.Lock()
	defer c.router.mu.Unlock()
	events, c.events = c.events, nil
	return events
}

func (c *fakeConnection) Send(updates []session.Update) error {
	r := c.router
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.rules == nil {
		return errors.New("the connection is closed")
	}
	for _, u := range updates {
		switch {
		case u.Withdraw:
			delete(c.rules, u.Key())
		case r.Rejects == nil || !r.Rejects(u.Key()):
			c.rules[u.Key()] = true
		default:
			c.end(updateRejected)
			return nil
		}
	}
	return nil
}

func (*fakeConnection) SendEndOfRIB() error                       { return nil }
func (*fakeConnection) Unacknowledged() (session.SendQueue, bool) { return session.SendQueue{}, true }

func (c *fakeConnection) Close() {
	c.router.mu.Lock()
	defer c.router.mu.Unlock()
	c.rules = nil
}
