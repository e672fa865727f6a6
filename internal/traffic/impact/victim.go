// Package impact estimates how rules affect real traffic. It selects a baseline from before the
// attack and the current traffic, from a flow store or a capture file, and passes them to package
// signature. It makes no decisions itself.
//
// A Victim identifies the attacked addresses. A Session keeps one victim's Baseline and uses an
// Observer to query the flow store. With these, it previews planned rules, measures active rules,
// checks the line's Health and derives a Suggestion.
//
// The API, the incident analyzer and the command line use the results for previews, approvals,
// max_collateral, the attack list, alerts and reports.
package impact

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// ErrUnknownRate is returned if too many records lack a sampling rate, so that traffic rates cannot
// be computed.
var ErrUnknownRate = errors.New("an exporter does not send its sampling rate: configure it on the router or in the flow store")

// Victim describes the attacked addresses and the line of the customer that owns them.
type Victim struct {
	Targets []netip.Prefix // all of the same address family
	// Exempt lists addresses to which no rule applies. Their traffic is ignored.
	Exempt []netip.Prefix
	// Space lists all official prefixes of the customer. Traffic to any of them shares the
	// customer's line.
	Space []netip.Prefix
	// Foreign lists the prefixes and links of other customers that lie inside this customer's
	// official prefixes. Their traffic is ignored.
	Foreign        []netip.Prefix
	Capacity       float64 // bits per second; 0 if unknown
	PacketCapacity float64 // packets per second; 0 if unknown
	// Reported is the time at which the attack was first reported. It is zero if no attack was
	// reported.
	Reported time.Time
}

// VictimOf builds a Victim for the targets from the inventory. It returns an error if a single
// mitigation could not cover them: if they are entirely protected, are not in official prefixes, or
// belong to several customers or address families.
func VictimOf(s *policy.State, targets []netip.Prefix) (*Victim, error) {
	if len(targets) == 0 {
		return nil, errors.New("no target specified")
	}
	v := &Victim{Targets: space.Fewest(targets)}
	for _, t := range v.Targets {
		for _, e := range s.ProtectedOverlapping(t) {
			v.Exempt = append(v.Exempt, e.Prefix)
		}
	}
	v.Exempt = space.Fewest(v.Exempt)
	if space.Covered(v.Targets, v.Exempt) {
		return nil, fmt.Errorf("%s is a link or another protected address, which never gets a rule", space.List(v.Targets))
	}
	family := space.FamilyOf(targets[0])
	var owner *inventory.Customer
	for _, t := range targets {
		_, c, ok := s.Owner(t)
		switch {
		case !ok && s.TargetsUnassigned(targets):
			return nil, fmt.Errorf("%s is unassigned space; to derive a filter for a flood on it, run tidegate upstream request", t)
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

// CustomerVictim returns a Victim that covers all traffic on a customer's line: its official
// prefixes of both address families, and its links.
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

// foreignSpace returns the prefixes of nested customers, and other customers' links, inside a
// customer's official prefixes.
func foreignSpace(s *policy.State, c *inventory.Customer) []netip.Prefix {
	var out []netip.Prefix
	for _, official := range c.Official {
		out = append(out, otherCustomersPrefixes(s, official, c.ID)...)
	}
	return space.Fewest(out)
}

// Line returns the customer's access line as a signature.Bottleneck in which only the capacity is
// set.
func (v *Victim) Line() signature.Bottleneck {
	return signature.Bottleneck{Capacity: signature.Rate{Bits: v.Capacity, Packets: v.PacketCapacity}}
}

// neighbours returns a Victim for the customer's official prefixes outside the targets, or nil if
// the targets cover them all.
func (v *Victim) neighbours() *Victim {
	if len(v.Space) == 0 || space.Covered(v.Space, v.Targets) {
		return nil
	}
	return &Victim{Targets: v.Space, Exempt: v.Targets, Foreign: v.Foreign}
}

// ignores reports whether traffic to the address is excluded from the victim's traffic, because the
// address is exempt or belongs to another customer.
func (v *Victim) ignores(a netip.Addr) bool {
	return anyPrefixContains(v.Exempt, a) || anyPrefixContains(v.Foreign, a)
}

// Window converts the records of a period to a signature.Window. It skips ignored destinations and
// records without a sampling rate, and returns ErrUnknownRate if there are too many of the latter.
func (v *Victim) Window(records []flow.Record, period time.Duration) (signature.Window, error) {
	w := signature.Window{Seconds: period.Seconds(), Samples: make([]signature.Sample, 0, len(records))}
	for i := range records {
		if r := &records[i]; r.Rate != 0 && !v.ignores(r.Destination) {
			w.Samples = append(w.Samples, sampleFromRecord(r, period))
		}
	}
	return w, checkSamplingRates(records)
}

// sampleFromRecord converts a flow record to a sample. If the record is longer than period, its
// weight is reduced in proportion.
func sampleFromRecord(r *flow.Record, period time.Duration) signature.Sample {
	s := signature.FromRecord(signature.Record{
		Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags,
		SourcePort: r.SourcePort, DestinationPort: r.DestinationPort, Fragment: r.Fragment, FragmentKnown: r.FragmentKnown,
		Packets: r.Packets, Bytes: r.Bytes, Rate: r.Rate, Unknown: r.Unknown, LengthSlack: r.LengthSlack,
	})
	s.Packets *= r.Weight
	if r.Duration > period {
		s.Packets *= float64(period) / float64(r.Duration)
	}
	if signature.IsSuspectPacket(&s) && !r.Time.IsZero() {
		// Only their times tell a steady service on an amplifier's port from an earlier attack.
		s.Last = float64(r.Time.UnixMilli()) / 1000
		s.First = s.Last - r.Duration.Seconds()
	}
	s.Forwarded = r.Status == flow.Forwarded
	s.Dropped = r.Status == flow.Dropped
	return s
}

// checkSamplingRates returns ErrUnknownRate if more than a tenth of the records lack a sampling
// rate. A few such records are normal, for example before an exporter has sent its first NetFlow or
// IPFIX options record.
func checkSamplingRates(records []flow.Record) error {
	var unknown, all float64
	for i := range records {
		all += records[i].Weight
		if records[i].Rate == 0 {
			unknown += records[i].Weight
		}
	}
	if 10*unknown > all {
		return ErrUnknownRate
	}
	return nil
}

func anyPrefixContains(prefixes []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(a) })
}
