package bgp

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Config holds the settings that are fixed for the lifetime of a Speaker. Settings that can change
// at run time are passed in a wanted.Set.
type Config struct {
	// ASN is the local autonomous system number. A router with the same ASN is an iBGP peer.
	ASN flowspec.ASN
	// RouterID is the local BGP identifier (RFC 4271 section 4.2), an IPv4 address. It must differ
	// on each node of a cluster, because routers use it to distinguish the nodes.
	RouterID netip.Addr
	// LocalAddress is the source address for sessions with routers of the same address family, and
	// LocalIPv6 is the source address for sessions with IPv6 routers. If no address is set, the
	// kernel chooses one.
	LocalAddress, LocalIPv6 netip.Addr
	// RTBHAddress and RTBHIPv6 are the source addresses for RTBH sessions; they default to the
	// addresses for FlowSpec sessions. UpstreamAddress and UpstreamIPv6 are the source addresses
	// for sessions that carry Upstream routes; they default to the addresses for RTBH sessions.
	// Most routers identify a peer by its address alone, so each session with the same router needs
	// a different source address.
	RTBHAddress, RTBHIPv6         netip.Addr
	UpstreamAddress, UpstreamIPv6 netip.Addr
	// HoldTime is the hold time proposed in the OPEN message (RFC 4271 section 4.2). It must be a
	// whole number of seconds, at least 3. The default is 30 s.
	HoldTime time.Duration
	// StuckAfter is how long UPDATEs may be pending without any progress before the session is
	// reported as stuck. The default is 5 s.
	StuckAfter time.Duration
	// ResetAfter is how long a session may remain stuck before it is reset. Withdrawals no longer
	// reach such a router, so the broken connection or the router's own hold timer has to remove
	// the routes. The default is 30 s.
	ResetAfter time.Duration
	// OutFile is the path of the file that stores the drain request (see StayOut), so that the
	// request survives a restart. If it is empty, the request is not stored. The directory must
	// exist when StayOut is called.
	OutFile string

	// RestartTime is the graceful restart time (RFC 4724): how long routers should keep our routes
	// after a session breaks without a NOTIFICATION, for example because this process crashed. It
	// is a whole number of seconds up to MaxRestartTime. If it is zero, routers drop the routes
	// immediately. Set it for a speaker that is restarted at once with its last Set. An orderly
	// close of a session still removes all routes.
	RestartTime time.Duration
	// Restarted indicates that this process replaces an earlier one, so the routers listed in the
	// first Set may still hold that process's routes.
	Restarted bool
	// Quarantined returns a sentence that explains why the router with the given address must not
	// be dialled, or "" if it may be dialled. It is called before each connection attempt, from
	// several goroutines. It may be nil.
	Quarantined func(netip.Addr) string
	// Connecting, if not nil, is called before each session with the router and the ID of the GoBGP
	// instance (engine) that serves it. The GoBGP goroutines that read the router's messages carry
	// that ID in the pprof label LabelEngine, which appears in a crash report.
	Connecting func(engine string, router wanted.Router)

	// TrialAfter returns how long this speaker waits before a trial. In a trial, the speaker
	// resends rules that may have made a router end its session, or tests whether the router
	// accepts more routes. Each node of a cluster uses a different delay, so that one node finds
	// the cause for all. If TrialAfter is nil or returns zero, this node tries first. It must not
	// block.
	TrialAfter func() time.Duration

	// These fields let tests override the constants defaultProvenAfter and supersededWait.
	provenAfter    time.Duration // defaultProvenAfter if zero
	supersededWait time.Duration // the constant supersededWait if zero
	// dial, if not nil, replaces session.Dial. Tests on the fake clock cannot use real sockets.
	dial func(session.Config) transport
}

// Deps holds the external dependencies of a Speaker.
type Deps struct {
	// Logger receives state changes and refused routes. If it is nil, nothing is logged.
	Logger *slog.Logger
	// Elapsed reads the node's monotonic boot-time clock, in which NotAfter and LeaseUntil are
	// expressed. It is required. It is called frequently and from several goroutines, including for
	// each write of announcements.
	Elapsed func() wanted.Instant
	// Now reads the wall clock, which is used only for times that are shown to people. The default
	// is time.Now.
	Now func() time.Time
	// Registerer, if not nil, is where the speaker registers its metrics while Run is running.
	Registerer prometheus.Registerer
}

// MaxRestartTime is the largest allowed Config.RestartTime. The restart time is capped because it
// adds to every guaranteed bound on how long a router keeps a route.
const MaxRestartTime = time.Minute

// LabelEngine is the name of the runtime/pprof label on GoBGP's goroutines. Its value identifies
// the GoBGP instance; see Config.Connecting.
const LabelEngine = session.LabelEngine

const (
	defaultHoldTime   = 30 * time.Second
	defaultStuckAfter = 5 * time.Second
	defaultResetAfter = 30 * time.Second
)

// withDefaults returns a copy of c in which unset durations have their default values.
func (c Config) withDefaults() Config {
	c.HoldTime = cmp.Or(c.HoldTime, defaultHoldTime)
	c.StuckAfter = cmp.Or(c.StuckAfter, defaultStuckAfter)
	c.provenAfter = cmp.Or(c.provenAfter, defaultProvenAfter)
	c.ResetAfter = cmp.Or(c.ResetAfter, defaultResetAfter)
	return c
}

// holdTimeFor returns the hold time to propose to r: the router's own setting if it has one, and
// c.HoldTime otherwise.
func (c *Config) holdTimeFor(r *wanted.Router) time.Duration { return cmp.Or(r.HoldTime, c.HoldTime) }

// Source returns the local source address for the session with r, or the zero Addr if the kernel
// chooses it.
func (c *Config) Source(r *wanted.Router) netip.Addr {
	all := []netip.Addr{c.LocalIPv6, c.LocalAddress}
	if r.Carries != wanted.FlowSpec {
		all = append([]netip.Addr{c.RTBHIPv6, c.RTBHAddress}, all...)
	}
	if r.Carries == wanted.Upstream {
		all = append([]netip.Addr{c.UpstreamIPv6, c.UpstreamAddress}, all...)
	}
	for _, a := range all {
		if a.IsValid() && a.Is4() == r.Address.Is4() {
			return a
		}
	}
	return netip.Addr{}
}

func (c Config) validate() error {
	switch {
	case c.ASN == 0:
		return fmt.Errorf("%w: ASN is 0", guard.ErrConfig)
	case !c.RouterID.Is4() || c.RouterID.IsUnspecified():
		return fmt.Errorf("%w: router id %q is not a usable IPv4 address", guard.ErrConfig, c.RouterID)
	case guard.IsInvalidHoldTime(c.HoldTime):
		return fmt.Errorf("%w: hold time %q is not a number of seconds from 3 to 65535", guard.ErrConfig, c.HoldTime)
	case c.StuckAfter < 0:
		return fmt.Errorf("%w: StuckAfter %q is negative", guard.ErrConfig, c.StuckAfter)
	case c.RestartTime < 0 || c.RestartTime > MaxRestartTime || c.RestartTime%time.Second != 0:
		return fmt.Errorf("%w: restart time %q is not a number of seconds up to %s", guard.ErrConfig, c.RestartTime, MaxRestartTime)
	case c.ResetAfter < 0:
		return fmt.Errorf("%w: ResetAfter %q is negative", guard.ErrConfig, c.ResetAfter)
	}
	return nil
}
