// Package profiledoc converts between the API's Profile documents and the router profiles of
// package bgp/profile. The detector, router qualification and the CLI use it because they have no
// inventory, and the API uses it to convert documents.
package profiledoc

import (
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Lookup returns the profile that the document with the given name defines, or else the built-in
// profile with that name. It returns false if the profile or its base is unknown. It skips nil
// documents.
func Lookup(name string, documents ...*pb.Profile) (*profile.Profile, bool) {
	for _, d := range documents {
		if d != nil && d.GetName() == name {
			return Derive(d)
		}
	}
	return profile.Lookup(name)
}

// Derive returns the profile that a document defines. It returns false if this version does not
// know the document's base profile.
func Derive(d *pb.Profile) (*profile.Profile, bool) {
	base, known := profile.Lookup(d.GetBase())
	if !known {
		return nil, false
	}
	return base.Restrict(d.GetName(), Restrictions(d)), true
}

// Restrictions returns the features that a document removes from its base profile, and the limits
// that it sets.
func Restrictions(d *pb.Profile) profile.Restrictions {
	return profile.Restrictions{
		Without:       Features(d.GetWithout()),
		WithoutIPv4:   Features(d.GetWithoutIpv4()),
		WithoutIPv6:   Features(d.GetWithoutIpv6()),
		MaxRuleOctets: int(d.GetMaxRuleOctets()),
		MaxRules:      int(d.GetMaxRules()),
	}
}

// Features converts feature names from a document to profile features. A match component may have
// any name that rules accept, such as frag or sport:range.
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

// Names returns the names under which a document lists the given features.
func Names(features []profile.Feature) (out []string) {
	for _, f := range features {
		out = append(out, string(f))
	}
	return out
}
