package inventory

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// Scrubber is the document for a scrubbing appliance or cluster in the operator's own network.
type Scrubber struct {
	Name        string                  `level:"4"`
	IPv4        ScrubberTarget          `level:"4"` // zero if IPv4 is not scrubbed
	IPv6        ScrubberTarget          `level:"4"`
	Capacity    flowspec.BytesPerSecond `level:"4"` // total for all diverted attacks
	HealthCheck HealthCheck             `level:"4"`
	Disabled    bool                    `level:"4"` // drained for maintenance
	Note        string                  `level:"4"`
}

// ScrubberTarget specifies how routers redirect traffic to a scrubber. At most one of its fields is
// set.
type ScrubberTarget struct {
	// RouteTarget is the import route target of the scrubber's VRF.
	RouteTarget flowspec.RouteTarget `level:"4"`
	NextHop     netip.Addr           `level:"4"`
}

// HealthCheck specifies how the leader checks the health of a scrubber.
type HealthCheck struct {
	URL string `level:"4"` // see Endpoint for the format
	// Interval is the time between checks, and also their timeout. Zero means 2 seconds.
	Interval time.Duration `level:"4"`
	// HoldDown is how long the scrubber stays unused after a failure. Zero means one minute.
	HoldDown time.Duration `level:"4"`
}

// MaxCheckInterval is the longest interval of a health check.
const MaxCheckInterval = 10 * time.Second

// Every returns the interval between two health checks, or its default.
func (h HealthCheck) Every() time.Duration { return cmp.Or(h.Interval, 2*time.Second) }

// Hold returns the hold-down time, for which a scrubber stays unused after its first failure. The
// default is one minute.
func (h HealthCheck) Hold() time.Duration { return cmp.Or(h.HoldDown, time.Minute) }

// Endpoint parses the health check URL, which is tcp://ADDRESS:PORT or
// http(s)://ADDRESS[:PORT][/PATH]. It rejects host names, because DNS may be under attack, and
// link-local addresses, because cloud providers serve credentials there.
func (h HealthCheck) Endpoint() (scheme string, at netip.AddrPort, err error) {
	scheme, rest, _ := strings.Cut(h.URL, "://")
	host, path, _ := strings.Cut(rest, "/")
	port, known := map[string]string{"tcp": "", "http": ":80", "https": ":443"}[scheme]
	if at, err = netip.ParseAddrPort(host); err != nil {
		at, err = netip.ParseAddrPort(host + port)
	}
	switch a := at.Addr().Unmap(); {
	case !known:
		err = errors.New("the scheme is not tcp, http or https")
	case strings.Contains(host, "@"):
		err = errors.New("credentials do not belong in a document")
	case err != nil || at.Port() == 0:
		err = errors.New("the host is not an IP address with a valid port")
	case !a.IsGlobalUnicast() && !a.IsLoopback() || at.Addr().Zone() != "":
		err = errors.New("the address is link-local, multicast or unspecified")
	case scheme == "tcp" && path != "":
		err = errors.New("a TCP health check cannot have a path")
	case len(path) > maxTextLength || strings.ContainsFunc(path, func(r rune) bool { return r <= ' ' || r > '~' }):
		err = errors.New("the path is too long, or has characters that must be percent-encoded")
	}
	return scheme, at, err
}

// Ref returns the kind and the name of d.
func (d *Scrubber) Ref() DocumentRef { return DocumentRef{KindScrubber, d.Name} }

// Redirect returns the action that diverts traffic of family f to the scrubber. The boolean is
// false if the scrubber has no target for that family.
func (d *Scrubber) Redirect(f flowspec.Family) (attack.Action, bool) {
	t := d.IPv4
	if f == flowspec.IPv6 {
		t = d.IPv6
	}
	if t.NextHop.IsValid() {
		return attack.Action{Kind: attack.RedirectIP, Address: t.NextHop, Scrubber: d.Name}, true
	}
	return attack.Action{Kind: attack.Redirect, Target: t.RouteTarget, Scrubber: d.Name}, t != ScrubberTarget{}
}

// Validate returns the violations in the Scrubber document, without consulting other documents.
func (d *Scrubber) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	c.validateName("name", d.Name)
	if d.IPv4 == (ScrubberTarget{}) && d.IPv6 == (ScrubberTarget{}) {
		c.addViolation("ipv4", "the scrubber has no target", `write ipv4, ipv6 or both, such as {route_target: "65001:666"} or {next_hop: 192.0.2.1}`)
	}
	c.validateScrubberTarget("ipv4", d.IPv4, flowspec.IPv4)
	c.validateScrubberTarget("ipv6", d.IPv6, flowspec.IPv6)
	if !(d.Capacity >= minCapacity && d.Capacity <= maxThreshold) {
		// The negated comparison also rejects NaN.
		c.addViolation("capacity", "the capacity is missing or not plausible", "write how much attack traffic the scrubber handles, such as 40Gbps")
	}
	const example = "write a URL such as http://192.0.2.50:8080/health or tcp://192.0.2.50:443"
	if _, _, err := d.HealthCheck.Endpoint(); d.HealthCheck.URL == "" {
		c.addViolation("health_check.url", "the URL is missing", example)
	} else if err != nil {
		c.addViolation("health_check.url", err.Error(), example)
	}
	if t := d.HealthCheck.Every(); t < time.Second || t > MaxCheckInterval {
		c.addViolation("health_check.interval", reason.Span(t)+" is not between 1s and "+reason.Span(MaxCheckInterval), "omit interval for the default of 2s")
	}
	if t := d.HealthCheck.Hold(); t < time.Second || t > time.Hour {
		c.addViolation("health_check.hold_down", reason.Span(t)+" is not between 1s and 1h", "omit hold_down for the default of 1m")
	}
	c.validateText("note", d.Note)
	return c.violations
}

func (c *documentValidator) validateScrubberTarget(field string, t ScrubberTarget, f flowspec.Family) {
	action, key := attack.Action{Kind: attack.Redirect, Target: t.RouteTarget}, "route_target"
	switch {
	case t == ScrubberTarget{}:
		return
	case t.NextHop.IsValid() && t.RouteTarget != flowspec.RouteTarget{}:
		c.addViolation(field, "route_target and next_hop are mutually exclusive", "remove route_target or next_hop")
		return
	case t.NextHop.IsValid():
		action, key = attack.Action{Kind: attack.RedirectIP, Address: t.NextHop}, "next_hop"
	}
	for _, w := range action.Check(f) {
		c.addViolation(Below(field, key), w.Problem, w.Fix)
	}
}

// validateScrubberReferences checks that each scrubber named in the steps of d exists.
func (c *crossValidator) validateScrubberReferences(d *Policy) {
	for i, step := range d.steps() {
		name, field := step.Action.Scrubber, "action.scrubber"
		if len(d.Ladder) > 0 {
			field = Below(indexedField("ladder", i), field)
		}
		if _, ok := c.inv.Scrubber(name); name != "" && !ok {
			c.addViolation(d.Ref(), field, fmt.Sprintf("there is no scrubber %q", Clip(name)),
				"correct the name or remove the step; to take a scrubber out of service, write disabled: true in its document")
		}
	}
}
