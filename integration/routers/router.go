package routers

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Seen is one path of one rule in a router's own table.
type Seen struct {
	// Rule is the rule that the router shows, normalised by Plain.
	Rule flowspec.Rule
	// From is the neighbour that announced the rule. It is zero if the router does not show the
	// neighbour.
	From netip.Addr
}

// Entry is one path of one rule in a router's table. The path may be only partly parsed.
type Entry struct {
	// Seen is the parsed path. If Err is not nil, it holds the parts that could be parsed, without
	// validation.
	Seen
	// Raw is the router's own text for the path.
	Raw string
	// Err describes the parts that could not be parsed. It is nil if the whole path was parsed.
	Err error
}

// Router is a BGP daemon that runs in the lab.
type Router interface {
	Name() string
	Address() netip.Addr
	ASN() flowspec.ASN
	// Table returns the IPv4 and IPv6 FlowSpec rules in the router's table, with one element for
	// each neighbour that announces a rule. It fails if a rule cannot be fully parsed.
	Table(ctx context.Context) ([]Seen, error)
	// Shown returns the form in which the method Table would list the rule r if it were announced.
	// That is r normalised by Plain, without the details that this router's output omits. Table
	// cannot distinguish two rules for which Shown returns the same result.
	Shown(r flowspec.Rule) flowspec.Rule
	// ShowsFrom reports whether Table fills in Seen.From.
	ShowsFrom() bool
}

// Lister is a Router that can also list rules that are only partly parsed. The routers that
// StartRouters returns implement it.
type Lister interface {
	Router
	// Entries is like Table, but also returns the rules that it cannot fully parse.
	Entries(ctx context.Context) ([]Entry, error)
}

// Plain returns r in a normal form in which the tables of all routers can be compared. For a
// bitmask with a single bit, "all of" and "any of" match the same packets, so Plain uses "any of".
// The result matches the same packets as r.
func Plain(r flowspec.Rule) flowspec.Rule {
	return mapOps(r, func(t flowspec.ComponentType, op flowspec.Op) flowspec.Op {
		if (t == flowspec.TCPFlags || t == flowspec.Fragment) && bits.OnesCount64(op.Value) == 1 {
			op.Flags &^= flowspec.All
		}
		return op
	})
}

// mapOps returns a copy of r in which each operator-value pair is replaced by the result of f.
func mapOps(r flowspec.Rule, f func(flowspec.ComponentType, flowspec.Op) flowspec.Op) flowspec.Rule {
	out := flowspec.Rule{Match: flowspec.Match{Family: r.Match.Family}, Actions: slices.Clone(r.Actions)}
	for _, c := range r.Match.Components {
		c.Ops = slices.Clone(c.Ops)
		for i, op := range c.Ops {
			c.Ops[i] = f(c.Type, op)
		}
		out.Match.Components = append(out.Match.Components, c)
	}
	return out
}

// isNumeric reports whether components of type t hold numbers, as opposed to prefixes or bitmasks.
func isNumeric(t flowspec.ComponentType) bool {
	switch t {
	case flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.TCPFlags, flowspec.Fragment:
		return false
	default:
		return true
	}
}

// newEntry builds an Entry from a parser's results. If parseErr is nil, it validates the rule and
// normalises it with Plain.
func newEntry(raw string, f flowspec.Family, comps []flowspec.Component, actions []flowspec.Action, from netip.Addr, parseErr error) Entry {
	e := Entry{Raw: raw, Err: parseErr, Seen: Seen{From: from, Rule: flowspec.Rule{
		Match: flowspec.Match{Family: f, Components: comps}, Actions: actions,
	}}}
	if e.Err != nil {
		return e
	}
	m, err := flowspec.NewMatch(f, comps...)
	if err == nil {
		var r flowspec.Rule
		if r, err = flowspec.NewRule(m, actions...); err == nil {
			e.Rule = Plain(r)
		}
	}
	e.Err = err
	return e
}

// fullyParsedPaths returns the paths of the entries from the named router. It returns err if that
// is not nil, and fails if any entry is only partly parsed.
func fullyParsedPaths(name string, entries []Entry, err error) ([]Seen, error) {
	if err != nil {
		return nil, err
	}
	var out []Seen
	for _, e := range entries {
		if e.Err != nil {
			return nil, fmt.Errorf("cannot parse %q from %s: %w", e.Raw, name, e.Err)
		}
		out = append(out, e.Seen)
	}
	return out, nil
}

// readBothFamilies calls the given function for IPv4 and for IPv6, and concatenates the results.
func readBothFamilies(read func(flowspec.Family) ([]Entry, error)) ([]Entry, error) {
	var out []Entry
	for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		entries, err := read(f)
		if err != nil {
			return nil, err
		}
		out = append(out, entries...)
	}
	return out, nil
}

// parsePrefix parses a destination or source prefix component.
func parsePrefix(t flowspec.ComponentType, text string) (flowspec.Component, error) {
	p, err := netip.ParsePrefix(text)
	return flowspec.Component{Type: t, Prefix: p}, err
}

// parseComparison returns the operator flags for a numeric comparison such as ">=". An empty sign
// means equality.
func parseComparison(sign string) (flowspec.OpFlags, error) {
	switch sign {
	case "", "=":
		return flowspec.EQ, nil
	case "<":
		return flowspec.LT, nil
	case "<=":
		return flowspec.LT | flowspec.EQ, nil
	case ">":
		return flowspec.GT, nil
	case ">=":
		return flowspec.GT | flowspec.EQ, nil
	case "!=":
		return flowspec.LT | flowspec.GT, nil
	default:
		return 0, fmt.Errorf("cannot read comparison %q", sign)
	}
}

// decodeCommunityValue decodes an eight-octet extended community, given as a number, into an
// action. It returns an error for a community that is not a FlowSpec action, because a router's
// output must be understood in full.
func decodeCommunityValue(value uint64) (flowspec.Action, error) {
	return decodeCommunity(binary.BigEndian.AppendUint64(nil, value))
}

// decodeCommunity decodes an extended community into an action. The community has 8 octets in
// attribute 16, or 20 octets in attribute 25 (RFC 5701). It returns an error if the community is
// not a FlowSpec action.
func decodeCommunity(octets []byte) (a flowspec.Action, err error) {
	ok := false
	switch len(octets) {
	case 8:
		a, ok, err = flowspec.DecodeCommunity([8]byte(octets))
	case 20:
		a, ok, err = flowspec.DecodeCommunity6([20]byte(octets))
	}
	if err == nil && !ok {
		err = fmt.Errorf("cannot read extended community %x", octets)
	}
	return a, err
}

// parseRouteTarget parses ASN:LOCAL or ADDRESS:LOCAL. An ASN in the form high.low (RFC 5396) is
// treated as a four-octet ASN.
func parseRouteTarget(text string) (flowspec.RouteTarget, error) {
	at := strings.LastIndexByte(text, ':')
	if at < 0 {
		return flowspec.RouteTarget{}, fmt.Errorf("cannot read route target %q", text)
	}
	local, err := strconv.ParseUint(text[at+1:], 10, 32)
	if err != nil {
		return flowspec.RouteTarget{}, fmt.Errorf("cannot read route target %q: %w", text, err)
	}
	if a, err := netip.ParseAddr(text[:at]); err == nil {
		return flowspec.RouteTargetAddress(a, uint16(local)), nil
	}
	if high, low, ok := strings.Cut(text[:at], "."); ok {
		h, errHigh := strconv.ParseUint(high, 10, 16)
		l, errLow := strconv.ParseUint(low, 10, 16)
		return flowspec.RouteTarget{Form: flowspec.RTFormAS4, ASN: flowspec.ASN(h<<16 | l), Local: uint32(local)}, errors.Join(errHigh, errLow)
	}
	asn, err := strconv.ParseUint(text[:at], 10, 32)
	return flowspec.RouteTargetAS(flowspec.ASN(asn), uint32(local)), err
}

// daemon holds the fields and default methods that the Router implementations share.
type daemon struct {
	*Process
	lab     *Lab
	address netip.Addr
	asn     flowspec.ASN
}

// Address returns the address on which the router listens.
func (d *daemon) Address() netip.Addr { return d.address }

// ASN returns the router's AS number.
func (d *daemon) ASN() flowspec.ASN { return d.asn }

// readyTimeout is how long a router may take to become ready. It is generous because the machine
// may be busy.
const readyTimeout = time.Minute

// Shown implements Router for a daemon whose output omits no detail of a rule.
func (d *daemon) Shown(rule flowspec.Rule) flowspec.Rule { return Plain(rule) }

// ShowsFrom implements Router.
func (d *daemon) ShowsFrom() bool { return true }

// waitUntilReady calls the function probe repeatedly until it succeeds. It returns an error if the
// daemon exits or readyTimeout passes first.
func (d *daemon) waitUntilReady(ctx context.Context, probe func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	var dead error
	err := Until(ctx, 50*time.Millisecond, func(ctx context.Context) error {
		dead = d.Check()
		if dead != nil {
			return nil
		}
		return probe(ctx)
	})
	if dead != nil {
		return dead
	}
	if err != nil {
		return fmt.Errorf("%s is not ready: %w: %s", d.Name(), err, strings.Join(d.Tail(5), " | "))
	}
	return nil
}

// sessionConfig returns a router's configuration for its sessions with the lab's neighbours, as
// `tidegate router setup` prints it.
func (l *Lab) sessionConfig(f setup.Format, carries wanted.Kind, address netip.Addr, asn flowspec.ASN) string {
	c := setup.Config{
		Router: wanted.Router{
			Name: "lab", Address: address, Port: Port, ASN: asn, Carries: carries, IPv4: true, IPv6: true,
			DiscardIPv4: netip.AddrFrom4([4]byte{192, 0, 2, 1}), DiscardIPv6: netip.AddrFrom16([16]byte{0: 1, 15: 1}),
			Multihop: 8, // Loopback addresses are not directly connected.
		},
		MaxPrefix: 1_000_000, NodeASN: l.cfg.ASN,
	}
	for i, n := range l.cfg.Neighbours {
		c.Nodes = append(c.Nodes, setup.Node{Name: fmt.Sprintf("n%d", i+1), Address: n})
	}
	// The second result lists manual steps, which are ignored because the lab itself sets FRR's
	// port on the command line.
	text, _ := setup.Print(f, c)
	return text
}

// writeConfig executes the configuration template in text, writes the result to the named file in
// the lab's directory, and returns the file's path.
func (l *Lab) writeConfig(name, text string, address netip.Addr, asn flowspec.ASN) (string, error) {
	t, err := template.New(name).Parse(text)
	if err != nil {
		return "", fmt.Errorf("cannot read the template of %q: %w", name, err)
	}
	var b strings.Builder
	err = t.Execute(&b, map[string]any{
		"Address": address, "ASN": asn, "Port": Port, "Dir": l.dir,
		"Neighbours": l.cfg.Neighbours, "NeighbourASN": l.cfg.ASN,
	})
	if err != nil {
		return "", fmt.Errorf("cannot execute the template of %q: %w", name, err)
	}
	path := filepath.Join(l.dir, name)
	if err := os.WriteFile(path, []byte(b.String()), 0o600); err != nil {
		return "", fmt.Errorf("cannot write configuration: %w", err)
	}
	return path, nil
}

// StartRouters starts FRR, BIRD, ExaBGP and gobgpd, in that order on the addresses 127.0.0.11 to
// 127.0.0.14.
func (l *Lab) StartRouters(ctx context.Context) ([]Router, error) {
	starts := []func(context.Context, netip.Addr, flowspec.ASN) (Router, error){l.StartFRR, l.StartBIRD, l.StartExaBGP, l.StartGoBGP}
	out := make([]Router, len(starts))
	all, ctx := errgroup.WithContext(ctx)
	for i, start := range starts {
		all.Go(func() (err error) {
			out[i], err = start(ctx, netip.AddrFrom4([4]byte{127, 0, 0, byte(11 + i)}), flowspec.ASN(65010+10*i))
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	return out, nil
}
