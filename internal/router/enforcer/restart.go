package enforcer

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/atomicfile"
	"github.com/tidegate/tidegate/internal/bgprouter"
)

// The table stays in the kernel when the process ends, and its rules are saved beside the socket. The next process treats them like the
// stale routes of a graceful restart (RFC 4724): each stays until a node sends it or its End-of-RIB, and at most for expire_after.

// resyncTime is how long a node that sends no End-of-RIB gets for its rules. It sends 10,000 in well under a second.
const resyncTime = 5 * time.Second

// savedRule is a rule in the file: either a FlowSpec rule or a blackhole route.
type savedRule struct {
	Rule      string       `json:"rule,omitempty"`
	Blackhole netip.Prefix `json:"blackhole,omitzero"`
	// Until is set if the rule was restored itself, so that repeated restarts do not keep it for ever.
	Until time.Time `json:"until,omitzero"`
}

type restoredRoute struct {
	bgprouter.Route
	until time.Time
}

// restored is the rules of the previous process that no node has confirmed or withdrawn yet.
type restored struct {
	mu     sync.Mutex // guards routes
	routes map[flowspec.Key]restoredRoute
}

// parseSaved reads the file. No rule stays beyond latest.
func parseSaved(data []byte, latest time.Time) (map[flowspec.Key]restoredRoute, error) {
	var saved []savedRule
	if err := json.Unmarshal(data, &saved); err != nil {
		return nil, err
	}
	routes := map[flowspec.Key]restoredRoute{}
	for _, s := range saved {
		route, err := s.route()
		if err != nil {
			return nil, err
		}
		until := latest
		if !s.Until.IsZero() && s.Until.Before(latest) {
			until = s.Until
		}
		routes[route.Key] = restoredRoute{route, until}
	}
	return routes, nil
}

func (s savedRule) route() (bgprouter.Route, error) {
	if prefix := s.Blackhole.Masked(); prefix.IsValid() {
		return bgprouter.Route{Key: wanted.RTBHKey(prefix), Unicast: true, Prefix: prefix, Communities: []uint32{blackhole}}, nil
	}
	rule, err := flowspec.ParseRule(s.Rule)
	if err != nil {
		return bgprouter.Route{}, fmt.Errorf("cannot read rule %q: %w", s.Rule, err)
	}
	return bgprouter.Route{Key: rule.Match.Key(), Rule: rule}, nil
}

// follow forgets the rules that an UPDATE settles.
func (r *restored) follow(u bgprouter.Update) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range u.Announced {
		delete(r.routes, u.Announced[i].Key)
	}
	for _, k := range u.Withdrawn {
		delete(r.routes, k)
	}
	if u.EndOfRIB == 0 && u.EndOfUnicast == 0 {
		return
	}
	maps.DeleteFunc(r.routes, func(_ flowspec.Key, route restoredRoute) bool {
		if route.Unicast {
			return u.EndOfUnicast != 0 && route.Prefix.Addr().Is4() == (u.EndOfUnicast == flowspec.IPv4)
		}
		return route.Rule.Match.Family == u.EndOfRIB
	})
}

// sessionBegan shortens the time of the rules that a session without graceful restart carries.
func (r *restored) sessionBegan(s bgprouter.Session) {
	if s.Graceful {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	until := s.Up.Add(resyncTime)
	for k, route := range r.routes {
		carried := len(s.Families) > 0
		if route.Unicast {
			carried = len(s.Unicast) > 0
		}
		if carried && until.Before(route.until) {
			route.until = until
			r.routes[k] = route
		}
	}
}

// expire forgets the rules whose time is over, and reports whether there were any.
func (r *restored) expire(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.routes)
	maps.DeleteFunc(r.routes, func(_ flowspec.Key, route restoredRoute) bool { return !now.Before(route.until) })
	return len(r.routes) < before
}

func (r *restored) snapshot() map[flowspec.Key]restoredRoute {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.routes)
}

// outlivesProcess reports whether the table stays in the kernel when the process ends.
func (c *Config) outlivesProcess() bool { return c.ExpireAfter > 0 && c.Socket != "" }

func (c *Config) savedFile() string { return c.Socket + ".rules" }

// restore takes over the rules of the previous process, if the kernel still enforces them. It runs before any session.
func (e *Edge) restore() {
	table, ok := e.kernel.(*Table)
	if !ok || !e.cfg.outlivesProcess() || !table.Leased() {
		return
	}
	now := time.Now()
	data, err := os.ReadFile(e.cfg.savedFile())
	if err == nil {
		e.restored.routes, err = parseSaved(data, now.Add(time.Duration(e.cfg.ExpireAfter)))
	}
	if err != nil {
		e.log.Warn("cannot restore the rules of the previous process; nothing is filtered until a node connects", "error", err)
		return
	}
	e.restored.expire(now)
	e.log.Info("restored the rules of the previous process", "rules", len(e.restored.routes))
}

// save writes the installed rules for the next process.
func (e *Edge) save() {
	if !e.cfg.outlivesProcess() {
		return
	}
	saved := e.installedRules()
	err := atomicfile.Stream(e.cfg.savedFile(), atomicfile.NoSync, func(w io.Writer) error { return json.NewEncoder(w).Encode(saved) })
	if err != nil {
		e.log.Error("cannot save the rules; a restart would interrupt filtering", "error", err)
		_ = os.Remove(e.cfg.savedFile()) // an outdated file would bring back withdrawn rules; it may not exist
	}
}

func (e *Edge) installedRules() []savedRule {
	e.mu.Lock()
	defer e.mu.Unlock()
	var saved []savedRule
	for _, h := range e.rules {
		switch {
		case h.installed.IsZero():
		case h.best.Unicast:
			saved = append(saved, savedRule{Blackhole: h.best.Prefix, Until: h.restoredUntil})
		default:
			saved = append(saved, savedRule{Rule: h.best.Rule.String(), Until: h.restoredUntil})
		}
	}
	return saved
}
