// Package profiledoc turns a Profile document, as the API carries it, into a router profile. Collectors and commands use it, since
// they have no inventory.
package profiledoc

import (
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Lookup returns the profile of the document with that name, or else the built-in one. Documents may be nil.
func Lookup(name string, documents ...*pb.Profile) (*profile.Profile, bool) {
	for _, d := range documents {
		if d != nil && d.GetName() == name {
			return Derive(d)
		}
	}
	return profile.Lookup(name)
}

// Derive returns the profile of a document; false if this version does not know its base.
func Derive(d *pb.Profile) (*profile.Profile, bool) {
	base, known := profile.Lookup(d.GetBase())
	if !known {
		return nil, false
	}
	return base.Restrict(d.GetName(), Restrictions(d)), true
}

// Restrictions returns what a document removes from its base.
func Restrictions(d *pb.Profile) profile.Restrictions {
	return profile.Restrictions{
		Without:       Features(d.GetWithout()),
		WithoutIPv4:   Features(d.GetWithoutIpv4()),
		WithoutIPv6:   Features(d.GetWithoutIpv6()),
		MaxRuleOctets: int(d.GetMaxRuleOctets()),
		MaxRules:      int(d.GetMaxRules()),
	}
}

// Features reads names of features. A match may have any name that rules accept, such as frag or sport:range.
func Features(names []string) (out []profile.Feature) {
	for _, name := range names {
		match, _, _ := strings.Cut(name, ":")
		if t := flowspec.ComponentNamed(match); t != 0 {
			name = string(profile.MatchFeature(t)) + name[len(match):]
		}
		out = append(out, profile.Feature(name))
	}
	return out
}

// Names returns features as a document lists them.
func Names(features []profile.Feature) (out []string) {
	for _, f := range features {
		out = append(out, string(f))
	}
	return out
}
