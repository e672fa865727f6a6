// Package impact estimates what rules do to real traffic. It chooses the samples from a flow store or a capture, a baseline from before the
// attack and the current traffic, and hands them to signature.Measure. Previews, approvals, max_collateral, the attack list, alerts and reports
// all get their figures here, and suggested rules are derived from the same samples. It decides nothing.
package impact

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// ErrUnknownRate is returned if the samples cannot be scaled.
var ErrUnknownRate = errors.New("an exporter does not send its sampling rate: configure it on the router or in the flow store")

// Victim is what the cluster knows about the attacked addresses.
type Victim struct {
	Targets        []netip.Prefix // of one address family
	Exempt         []netip.Prefix // no rule acts on these, so their traffic is ignored
	Space          []netip.Prefix // all official prefixes of the customer, which share its line
	Foreign        []netip.Prefix // other customers' prefixes and links inside Space, whose traffic is ignored
	Capacity       float64        // bits per second; 0 if unknown
	PacketCapacity float64        // packets per second; 0 if unknown
	Reported       time.Time      // when the attack was first reported; zero if it was not
}

// VictimOf looks the targets up in the inventory. It fails if no single mitigation can act on them.
func VictimOf(s *policy.State, targets []netip.Prefix) (*Victim, error) {
	if len(targets) == 0 {
		return nil, errors.New("no target is given")
	}
	v := &Victim{Targets: space.Fewest(targets)}
	for _, t := range v.Targets {
		for _, e := range s.ProtectedOverlapping(t) {
			v.Exempt = append(v.Exempt, e.Prefix)
		}
	}
	v.Exempt = space.Fewest(v.Exempt)
	if space.Covered(v.Targets, v.Exempt) {
		return nil, fmt.Errorf("%s is a link or another protected address, on which no rule acts", space.List(v.Targets))
	}
	family := space.FamilyOf(targets[0])
	var owner *inventory.Customer
	for _, t := range targets {
		_, c, ok := s.Owner(t)
		switch {
		case !ok:
			return nil, fmt.Errorf("%s is not within a customer's official prefixes", t)
		case owner != nil && c.ID != owner.ID, space.FamilyOf(t) != family:
			return nil, errors.New("the targets belong to several customers or address families")
		}
		owner = c
	}
	v.Space = owner.Official
	v.Foreign = foreignSpace(s, owner)
	v.Capacity = 8 * float64(owner.Bottleneck())
	v.PacketCapacity = float64(owner.PacketCapacity)
	return v, nil
}

// CustomerVictim returns all that a customer's line carries: its official prefixes of both families, and its links.
func CustomerVictim(s *policy.State, c *inventory.Customer) *Victim {
	targets := slices.Clone(c.Official)
	for _, link := range c.Links {
		targets = append(targets, link.Prefix)
	}
	return &Victim{
		Targets: space.Fewest(targets), Space: c.Official, Foreign: foreignSpace(s, c),
		Capacity: 8 * float64(c.Bottleneck()), PacketCapacity: float64(c.PacketCapacity),
	}
}

// foreignSpace returns the prefixes of nested customers, and other customers' links, inside a customer's official prefixes.
func foreignSpace(s *policy.State, c *inventory.Customer) []netip.Prefix {
	var out []netip.Prefix
	for _, official := range c.Official {
		out = append(out, othersInside(s, official, c.ID)...)
	}
	return space.Fewest(out)
}

// Line is the customer's line, without the load of other targets.
func (v *Victim) Line() signature.Bottleneck {
	return signature.Bottleneck{Capacity: signature.Rate{Bits: v.Capacity, Packets: v.PacketCapacity}}
}

// neighbours returns the rest of the customer's space as a victim, or nil if there is none.
func (v *Victim) neighbours() *Victim {
	if len(v.Space) == 0 || space.Covered(v.Space, v.Targets) {
		return nil
	}
	return &Victim{Targets: v.Space, Exempt: v.Targets, Foreign: v.Foreign}
}

// ignores reports whether the traffic to an address is none of the victim's.
func (v *Victim) ignores(a netip.Addr) bool { return contains(v.Exempt, a) || contains(v.Foreign, a) }

// Window converts the records of a period for package signature.
func (v *Victim) Window(records []flow.Record, period time.Duration) (signature.Window, error) {
	w := signature.Window{Seconds: period.Seconds(), Samples: make([]signature.Sample, 0, len(records))}
	for i := range records {
		if r := &records[i]; r.Rate != 0 && !v.ignores(r.Destination) {
			w.Samples = append(w.Samples, sampleOf(r, period))
		}
	}
	return w, checkRates(records)
}

// sampleOf weighs a record by the part of it that falls into a period.
func sampleOf(r *flow.Record, period time.Duration) signature.Sample {
	s := signature.FromRecord(signature.Record{
		Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags,
		SourcePort: r.SourcePort, DestinationPort: r.DestinationPort, Fragment: r.Fragment, FragmentKnown: r.FragmentKnown,
		Packets: r.Packets, Bytes: r.Bytes, Rate: r.Rate, Unknown: r.Unknown, LengthSlack: r.LengthSlack,
	})
	s.Packets *= r.Weight
	if r.Duration > period {
		s.Packets *= float64(period) / float64(r.Duration)
	}
	s.Forwarded = r.Status == flow.Forwarded
	s.Dropped = r.Status == flow.Dropped
	return s
}

// checkRates tolerates a few records without a sampling rate, such as those before an exporter's first options data.
func checkRates(records []flow.Record) error {
	unknown := 0
	for i := range records {
		if records[i].Rate == 0 {
			unknown++
		}
	}
	if 10*unknown > len(records) {
		return ErrUnknownRate
	}
	return nil
}

func contains(prefixes []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(a) })
}
