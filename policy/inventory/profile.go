package inventory

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/table"
)

// minRuleOctetsLimit is the lowest valid Profile.MaxRuleOctets. It is the encoded length of a rule
// with only an IPv6 destination, so a lower limit would exclude every IPv6 rule.
const minRuleOctetsLimit = 19

// Profile is the document that derives a router profile from a built-in one, by removing the
// features that the operator's routers implement incorrectly. See profile.Restrictions.
type Profile struct {
	Name          string            `level:"6"`
	Base          string            `level:"6"` // name of a built-in profile
	Without       []profile.Feature `level:"6"`
	WithoutIPv4   []profile.Feature `level:"6"`
	WithoutIPv6   []profile.Feature `level:"6"`
	MaxRuleOctets int               `level:"6"`
	MaxRules      int               `level:"6"`
	Note          string            `level:"6"`
}

// Ref returns the kind and the name of d.
func (d *Profile) Ref() DocumentRef { return DocumentRef{KindProfile, d.Name} }

// Restrict returns the router profile that results from applying the document's restrictions to
// base.
func (d *Profile) Restrict(base *profile.Profile) *profile.Profile {
	return base.Restrict(d.Name, profile.Restrictions{
		Without:       d.Without,
		WithoutIPv4:   d.WithoutIPv4,
		WithoutIPv6:   d.WithoutIPv6,
		MaxRuleOctets: d.MaxRuleOctets,
		MaxRules:      d.MaxRules,
	})
}

// Validate returns the violations in the Profile document, without consulting other documents.
func (d *Profile) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	builtIn := profile.Names()
	c.validateName("name", d.Name)
	if slices.Contains(builtIn, d.Name) {
		c.addViolation("name", d.Name+" is a built-in profile", "choose another name, and write base: "+d.Name)
	}
	if !slices.Contains(builtIn, d.Base) {
		c.addViolation("base", fmt.Sprintf("%q is not a built-in profile", Clip(d.Base)), "write one of "+strings.Join(builtIn, ", "))
	}
	c.validateFeatures("without", d.Without)
	c.validateFeatures("without_ipv4", d.WithoutIPv4)
	c.validateFeatures("without_ipv6", d.WithoutIPv6)
	if d.MaxRuleOctets != 0 {
		c.validateRange("max_rule_octets", d.MaxRuleOctets, minRuleOctetsLimit, flowspec.MaxNLRILength)
	}
	c.validateRange("max_rules", d.MaxRules, 0, maxCount)
	c.validateText("note", d.Note)
	return c.violations
}

func (c *documentValidator) validateFeatures(field string, list []profile.Feature) {
	known := profile.Features()
	c.validateListLength(field, len(list), len(known))
	for i, feature := range list[:min(len(list), len(known))] {
		switch {
		case !slices.Contains(known, feature):
			written := Clip(string(feature))
			nearest := slices.MinFunc(known, func(a, b profile.Feature) int {
				return spelling.Distance(written, string(a)) - spelling.Distance(written, string(b))
			})
			c.addViolation(indexedField(field, i), fmt.Sprintf("%q is not a known feature", written),
				fmt.Sprintf("the closest match is %s; docs/reference/routers.md#restricted-profiles lists all features", nearest))
		case slices.Contains(list[:i], feature):
			c.addViolation(indexedField(field, i), "the feature is listed twice", "remove the duplicate")
		}
	}
}

// newBuiltInProfileTable returns the built-in profiles, keyed by name. Building them is expensive,
// so New calls it once per inventory.
func newBuiltInProfileTable() table.Table[*profile.Profile] {
	var all table.Table[*profile.Profile]
	for _, p := range profile.All() {
		all.Set([]byte(p.Name), p)
	}
	all.Commit()
	return all
}

func (inv *Inventory) putProfile(d *Profile) {
	inv.profiles.Set([]byte(d.Name), d)
	if base, ok := inv.builtInProfiles.Get([]byte(d.Base)); ok {
		inv.derivedProfiles.Set([]byte(d.Name), d.Restrict(base))
	}
}

// Profile returns the named router profile, from a Profile document or else from the built-in
// profiles. Documents take precedence, so that a later version can safely add a built-in profile of
// the same name. The returned pointer stays the same until the document changes.
func (inv *Inventory) Profile(name string) (*profile.Profile, bool) {
	if p, ok := inv.derivedProfiles.Get([]byte(name)); ok {
		return p, true
	}
	p, ok := inv.builtInProfiles.Get([]byte(name))
	return p, ok
}

// resolveProfile returns the named router profile. If there is none, it adds a violation for the
// given field of the document ref.
func (c *crossValidator) resolveProfile(ref DocumentRef, field, name string) (*profile.Profile, bool) {
	p, ok := c.inv.Profile(name)
	if !ok {
		c.addViolation(ref, field, fmt.Sprintf("there is no profile %q", Clip(name)), unknownProfileFix())
	}
	return p, ok
}

func unknownProfileFix() string {
	return "write one of " + strings.Join(profile.Names(), ", ") +
		", or the name of a Profile document; for any other model write generic, with accept_untested: true"
}

// validateRouterProfiles validates the routers that refer to a Profile document. Router.Validate
// covers those that use a built-in profile.
func (c *crossValidator) validateRouterProfiles() {
	for r := range c.inv.Routers() {
		c.validateRouterProfile(r, "profile", r.Profile)
		c.validateRouterProfile(r, "client_profile", r.ClientProfile)
	}
}

func (c *crossValidator) validateRouterProfile(r *Router, field, name string) {
	touched := c.touched[r.Ref()] || c.touched[DocumentRef{KindProfile, name}]
	_, builtIn := c.inv.builtInProfiles.Get([]byte(name))
	if !touched || name == "" || builtIn {
		return
	}
	if p, ok := c.resolveProfile(r.Ref(), field, name); ok {
		one := documentValidator{ref: r.Ref()}
		one.validateProfileSuitability(field, p, r)
		c.violations = append(c.violations, one.violations...)
	}
}
