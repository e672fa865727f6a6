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
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// When the process ends, the table stays in the kernel and its rules remain saved in a file next to
// the status socket. The next process treats them like the stale routes of a graceful restart (RFC
// 4724). It keeps each rule until a node announces or withdraws it or sends End-of-RIB, and at most
// for expire_after.

// resyncTime is how long rules restored from the previous process are kept after a node without
// graceful restart connects. Such a node sends no End-of-RIB marker, and must announce the rules
// again within this time. A node sends 10,000 rules in well under a second.
const resyncTime = 5 * time.Second

// savedRule is an entry of the saved rules file: either a FlowSpec rule or an RTBH route.
type savedRule struct {
	Rule      string       `json:"rule,omitempty"`
	Blackhole netip.Prefix `json:"blackhole,omitzero"`
	// Until is the expiry time of a rule that the saving process had itself restored from an
	// earlier process. It prevents repeated restarts from keeping the rule forever.
	Until time.Time `json:"until,omitzero"`
}

// restoredRoute is a route of the previous process, with the time at which it expires.
type restoredRoute struct {
	receiver.Route
	until time.Time
}

// restoredRules holds the rules of the previous process that no node has confirmed or withdrawn
// yet.
type restoredRules struct {
	mu     sync.Mutex // guards routes
	routes map[flowspec.Key]restoredRoute
}

// parseSavedRules decodes the saved rules file. The argument latest is an upper bound for the expiry
// times of the returned routes.
func parseSavedRules(data []byte, latest time.Time) (map[flowspec.Key]restoredRoute, error) {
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

func (s savedRule) route() (receiver.Route, error) {
	if prefix := s.Blackhole.Masked(); prefix.IsValid() {
		return receiver.Route{Key: wanted.RTBHKey(prefix), Unicast: true, Prefix: prefix, Communities: []uint32{blackholeCommunity}}, nil
	}
	rule, err := flowspec.ParseRule(s.Rule)
	if err != nil {
		return receiver.Route{}, fmt.Errorf("cannot read rule %q: %w", s.Rule, err)
	}
	return receiver.Route{Key: rule.Match.Key(), Rule: rule}, nil
}

// applyUpdate removes the restored rules that the BGP update announces or withdraws. An End-of-RIB
// marker removes all restored rules of its family.
func (r *restoredRules) applyUpdate(u receiver.Update) {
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

// shortenExpiryForResync makes restored rules expire within resyncTime if the new session s carries
// their kind, FlowSpec or unicast. It does nothing if s uses graceful restart, because End-of-RIB
// then ends these rules.
func (r *restoredRules) shortenExpiryForResync(s receiver.Session) {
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

// expire removes the restored rules that have expired at the given time, and reports whether there
// were any.
func (r *restoredRules) expire(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.routes)
	maps.DeleteFunc(r.routes, func(_ flowspec.Key, route restoredRoute) bool { return !now.Before(route.until) })
	return len(r.routes) < before
}

func (r *restoredRules) snapshot() map[flowspec.Key]restoredRoute {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.routes)
}

// keepsTableAfterExit reports whether the table stays in the kernel when the process ends.
func (c *Config) keepsTableAfterExit() bool { return c.ExpireAfter > 0 && c.Socket != "" }

func (c *Config) savedFile() string { return c.Socket + ".rules" }

// restoreRules loads the saved rules of the previous process, if the kernel still enforces them. It
// must run before the first session starts.
func (e *Enforcer) restoreRules() {
	table, ok := e.kernel.(*Table)
	if !ok || !e.cfg.keepsTableAfterExit() || !table.Leased() {
		return
	}
	now := time.Now()
	data, err := os.ReadFile(e.cfg.savedFile())
	if err == nil {
		e.restored.routes, err = parseSavedRules(data, now.Add(time.Duration(e.cfg.ExpireAfter)))
	}
	if err != nil {
		e.log.Warn("cannot restore the rules of the previous process; nothing is filtered until a node connects", "error", err)
		return
	}
	e.restored.expire(now)
	e.log.Info("restored the rules of the previous process", "rules", len(e.restored.routes))
}

// saveRules writes the installed rules to a file for the next process.
func (e *Enforcer) saveRules() {
	if !e.cfg.keepsTableAfterExit() {
		return
	}
	saved := e.installedRules()
	err := atomicfile.Stream(e.cfg.savedFile(), atomicfile.NoSync, func(w io.Writer) error { return json.NewEncoder(w).Encode(saved) })
	if err != nil {
		e.log.Error("cannot save the rules; a restart would interrupt filtering", "error", err)
		_ = os.Remove(e.cfg.savedFile()) // A stale file would restore withdrawn rules.
	}
}

func (e *Enforcer) installedRules() []savedRule {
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
