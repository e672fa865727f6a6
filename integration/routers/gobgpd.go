package routers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// gobgpd is a running GoBGP daemon. Its major version is older than that of the GoBGP library that
// tidegate uses.
type gobgpd struct{ daemon }

// StartGoBGP starts gobgpd with FlowSpec sessions for the lab's neighbours, and waits until they
// can connect.
func (l *Lab) StartGoBGP(ctx context.Context, address netip.Addr, asn flowspec.ASN) (Router, error) {
	return l.StartGoBGPWith(ctx, l.sessionConfig(setup.GoBGP, wanted.FlowSpec, address, asn), asn, address)
}

// StartGoBGPWith is like StartGoBGP, but uses the configuration in text.
func (l *Lab) StartGoBGPWith(ctx context.Context, text string, asn flowspec.ASN, address netip.Addr) (Router, error) {
	config, err := l.writeConfig("gobgpd.toml", text, address, asn)
	if err != nil {
		return nil, err
	}
	p, err := l.Start("gobgpd", "gobgpd", "-f", config, "--pprof-disable", "--api-hosts", address.String()+":50051")
	if err != nil {
		return nil, err
	}
	r := &gobgpd{daemon{Process: p, lab: l, address: address, asn: asn}}
	neighbours := strings.Count(text, "[[neighbors]]")
	return r, r.waitUntilReady(ctx, func(ctx context.Context) error {
		out, err := r.gobgp(ctx, "neighbor") // gobgpd answers before it has loaded all neighbours.
		if err != nil {
			return err
		}
		return checkGoBGPNeighboursReady(out, neighbours)
	})
}

// checkGoBGPNeighboursReady parses the output of "gobgp neighbor -j". It returns an error unless
// exactly the expected number of neighbours have left the Idle state.
func checkGoBGPNeighboursReady(text []byte, want int) error {
	var all []struct {
		State struct {
			Session int `json:"session_state"`
		}
	}
	if err := json.Unmarshal(text, &all); err != nil {
		return fmt.Errorf("cannot read the neighbours of gobgpd: %w", err)
	}
	const idle = 1
	ready := 0
	for _, n := range all {
		if n.State.Session > idle {
			ready++
		}
	}
	if ready != want {
		return fmt.Errorf("gobgpd is ready for only %d of %d neighbours", ready, want)
	}
	return nil
}

func (r *gobgpd) gobgp(ctx context.Context, args ...string) ([]byte, error) {
	return r.lab.commandOutput(ctx, append([]string{"gobgp", "-u", r.address.String(), "-p", "50051", "-j"}, args...)...)
}

// Table implements Router.
func (r *gobgpd) Table(ctx context.Context) ([]Seen, error) {
	entries, err := r.Entries(ctx)
	return fullyParsedPaths("gobgpd", entries, err)
}

// Entries implements Lister.
func (r *gobgpd) Entries(ctx context.Context) ([]Entry, error) {
	return readBothFamilies(func(f flowspec.Family) ([]Entry, error) {
		text, err := r.gobgp(ctx, "global", "rib", "-a", strings.ToLower(f.String())+"-flowspec")
		if err != nil {
			return nil, err
		}
		return parseGoBGPEntries(f, text)
	})
}

// gobgpPath holds the fields of a path in gobgp's JSON output that this package uses.
type gobgpPath struct {
	NLRI struct {
		Value []gobgpComponent
	}
	Attrs []struct {
		Type  int
		Value json.RawMessage
	}
	NeighborIP netip.Addr `json:"neighbor-ip"`
}

// gobgpComponent is one match component in gobgp's JSON output.
type gobgpComponent struct {
	Type   flowspec.ComponentType
	Offset int
	// Value is {"prefix": …} or a list of operators.
	Value json.RawMessage
}

// The types of the path attributes that hold actions (RFC 4360 section 2, RFC 5701).
const (
	gobgpCommunities  = 16
	gobgpCommunities6 = 25
)

// parseGoBGP parses the output of "gobgp global rib -j", which maps the text of each rule to its
// paths.
func parseGoBGP(f flowspec.Family, text []byte) ([]Seen, error) {
	entries, err := parseGoBGPEntries(f, text)
	return fullyParsedPaths("gobgpd", entries, err)
}

// parseGoBGPEntries is like parseGoBGP, but also returns the entries that it cannot fully parse.
func parseGoBGPEntries(f flowspec.Family, text []byte) ([]Entry, error) {
	if strings.TrimSpace(string(text)) == "Network not in table" {
		return nil, nil
	}
	var rib map[string][]gobgpPath
	if err := json.Unmarshal(text, &rib); err != nil {
		return nil, fmt.Errorf("cannot read the table of gobgpd: %w", err)
	}
	var out []Entry
	for _, name := range slices.Sorted(maps.Keys(rib)) {
		for _, p := range rib[name] {
			out = append(out, p.toEntry(f, name))
		}
	}
	return out, nil
}

func (p *gobgpPath) toEntry(f flowspec.Family, name string) Entry {
	var comps []flowspec.Component
	var actions []flowspec.Action
	var errs error
	raw := name
	for _, v := range p.NLRI.Value {
		c, err := v.toComponent()
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("cannot read component %s of gobgpd: %w", v.Value, err))
			continue
		}
		comps = append(comps, c)
	}
	for _, a := range p.Attrs {
		if a.Type != gobgpCommunities && a.Type != gobgpCommunities6 {
			continue
		}
		raw += "; " + string(a.Value)
		var list []json.RawMessage
		if err := json.Unmarshal(a.Value, &list); err != nil {
			errs = errors.Join(errs, fmt.Errorf("cannot read communities %s of gobgpd: %w", a.Value, err))
		}
		for _, v := range list {
			action, err := parseGoBGPCommunity(v)
			if err != nil {
				errs = errors.Join(errs, fmt.Errorf("cannot read community %s of gobgpd: %w", v, err))
				continue
			}
			actions = append(actions, action)
		}
	}
	return newEntry(raw, f, comps, actions, p.NeighborIP, errs)
}

func (v *gobgpComponent) toComponent() (flowspec.Component, error) {
	c := flowspec.Component{Type: v.Type}
	if v.Type == flowspec.DestinationPrefix || v.Type == flowspec.SourcePrefix {
		var value struct{ Prefix netip.Prefix }
		err := json.Unmarshal(v.Value, &value)
		if err == nil && v.Offset != 0 {
			err = fmt.Errorf("offset %d", v.Offset)
		}
		c.Prefix = value.Prefix
		return c, err
	}
	var ops []struct{ Op, Value uint64 }
	err := json.Unmarshal(v.Value, &ops)
	for _, op := range ops {
		// Mask out the end-of-list bit and the value length, which only concern the encoding.
		c.Ops = append(c.Ops, flowspec.Op{Flags: flowspec.OpFlags(op.Op) & (flowspec.And | 7), Value: op.Value})
	}
	return c, err
}

// parseGoBGPCommunity parses an extended community in gobgp's JSON, whose fields depend on the
// community's type.
func parseGoBGPCommunity(text json.RawMessage) (flowspec.Action, error) {
	var v struct {
		Type, Subtype    byte
		AS               flowspec.ASN
		Rate             *float32
		Terminal, Sample bool
		Value            json.RawMessage
	}
	if err := json.Unmarshal(text, &v); err != nil {
		return flowspec.Action{}, err
	}
	var word string
	switch kind := uint16(v.Type)<<8 | uint16(v.Subtype); {
	case kind == 0x8006 && v.Rate != nil:
		return flowspec.Action{Type: flowspec.TrafficRateBytes, ASN: v.AS, Rate: *v.Rate}, nil
	case kind == 0x8007:
		// "terminal" is the T bit, which means that later rules are also evaluated.
		return flowspec.Action{Type: flowspec.TrafficAction, Continue: v.Terminal, Sample: v.Sample}, nil
	case kind == 0x8009:
		var dscp uint8
		err := json.Unmarshal(v.Value, &dscp)
		return flowspec.Mark(dscp), err
	case kind == 0x800c:
		// gobgpd does not know this type, and prints the octets after the first one.
		var octets []byte
		if err := json.Unmarshal(v.Value, &octets); err != nil {
			return flowspec.Action{}, err
		}
		return decodeCommunity(append([]byte{v.Type}, octets...))
	case v.Subtype == 0x08 || v.Subtype == 0x0c || v.Subtype == 0x0d:
		if err := json.Unmarshal(v.Value, &word); err != nil {
			return flowspec.Action{}, err
		}
	default:
		return flowspec.Action{}, errors.New("unknown type")
	}
	t, err := parseRouteTarget(word)
	if v.Subtype == 0x0c {
		// This is an address-specific community, whose local administrator field holds the copy
		// bit.
		return flowspec.RedirectIP(t.Address, t.Local&1 != 0), err
	}
	return flowspec.Redirect(t), err
}
